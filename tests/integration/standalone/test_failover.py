# SPDX-License-Identifier: Apache-2.0
"""Failover with `gtm up`, from the starter file to a fleet on etcd."""

import signal
from contextlib import AsyncExitStack

import pytest

from gtm.store.protocol import DeletePrefix
from tests.integration.manager.stage import addresses, open_stage, running
from tests.support.checked_servers import OK, Ca, Site, server_context
from tests.support.ports import free_port
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

WWW = "www.shop.test"
FRA_1, FRA_2, NYC = "127.0.21.1", "127.0.21.2", "127.0.22.1"
UNAVAILABLE = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"
SERVICE = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  hosts: [www.shop.test]
  routing: {strategy: failover, order: [fra, nyc, cdn], ramp: {step: 100%%}}
  targets:
    - {cluster: fra, address: 127.0.21.1}
    - {cluster: fra, address: 127.0.21.2}
    - {cluster: nyc, address: 127.0.22.1}
    - {cluster: cdn, cname: shop.cdn.example, check: false}
  healthCheck:
    protocol: HTTPS
    port: %d
    path: /healthz
    tls: {insecureSkipVerify: true}
    expect: {status: [200], body: ok}
    interval: 1s
    timeout: 1s
    fall: 2
    rise: 2
"""


async def test_failover_failback_and_a_drain_that_survives_kill_9(tmp_path):
    up, port, tls = Standalone(tmp_path), free_port(), server_context(Ca(tmp_path).issue())
    up.file.write_text(zone() + SERVICE % port)
    sites = {address: Site() for address in (FRA_1, FRA_2, NYC)}
    async with AsyncExitStack() as stack:
        for address, site in sites.items():
            await stack.enter_async_context(site.running(address, port, tls))
        await stack.enter_async_context(up.running("--allow-network", "127.0.0.0/8"))
        await up.until_answer(WWW, FRA_1, FRA_2)
        for address, answer in ((FRA_1, FRA_2), (FRA_2, NYC), (NYC, "shop.cdn.example.")):
            sites[address].response = UNAVAILABLE
            await up.until_answer(WWW, answer)

        await up.stop(signal.SIGKILL)
        await up.start()
        assert await up.answer(WWW) == ["shop.cdn.example."]
        assert "503" in (await up.gtm("explain", "shop/web")).out

        for site in sites.values():
            site.response = OK
        await up.until_answer(WWW, FRA_1, FRA_2)
        drained = await up.gtm("drain", "fra", "--step", "100%", "--reason", "maintenance")
        assert drained.code == 0, drained
        await up.stop(signal.SIGKILL)
        await up.start()
        await up.until_answer(WWW, NYC)
        assert "maintenance" in (await up.gtm("audit")).out
        assert (await up.gtm("undrain", "fra", "--reason", "done")).code == 0
        await up.until_answer(WWW, FRA_1, FRA_2)


async def test_the_starter_file_runs_and_its_backup_moves_to_a_fleet(tmp_path):
    up, backup = Standalone(tmp_path), str(tmp_path / "backup.json")
    assert (await up.gtm("init", str(up.directory))).code == 0
    up.file.write_text(edited := up.file.read_text() + "# edited\n")
    assert (await up.gtm("init", str(up.file))).code == 2
    assert up.file.read_text() == edited

    async with up.running():
        assert f"dig @127.0.0.1 -p {up.port} www.example.test" in up.log.read_text()
        assert await up.answer("www.example.test") == ["127.0.0.11"]
        assert "level=warning" not in up.log.read_text()
        for words in (["status"], ["doctor"], ["whatif", "--drain", "primary"]):
            ran = await up.gtm(*words)
            assert ran.code == 0, ran
            assert not [word for word in ("etcd", "agent", "certificate") if word in ran.out], ran
        assert (await up.gtm("drain", "primary", "--step", "100%", "--reason", "moving")).code == 0
        await up.until_answer("www.example.test", "127.0.0.12")
        assert (await up.gtm("backup", backup)).code == 0
        assert (await up.gtm("restore", backup)).code == 0  # nothing differs

    async with open_stage(tmp_path / "fleet") as stage:
        await stage.store.commit([], [DeletePrefix(each) for each in ("config/", "clusters/", "witnesses/")])
        node = stage.node("m1")
        fleet = {"GTM_API": node.api, "GTM_IDENTITY": str(stage.pki.operator().directory)}
        async with running(node):
            await stage.settled(node)
            restored = await up.gtm("restore", backup, "--yes", "--reason", "moving", environment=fleet)
            assert restored.code == 0, restored

            async def answers_the_standby():
                return addresses(await stage.resolve(node, "www.example.test")) == ["127.0.0.12"]

            await until_answered(answers_the_standby)
            assert "local" not in [each["name"] for each in await stage.ask(node, "witnesses")]
