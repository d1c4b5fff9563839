# SPDX-License-Identifier: Apache-2.0
"""Notifications from managers on a real etcd, and from `gtm up`."""

import json
from contextlib import AsyncExitStack

import aiohttp
import pytest
import yaml

from gtm.control.notify.records import CURSORS
from gtm.store import codec, keys
from gtm.store.protocol import Put
from gtm.store.ranges import read_entry
from tests.integration.manager.stage import WEB, open_stage, running, started
from tests.support.checked_servers import Site
from tests.support.records import report
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until, until_answered
from tests.support.webhooks import SECRET, TOKEN, Receiver, destination

pytestmark = pytest.mark.integration
FAILING = b"HTTP/1.1 503 Unavailable\r\nContent-Length: 0\r\n\r\n"


async def test_another_manager_repeats_what_a_killed_one_was_sending(tmp_path):
    async with AsyncExitStack() as stack:
        ops = await stack.enter_async_context(Receiver(None).running())
        stuck = await stack.enter_async_context(Receiver(response=None).running())
        stage = await stack.enter_async_context(open_stage(tmp_path))
        both = [
            destination(tmp_path, stuck.url, "stuck", timeout="60s"),
            destination(tmp_path, ops.url, timeout="60s", events=["cluster.*"]),
        ]
        settings = {"destinations": both, "group_wait": "200ms"}
        # Neither is a registered witness, so their probes of the absent gateways move nothing.
        first, second = (stage.node(name, dns=None, notifications=settings) for name in ("a", "b"))
        process = await stack.enter_async_context(started(first))

        async def set_healthy(count):
            await stage.store.commit(
                [], [Put(keys.service_report("eu", WEB), codec.encode(report(count, 4)))]
            )

        await set_healthy(0)
        await until(lambda: bool(ops.attempts), 180)  # includes the start of the process
        survivor = await stack.enter_async_context(running(second))
        process.kill()
        await until(lambda: bool(ops.accepted))
        assert ops.ids()[0] == ops.ids()[1]
        await set_healthy(4)
        await until(lambda: "cluster.recovered" in ops.types())
        assert (ops.accepted[0]["type"], ops.accepted[0]["data"]["cluster"]) == ("cluster.failover", "eu")
        assert len(set(ops.ids())) == 2
        assert ops.all_signed()
        assert b'gtm_service_healthy_ratio{service="shop/web"} 1\n' in await survivor.service_metrics()
        assert json.loads((await read_entry(stage.store, CURSORS + "stuck")).value)["sequence"] == 0
        stored = b"".join(entry.value for entry in (await stage.store.list()).entries).decode()
    assert not any(secret in stored + first.log.read_text() for secret in (TOKEN, SECRET))


async def test_gtm_up_tells_slack_of_a_failover_even_across_a_restart(tmp_path):
    up = Standalone(tmp_path)
    async with (
        Receiver(response="503 Down").running() as slack,
        Receiver().running() as pager,
        Site().running() as primary,
    ):
        spec = {
            "hosts": ["www.shop.test"],
            "routing": {"strategy": "failover", "order": ["fra", "nyc"]},
            "targets": [
                {"cluster": "fra", "address": "127.0.0.1"},
                {"cluster": "nyc", "address": "127.0.0.2", "check": False},
            ],
            "healthCheck": {"protocol": "HTTP", "port": primary.port, "interval": "1s", "timeout": "1s"},
        }
        service = {"apiVersion": "gtm.internal/v1alpha1", "kind": "GlobalService", "spec": spec}
        up.file.write_text(
            zone() + yaml.safe_dump(service | {"metadata": {"namespace": "shop", "name": "www"}})
        )
        (tmp_path / "slack.url").write_text(slack.url)
        config = tmp_path / "settings.yaml"
        chat = {"name": "chat", "format": "slack", "url_file": "slack.url", "events": ["cluster.*"]}
        both = [chat, destination(tmp_path, pager.url, timeout="60s", events=["incident.opened"])]
        config.write_text(yaml.safe_dump({"notifications": {"group_wait": "200ms", "destinations": both}}))
        shown = []

        async def alerts():
            headers = {"Authorization": f"Bearer {(up.state / 'token').read_text().strip()}"}
            async with aiohttp.request("GET", f"http://{up.api}/api/v1/status", headers=headers) as response:
                shown.append(await response.text())
            return "cannot deliver notifications to chat: status 503" in shown[-1]

        async with up.running("-c", str(config)):
            primary.response = FAILING
            await until_answered(alerts, pause_s=0.3)
            await up.until_answer("www.shop.test", "127.0.0.2")
            await until(lambda: "Warning: cannot deliver notifications to chat" in str(pager.accepted))
        assert {"cluster.failover", "incident.opened"} <= set(pager.types())
        assert TOKEN not in up.log.read_text() + "".join(shown)
        slack.response = "200 OK"
        async with up.running("-c", str(config)):
            await until(lambda: bool(slack.accepted))
    assert slack.accepted[0]["text"].startswith("fra is out of rotation for shop/www: ")
    assert "shop/www is served by nyc" in slack.accepted[0]["text"]
    assert "Incident cluster-out/fra (warning)" in slack.accepted[0]["text"]
