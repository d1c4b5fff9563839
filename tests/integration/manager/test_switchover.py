# SPDX-License-Identifier: Apache-2.0
"""`gtm switchover` through the real CLI, API and planner. The test plays the agents."""

import asyncio
import json
import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from gtm.api.client import ApiClient, ResponseLost
from gtm.api.switchover_client import SwitchoverRun
from gtm.cli.app import app
from gtm.control.timeline.recorder import TimelineRecorder
from gtm.control.writes.audit_log import check_chain
from gtm.control.writes.switchover import AbandonedSwitchovers
from gtm.model.errors import GuardRefused
from gtm.recovery.switchover.messages import SwitchoverRequest
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.manager.advice_cases import Case
from tests.integration.manager.test_advice import serving
from tests.support.pki import make_pki
from tests.support.single_active_fleet import DB, QUEUE, fleet, silent
from tests.support.waiting import until

pytestmark = pytest.mark.integration


class Site:
    def __init__(self, manager, cli, log):
        self.manager, self.cli, self.log = manager, cli, log
        self.promote = f'echo "$GTM_SERVICE $GTM_FROM $GTM_TO" >> {log}'

    async def gtm(self, command, *arguments, code=0):
        words = [*shlex.split(command), *arguments]
        result = await asyncio.to_thread(self.cli.invoke, app, words, catch_exceptions=False)
        assert result.exit_code == code, result.output
        return result.output

    async def active(self):
        revision = max(entry.mod_revision for entry in (await self.manager.store.list("active/")).entries)
        await until(lambda: self.manager.world.position.revision >= revision)
        (cluster,) = {self.manager.plan.services[str(key)].active.cluster for key in (DB, QUEUE)}
        return cluster

    def client(self, kind=ApiClient):
        return kind([self.cli.env["GTM_API"]], Path(self.cli.env["GTM_IDENTITY"]))


@pytest.fixture
async def site(tmp_path):
    async with serving(Case("", fleet), make_pki(tmp_path / "pki", [])) as (manager, cli):
        yield Site(manager, cli, tmp_path / "log")


async def test_a_switchover_moves_the_group_and_is_audited(site):
    assert "Close eu" in await site.gtm("switchover db --to us --dry-run --run", site.promote)
    assert (await site.active(), site.log.exists()) == ("eu", False)
    await site.gtm("switchover db --to us --reason upgrade --run", site.promote)
    assert (await site.active(), site.log.read_text()) == ("us", "shop/db eu us\n")
    assert "shop/db, shop/queue manual us open" in " ".join((await site.gtm("status")).split())
    store = site.manager.store
    assert check_chain([(entry.key, entry.value) for entry in (await store.list("audit/")).entries]) == []
    await TimelineRecorder(store).step(site.manager.world, site.manager.plan)
    assert "shop/db, shop/queue from eu to us is complete" in await site.gtm("events")
    assert "start-switchover" in await site.gtm("audit")


async def test_a_failed_command_leaves_all_closed_and_is_not_repeated(site):
    output = await site.gtm("switchover db --to us --run", f"{site.promote}; exit 7", code=1)
    assert "exit code 7" in output
    assert "all clusters stay closed" in output
    assert "--fenced us" in await site.gtm("switchover db --abort", code=3)
    assert "unfinished" in await site.gtm("switchover queue --to ap", code=3)
    assert "command-failed" in await site.gtm("status", code=1)
    assert not await site.active()
    await site.gtm("switchover queue --resume")
    assert (await site.active(), site.log.read_text()) == ("us", "shop/db eu us\n")


async def test_the_old_cluster_reopens_after_a_closing_timeout_or_the_death_of_the_client(tmp_path):
    case = Case("", lambda: silent(fleet(), "eu"))
    async with serving(case, make_pki(tmp_path / "pki", [])) as (manager, cli):
        # eu has a heartbeat, but never confirms.
        await manager.store.commit([], [Put(keys.heartbeat("eu"), codec.encode(fleet().heartbeats["eu"]))])
        await until(lambda: "eu" in manager.world.heartbeats)
        site = Site(manager, cli, tmp_path / "log")
        output = await site.gtm("switchover db --to us --timeout 1s --run", site.promote, code=1)
        assert "the active cluster of shop/db is eu" in output
        assert (await site.active(), site.log.exists()) == ("eu", False)

        async with site.client() as client:
            await client.post(f"services/{DB}/switchover", {"run_id": "dies", "to": "us"})
        later = manager.world.clock + 3600.0
        await manager.store.commit([], [Put(keys.CLOCK, codec.encode(later))])
        await until(lambda: manager.world.clock >= later)
        abandoned = AbandonedSwitchovers(manager)
        for monotonic_s, active in ((0, ""), (60, "eu")):
            await abandoned.cancel_due(monotonic_s)
            assert await site.active() == active


async def test_bad_requests_name_their_cause(site):
    for arguments, cause in {
        "db": "exactly one of",
        "db --to us --abort": "exactly one of",
        "db --to us --run ''": "the command is empty",
        "db --to ue": "ue: there is no such cluster",
        "db --to us --fenced ue": "ue: there is no such cluster",
        "db --to us --fenced --yes": "--fenced needs a cluster name",
        "db --to --yes": "--to needs a cluster name",
        "db --to us --grace 2h": "grace",
        "web --to us": "does not set routing.singleActive",
        "shop/none --to us": "no such service",
    }.items():
        assert cause in await site.gtm(f"switchover {arguments}", code=2)
    assert "no unfinished" in await site.gtm("switchover db --resume", code=3)
    assert "gtm switchover" in await site.gtm("failback db", code=3)
    await site.gtm("override lock --reason freeze")
    assert "locked" in await site.gtm("switchover db --to us", code=3)
    assert site.manager.world.active[DB].change_id == "first"


class LossyClient(ApiClient):
    """Loses the response to every second request."""

    requests = 0

    async def post(self, path, body, **options):
        response = await super().post(path, body, **options)
        self.requests += 1
        if self.requests % 2 == 0:
            raise ResponseLost("lost")
        return response


async def test_lost_responses_neither_repeat_nor_skip_the_command(site):
    active_during_command = []

    async def promote(_plan):
        active_during_command.append(await site.active())

    async with site.client(LossyClient) as client:
        await client.switchover(str(DB), "us", command=promote)
    assert (active_during_command, await site.active()) == ([""], "us")


async def test_only_one_of_two_simultaneous_switchovers_runs(site):
    async with site.client() as client:
        runs = [SwitchoverRun(client, str(DB), SwitchoverRequest(run_id=to, to=to)) for to in ("us", "ap")]
        plans = [await run.preview() for run in runs]
        results = await asyncio.gather(
            *map(SwitchoverRun.execute, runs, plans, strict=False), return_exceptions=True
        )
    winner = await site.active()
    assert list(map(type, results)) == [float if plan.target == winner else GuardRefused for plan in plans]
    assert winner in ("us", "ap")


@pytest.mark.parametrize("signal_number", [signal.SIGINT, signal.SIGKILL])
async def test_an_interrupted_switchover_stays_closed_until_it_is_aborted(site, signal_number):
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "gtm.cli.app", "switchover", "db", "--to", "us"),
        *("--run", f"{site.promote}; read line"),
        env=os.environ | site.cli.env,
        stdin=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        start_new_session=True,
    )
    try:
        await until(site.log.exists)
    finally:
        os.killpg(process.pid, signal_number)
        errors = await asyncio.wait_for(process.stderr.read(), 90)
        process.stdin.close()
        await process.wait()
    if signal_number == signal.SIGINT:
        assert process.returncode == 130
        assert b"`gtm switchover shop/db --abort --fenced us`" in errors
    assert not await site.active()
    await site.gtm("switchover shop/db --abort --fenced us")
    assert await site.active() == "eu"


async def test_a_drill_with_a_failed_command_does_not_reopen_the_old_cluster(site, tmp_path):
    fault = {"fault": "switchover", "service": "shop/db", "cluster": "eu", "to": "us"}
    scenario = tmp_path / "drill.yaml"
    scenario.write_text(json.dumps({"title": "move", "method": [{"name": "move", "provider": fault}]}))
    drill = f"drill run {scenario} --yes --reason test"
    assert "--run" in await site.gtm(drill, code=2)
    words = [sys.executable, "-m", "gtm.cli.app", *drill.split(), "--run", "false"]
    result = await asyncio.to_thread(
        subprocess.run, words, env=os.environ | site.cli.env, capture_output=True, timeout=120
    )
    assert (result.returncode, b"may be closed" in result.stdout) == (5, True), result
    assert not await site.active()
