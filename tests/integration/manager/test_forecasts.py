# SPDX-License-Identifier: Apache-2.0
"""The commands of the forecast guide, against real managers, etcd and Prometheus."""

import asyncio
import shutil
import time
from contextlib import asynccontextmanager

import aiohttp
import pytest
from prometheus_client import generate_latest

from gtm.model.document import CapacityPart, GlobalService
from gtm.model.report import LoadReport, ServiceLoad
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.manager.stage import documents, running
from tests.support.command import Command
from tests.support.ports import free_port
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration


def samples(now):
    """Four days of 50 requests/s, with 500 from two to four hours after this time of day."""
    return [(now + at, 500 if 7200 <= at % 86400 < 14400 else 50) for at in range(-4 * 86400, 0, 300)]


async def prepare(stage):
    """Give each of the two clusters a limit of 160 requests/s, and the service a demand of 50."""
    (service,) = [each for each in documents() if isinstance(each, GlobalService)]
    spec = service.spec.model_copy(update={"capacity": CapacityPart(requests_per_second_per_endpoint=50)})
    load = LoadReport(loads=(ServiceLoad(service="shop/web", source="cluster:eu", requests_per_second=50),))
    changed = codec.encode(service.model_copy(update={"spec": spec}))
    await stage.store.commit(
        [], [Put(keys.document(service.key), changed), Put(keys.load("eu", "0"), codec.encode(load))]
    )


def command_for(stage, node):
    return Command(stage.root, GTM_API=node.api, GTM_IDENTITY=str(stage.pki.operator().directory))


async def test_a_seed_reaches_every_manager_and_all_commands_use_it(stage, tmp_path):
    await prepare(stage)
    first, second = stage.node("m1", dns=None), stage.node("m2", dns=None)
    gtm, now = command_for(stage, first), int(time.time())
    text = "time,value\n" + "".join(f"{at},{rate}\n" for at, rate in samples(now))
    async with running(first) as app:
        await stage.settled(first)
        old = await gtm("seed-demand", "web", "--csv", "-", stdin="2018-04-25T00:00:00Z,5")
        assert (old.code, "--end-now" in old.err) == (2, True), old
        (tmp_path / "web.csv").write_text(text)
        seeded = await gtm("seed-demand", "web", "--csv", str(tmp_path / "web.csv"))
        assert "imported 1152 five-minute values" in seeded.out, seeded

        shown = await gtm("forecast", "shop/web")
        assert all(part in shown.out for part in ("(peak)", "500/s", "all but eu", "320/s")), shown
        later = (await gtm("whatif", "--at", "3h", "--drain", "us", "-o", "json")).json()
        assert sum(each["after"] for each in later["loads"]) == pytest.approx(500, abs=10)
        short = await gtm("drain", "eu", "--for", "30m", "--dry-run")
        assert "fits into the other clusters" in short.out, short

        await app.forecaster.predict()
        await app.forecaster.sample()
        alerts = (await stage.ask(first))["alarms"]
        assert any("forecast to overload all its clusters" in each for each in alerts), alerts
        gauge = b'gtm_demand_after_loss_requests_per_second{cluster="us",service="shop/web"} 50.0'
        assert gauge in generate_latest(app.forecaster)

        long = await gtm("drain", "us", "--for", "4h", "--reason", "update")
        assert (long.code, "exceed the limit of 160/s without us" in long.out) == (0, True), long

    async with running(second):
        await stage.settled(second)
        found = await stage.ask(second, "services/shop/web/forecast")
        assert max(each["expected"] for each in found["points"]) == pytest.approx(500, rel=0.02)
        assert (await command_for(stage, second)("seed-demand", "web", "--clear")).code == 0

    await stage.store.commit([], [Put(keys.load("eu", "0"), codec.encode(LoadReport(loads=())))])
    async with running(first):
        await stage.settled(first)
        found = await stage.ask(first, "services/shop/web/forecast")
        assert now - 3600 < found["history_from"], "the seed is gone"
        assert found["points"][0]["expected"] == 50, "the recorded demand survived the restart"


@asynccontextmanager
async def prometheus(folder, now):
    """Yield the URL of a server with the requests of two clusters."""
    lines = [
        f'requests_rate{{cluster="{name}"}} {rate / 2} {at}' for name in "ab" for at, rate in samples(now)
    ]
    (folder / "samples").write_text("\n".join([*lines, "# EOF\n"]))
    (folder / "prometheus.yml").write_text("{}")
    quiet = {"cwd": folder, "stdout": asyncio.subprocess.DEVNULL, "stderr": asyncio.subprocess.DEVNULL}
    backfill = ("tsdb", "create-blocks-from", "openmetrics", "--max-block-duration=200h", "samples", "data")
    assert await (await asyncio.create_subprocess_exec("promtool", *backfill, **quiet)).wait() == 0
    address = f"127.0.0.1:{free_port()}"
    flags = ("--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}")
    server = await asyncio.create_subprocess_exec("prometheus", *flags, **quiet)

    async def is_ready():
        try:
            async with aiohttp.request("GET", f"http://{address}/-/ready") as response:
                return response.ok
        except aiohttp.ClientError:
            return False

    try:
        await until_answered(is_ready)
        yield f"http://{address}"
    finally:
        server.kill()
        await server.wait()


@pytest.mark.skipif(not shutil.which("prometheus"), reason="prometheus is not installed")
async def test_seeding_from_prometheus(stage, tmp_path):
    await prepare(stage)
    node, now = stage.node("m1", dns=None), int(time.time())
    gtm = command_for(stage, node)
    async with running(node), prometheus(tmp_path, now) as url:
        await stage.settled(node)
        words = ("seed-demand", "shop/web", "--prometheus", url, "--query")
        for query, message in (("requests_rate", "2 series"), ("nothing", "0 series"), ("sum(", "rejected")):
            failed = await gtm(*words, query)
            assert (failed.code, message in failed.err) == (2, True), failed
        seeded = await gtm(*words, "sum(requests_rate)")
        assert seeded.code == 0, seeded
        found = await stage.ask(node, "services/shop/web/forecast")
        assert found["overloads"][0]["expected_at"] == pytest.approx(now + 7200, abs=600)
