# SPDX-License-Identifier: Apache-2.0
"""Drills through a real manager and etcd: every way out restores, and says how it ended."""

import asyncio
import datetime as dt
import json
import os
import pty
import re
import signal
import sys
import termios
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from prometheus_client import CollectorRegistry

from gtm.api.client import ApiClient
from gtm.api.drill_client import ApiDrillControl
from gtm.control.drills.repository import DrillRepository
from gtm.control.writes.transactions import Actor
from gtm.drill.probes import NoLabFaultInjector
from gtm.drill.records import DRILL_TTL_S, STOP
from gtm.drill.report.result import EXIT_CODES, Outcome, Report
from gtm.drill.runner import STABLE_FOR_S, Runner
from gtm.drill.scenarios.parser import read_drill_scenario
from gtm.lab.faults.injector import LabFaults
from gtm.manager.app import ManagerApp
from gtm.manager.tasks.drills import DrillSchedule
from gtm.model.document import DrillPlan
from gtm.model.errors import GuardRefused
from gtm.model.ids import DocumentKey
from gtm.model.override import Action, Override
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.leader_election import Election, leading_gauge
from gtm.store.protocol import Delete, Put
from gtm.xds.resources.names import CLUSTER_HEADER
from tests.integration.manager.stage import Node, Stage, running
from tests.support.command import Command, finish, interrupt
from tests.support.ports import free_port
from tests.support.stream_server import StreamServer, stay_silent
from tests.support.waiting import until, until_answered
from tests.unit.lab.faults.test_injector import Sleepers, sleepers

__all__ = ["sleepers"]
pytestmark = pytest.mark.integration
DRAIN = "{name: drain us, provider: {type: gtm, fault: drain, cluster: us}}"
SHORT, LONG = "phases: [{hold: 100ms}]", "phases: [{hold: 5m}]"


@dataclass(slots=True)
class Drills:
    """A manager, and an operator's way to it."""

    stage: Stage
    node: Node
    app: ManagerApp
    client: ApiClient

    async def run(self, more: str = SHORT, method: str = DRAIN) -> Report:
        text = f"title: rehearsal\nmethod: [{method}]\n{more}\n"
        control = ApiDrillControl(self.client, {"text": text, "reason": "test"})
        return await Runner(control, NoLabFaultInjector(), None, print).run(read_drill_scenario(text).spec)

    async def shares(self) -> dict[str, int]:
        rows = await self.client.get("services")
        return dict(next(row["targets"] for row in rows if row["source"] == "cluster:us"))

    async def drained(self) -> None:
        async def is_gone() -> bool:
            return "us" not in await self.shares()

        await until_answered(is_gone)

    async def go_silent(self) -> None:
        """As long as a drill's override lasts goes by at once."""

        async def has_begun() -> bool:
            return bool((await self.stage.store.list(keys.CLOCK)).entries)

        await until_answered(has_begun)
        (entry,) = (await self.stage.store.list(keys.CLOCK)).entries
        later = msgspec.json.encode(msgspec.json.decode(entry.value) + DRILL_TTL_S + 1)
        await self.stage.store.commit([], [Put(keys.CLOCK, later)])

    async def restored(self) -> None:
        async def is_home() -> bool:
            left = (await self.stage.store.list(keys.override("drill-"))).entries
            return await self.shares() == {"us": 100} and not left

        await until_answered(is_home)

    @asynccontextmanager
    async def holding(self) -> AsyncIterator[asyncio.Task[Report]]:
        """A drill of minutes, in its phase; it is over and undone after the block."""
        task = asyncio.create_task(self.run(LONG))
        try:
            await self.drained()
            yield task
            await self.restored()
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


@pytest.fixture
async def drills(stage: Stage) -> AsyncIterator[Drills]:
    key = keys.document(DocumentKey("GlobalService", "shop", "web"))
    (entry,) = (await stage.store.list(key)).entries
    service = msgspec.json.decode(entry.value)
    service["spec"]["routing"] = {"ramp": {"step": "100%", "every": "1s"}}
    await stage.store.commit([], [Put(key, msgspec.json.encode(service))])
    node = stage.node("m1", dns=None)
    async with running(node) as app, stage.client(node) as client:
        await stage.settled(node)
        yield Drills(stage, node, app, client)


async def test_a_drill_passes_restores_and_is_kept(drills: Drills) -> None:
    # Long enough for somebody who looks five times a second to see the new plan.
    report = await drills.run("phases: [{hold: 2s}]\nexpect: {decided: 20s}")
    assert report.outcome is Outcome.PASSED, report
    assert report.times.decided is not None
    assert report.times.restored is not None
    await drills.restored()
    overview = await drills.client.get("drills")
    assert [(row["id"], row["outcome"]) for row in overview["drills"]] == [(report.id, "passed")]
    assert overview["faults"] == []
    kept = (await drills.client.get(f"drills/{report.id}"))["report"]
    assert msgspec.convert(kept, type=Report) == report
    assert report.why == "no request was measured"
    with pytest.raises(GuardRefused, match="failedShare cannot be measured"):
        await drills.run(f"{SHORT}\nexpect: {{failedShare: 1%}}")


async def test_outside_of_a_lab_its_probes_say_when_traffic_had_moved(drills: Drills) -> None:
    async def shop(_: web.Request) -> web.Response:
        (cluster, *_others) = await drills.shares()
        return web.Response(headers={CLUSTER_HEADER: cluster})

    app = web.Application()
    app.router.add_get("/", shop)
    async with TestServer(app) as server:
        provider = f"{{type: http, url: '{server.make_url('/')}'}}"
        probe = f"{{name: the shop answers, tolerance: 200, provider: {provider}}}"
        report = await drills.run(
            f"steady-state-hypothesis: {{probes: [{probe}]}}\nphases: [{{hold: 6s}}]\n"
            "expect: {moved: 20s, failedShare: 0%}"
        )
    assert report.outcome is Outcome.PASSED, report.expectations
    assert report.times.moved_99 is not None
    assert report.requests.total > 20
    assert {each.what for each in report.expectations} == {"99 % of the traffic moved", "failed requests"}


async def test_what_only_shows_once_the_fault_is_over_counts_too(drills: Drills) -> None:
    task = asyncio.create_task(drills.run(f"{SHORT}\nexpect: {{decided: 20s}}"))
    await drills.drained()
    await drills.restored()
    late = Override(cluster="us", action=Action.FORCE_DOWN, owner="ann", reason="found late", created_at=0.0)
    await drills.stage.store.commit([], [Put(keys.override("late"), encode(late))])
    await drills.drained()
    await asyncio.wait([task], timeout=STABLE_FOR_S)  # The drill polls, so it could miss a brief override.
    assert not task.done()
    ended = asyncio.get_running_loop().time()
    await drills.stage.store.commit([], [Delete(keys.override("late"))])
    report = await task
    assert report.times.restored is not None
    assert asyncio.get_running_loop().time() - ended >= STABLE_FOR_S
    assert report.events[-1].at_s - report.times.restored >= STABLE_FOR_S


async def test_abort_incident_and_a_lever_put_by_hand_end_it(drills: Drills) -> None:
    async with drills.holding() as task:
        with pytest.raises(GuardRefused, match="is running; see"):
            await drills.run()
        running_id = (await drills.client.get("drills"))["running"]
        await drills.client.post(f"drills/{running_id}/abort", {"reason": "enough"})
        aborted = await task
    assert (aborted.outcome, "enough" in aborted.why) == (Outcome.ABORTED, True)
    async with drills.holding() as task:
        await drills.stage.store.commit([], [Put(STOP, b"now")])
        stopped = await task
    assert (stopped.outcome, "stopped" in stopped.why) == (Outcome.ABORTED, True)
    with pytest.raises(GuardRefused, match="stopped"):
        await drills.run()
    await drills.client.delete("drills/stop", {"reason": "over"})
    heartbeat = keys.heartbeat("eu")
    async with drills.holding() as task:
        await drills.stage.store.commit([], [Delete(heartbeat)])
        ended = await task
    assert (ended.outcome, "an incident: eu" in ended.why) == (Outcome.ABORTED, True)
    rows = (await drills.client.get("drills"))["drills"]
    page = await drills.client.get(f"drills?limit=1&after={rows[0]['id']}")
    assert page["drills"] == rows[1:2]


async def test_a_pause_before_the_fault_can_be_aborted_too(drills: Drills) -> None:
    async def is_pausing() -> bool:
        drill = (await drills.client.get("drills"))["running"]
        events = (await drills.client.get(f"drills/{drill}"))["state"]["events"] if drill else []
        return any(event["what"] == "the steady state holds" for event in events)

    task = asyncio.create_task(drills.run(method=DRAIN.replace("}}", "}, pauses: {before: 5m}}")))
    await until_answered(is_pausing)
    running_id = (await drills.client.get("drills"))["running"]
    await drills.client.post(f"drills/{running_id}/abort", {"reason": "enough"})
    assert (await task).outcome is Outcome.ABORTED
    assert await drills.shares() == {"us": 100}


async def test_what_cant_be_undone_is_told_and_the_rest_is_undone(
    drills: Drills, sleepers: Sleepers, tmp_path: Path
) -> None:
    kill = "{name: kill, provider: {type: gtm, fault: kill, process: agent}}"
    text = f"title: rehearsal\nmethod: [{DRAIN}, {kill}]\n{LONG}"
    control = ApiDrillControl(drills.client, {"text": text, "reason": "test", "lab": True})
    running = Runner(control, LabFaults(tmp_path / "faults.sock"), None, print).run(
        read_drill_scenario(text).spec
    )
    task = asyncio.create_task(running)
    await until_answered(lambda: _dead(sleepers))
    (tmp_path / "sleep-c").unlink()
    task.cancel()
    report = await task
    assert (report.outcome, EXIT_CODES[report.outcome]) == (Outcome.ROLLBACK_FAILED, 5)
    assert "a fault could not be removed" in report.why
    await drills.restored()


async def _dead(sleepers: Sleepers) -> bool:
    return sleepers.processes.pid("c") is None


async def test_interrupted_it_restores_and_killed_it_heals(drills: Drills) -> None:
    path = drills.stage.root / "scenario.yaml"
    path.write_text(f"title: rehearsal\nmethod: [{DRAIN}]\n{LONG}\n")
    identity = str(drills.stage.pki.operator().directory)
    gtm = Command(drills.stage.root, GTM_API=drills.node.api, GTM_IDENTITY=identity)
    words = ("drill", "run", str(path), "--reason", "test", "--yes")
    process = await gtm.start(*words)
    await drills.drained()
    second = await gtm(*words)
    assert (second.code, "is running; see" in second.err, "--force" in second.err) == (3, True, False), (
        second.err
    )
    ran = await interrupt(process)
    assert ran.code == 130, ran.out + ran.err
    await drills.restored()
    process = await gtm.start(*words)
    await drills.drained()
    process.kill()
    await process.communicate()
    await drills.go_silent()
    await drills.restored()
    rows = (await drills.client.get("drills"))["drills"]
    assert [row["outcome"] for row in rows] == ["lost", "interrupted"]


async def test_ctrl_c_again_or_while_it_comes_back_loses_nothing(drills: Drills) -> None:
    path, identity = drills.stage.root / "scenario.yaml", str(drills.stage.pki.operator().directory)
    gtm = Command(drills.stage.root, GTM_API=drills.node.api, GTM_IDENTITY=identity)
    words = ("drill", "run", str(path), "--reason", "test", "--yes")

    async def comes_back() -> bool:
        return bool((await drills.client.get("drills"))["drills"][0]["phase"] == "restoring")

    path.write_text(f"title: in haste\nmethod: [{DRAIN}]\n{LONG}\n")
    process = await gtm.start(*words)
    await drills.drained()
    process.send_signal(signal.SIGINT)
    ran = await interrupt(process)
    assert ran.code == 130, ran.out + ran.err
    assert await drills.client.get("overrides") == []
    await drills.restored()
    path.write_text(f"title: too late\nmethod: [{DRAIN}]\n{SHORT}\n")
    process = await gtm.start(*words)
    await until_answered(comes_back)
    ran = await interrupt(process)
    assert ran.code == 130, ran.out + ran.err
    overview = await drills.client.get("drills")
    assert [row["outcome"] for row in overview["drills"]] == ["interrupted"] * 2
    assert overview["running"] == "", "the next may begin at once"


@asynccontextmanager
async def asked(
    drills: Drills, more: str = SHORT
) -> AsyncIterator[tuple[asyncio.subprocess.Process, int, bytearray]]:
    """A drill on a narrow terminal without colour that waits for an answer: its program, our end of the
    terminal, and all that it says."""
    path, said = drills.stage.root / "scenario.yaml", bytearray()
    path.write_text(f"title: rehearsal\nmethod: [{DRAIN}]\n{more}\n")
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (30, 40))
    identity = str(drills.stage.pki.operator().directory)
    words = ("drill", "run", str(path), "--reason", "test")
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "gtm.cli.app", *words, "--api", drills.node.api, "--identity", identity),
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
        env={**os.environ, "NO_COLOR": "1", "TERM": "xterm", "COLUMNS": ""},
    )
    os.close(theirs)
    loop = asyncio.get_running_loop()
    loop.add_reader(ours, lambda: said.extend(os.read(ours, 65536)))
    try:
        await until(lambda: b"Type us to begin: " in said)
        yield process, ours, said
    finally:
        loop.remove_reader(ours)
        os.close(ours)
        if process.returncode is None:
            process.kill()
        await process.wait()


async def test_on_a_narrow_terminal_without_colour_it_asks_first(drills: Drills) -> None:
    async with asked(drills) as (_process, terminal, said):
        os.write(terminal, b"us\n")
        await until(lambda: b"gtm drill report" in said)
    assert not re.search(rb"\x1b\[([0-9]+;)*[349][0-7]m", said)
    lines = re.split("[\r\n]+", re.sub(rb"\x1b\[[0-9;?]*[A-Za-z]", b"", said).decode())
    assert [line for line in lines if len(line) > 40] == []


@pytest.fixture
def from_a_shell() -> Iterator[None]:
    """Programs heed a hang-up as if people had started them, though the tests may run under nohup."""
    heeded = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGHUP, heeded)


@pytest.mark.usefixtures("from_a_shell")
async def test_where_its_terminal_goes_away_it_is_undone_at_once(drills: Drills) -> None:
    async with asked(drills, LONG) as (process, terminal, said):
        os.write(terminal, b"us\n")
        await until(lambda: b"started" in said)
        asyncio.get_running_loop().remove_reader(terminal)
        nothing = os.open(os.devnull, os.O_RDONLY)
        os.dup2(nothing, terminal)  # our end is closed
        os.close(nothing)
        await drills.drained()  # it has more to say before the signal comes
        process.send_signal(signal.SIGHUP)
        assert await process.wait() == 130
    await drills.restored()
    assert [row["outcome"] for row in (await drills.client.get("drills"))["drills"]] == ["interrupted"]


async def test_who_is_asked_may_leave(drills: Drills) -> None:
    async with asked(drills) as (process, _terminal, said):
        process.send_signal(signal.SIGINT)
        await until(lambda: b"the drill was not started" in said)
        assert await process.wait() == 130
    assert (await drills.client.get("drills"))["drills"] == []


@pytest.mark.faults
async def test_killed_in_any_phase_it_heals_and_lets_the_next_begin(drills: Drills) -> None:
    silent = StreamServer(stay_silent, port=free_port())
    url = f"http://127.0.0.1:{silent.port}/"
    slow = f"provider: {{type: http, url: '{url}', timeout: 60s}}"
    never = f"steady-state-hypothesis: {{probes: [{{name: p, {slow.replace('60s', '1s')}}}]}}"
    identity = str(drills.stage.pki.operator().directory)
    gtm = Command(drills.stage.root, GTM_API=drills.node.api, GTM_IDENTITY=identity)
    scenarios = {
        "approval": LONG,
        "steady": f"{LONG}\n{never}",
        "1": LONG,
        "2": "phases: [{share: 50%, hold: 100ms}, {hold: 5m}]",
        "restoring": f"{SHORT}\nrollbacks: [{{name: tell, {slow}}}]",
    }

    async def is_in(phase: str, process: asyncio.subprocess.Process) -> bool:
        assert process.returncode is None, await process.communicate()
        overview = await drills.client.get("drills")
        return bool(overview["running"] and overview["drills"][0]["phase"] == phase)

    async def is_free() -> bool:
        return not (await drills.client.get("drills"))["running"]

    async with silent:
        for phase, more in scenarios.items():
            path = drills.stage.root / "scenario.yaml"
            path.write_text(f"title: in {phase}\nmethod: [{DRAIN}]\n{more}\n")
            words = ["drill", "run", str(path), "--reason", "test", "--yes"]
            process = await gtm.start(*words, *(["--require-approval"] if phase == "approval" else []))
            await until_answered(partial(is_in, phase, process))
            process.kill()
            await process.communicate()
            await drills.go_silent()
            await until_answered(is_free)
            await drills.restored()
    rows = (await drills.client.get("drills"))["drills"]
    assert [row["outcome"] for row in rows] == ["lost"] * len(scenarios)


@pytest.mark.faults
async def test_chaos_toolkit_runs_what_was_exported(drills: Drills) -> None:
    """Its own program, which finds ours on the PATH."""
    root, bin_folder = drills.stage.root, Path(sys.executable).parent
    answers = f"provider: {{type: http, url: 'http://{drills.stage.etcd.endpoints[0]}/health'}}"
    probes = f"steady-state-hypothesis: {{probes: [{{name: answers, {answers}}}]}}"
    withdraw = "{name: withdraw us, provider: {type: gtm, fault: withdraw, cluster: us}}"
    (root / "scenario.yaml").write_text(f"title: t\nmethod: [{DRAIN}, {withdraw}]\n{SHORT}\n{probes}\n")
    environment = {
        "GTM_API": drills.node.api,
        "GTM_IDENTITY": str(drills.stage.pki.operator().directory),
        "PATH": f"{bin_folder}{os.pathsep}{os.environ['PATH']}",
        "HOME": str(root),
    }
    exported = await Command(root, **environment)("drill", "export", str(root / "scenario.yaml"))
    (root / "experiment.json").write_text(exported.out)
    process = await asyncio.create_subprocess_exec(
        *(str(bin_folder / "chaos"), "--no-version-check", "run", "experiment.json"),
        cwd=root,
        env={**os.environ, **environment},
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    ran = await finish(process)
    assert ran.code == 0, ran.out + ran.err
    journal = json.loads((root / "journal.json").read_text())
    (done,) = journal["run"]
    assert done["output"]["status"] == 0, done
    assert (journal["status"], journal["deviated"]) == ("completed", False)
    (drill,) = (await drills.client.get("drills"))["drills"]
    assert (drill["title"], drill["outcome"]) == ("t", "passed")
    assert await drills.client.get("overrides") == []
    await drills.restored()


def nightly(drills: Drills) -> tuple[DrillPlan, DrillSchedule]:
    """A plan that is due all day, and who runs it."""
    probes = "probes: [{name: p, tolerance: true, provider: {type: gtm, service: shop/web}}]"
    window = "schedule: {days: [mon, tue, wed, thu, fri, sat, sun], earliest: '00:00', latest: '23:59'}"
    text = f"title: nightly\nmethod: [{DRAIN}]\n{SHORT}\nsteady-state-hypothesis: {{{probes}}}\n{window}"
    plan = DrillPlan.model_validate({"metadata": {"name": "nightly"}, "spec": read_drill_scenario(text).spec})
    election = Election(drills.stage.store, "drills", "m1", leading_gauge(CollectorRegistry()))
    return plan, DrillSchedule(drills.app, election)


async def test_what_is_scheduled_runs_once_on_its_day(drills: Drills) -> None:
    plan, schedule = nightly(drills)
    for _ in range(2):
        await schedule.run_due([plan], dt.datetime.now(dt.UTC))
    rows = (await drills.client.get("drills"))["drills"]
    assert [(row["plan"], row["outcome"]) for row in rows] == [("nightly", "passed")]


async def test_what_is_scheduled_and_refused_is_kept_once_and_tried_again(drills: Drills) -> None:
    plan, schedule = nightly(drills)
    await drills.client.post("drills/stop", {"reason": "freeze"})
    for _ in range(2):
        await schedule.run_due([plan], dt.datetime.now(dt.UTC))
    rows = (await drills.client.get("drills"))["drills"]
    assert [(row["plan"], row["outcome"]) for row in rows] == [("nightly", "refused")]
    told = await drills.client.get(f"drills/{rows[0]['id']}")
    assert "freeze" in told["state"]["events"][0]["what"]
    await drills.client.delete("drills/stop", {"reason": "thawed"})
    await schedule.run_due([plan], dt.datetime.now(dt.UTC))
    rows = (await drills.client.get("drills"))["drills"]
    assert sorted(row["outcome"] for row in rows) == ["passed", "refused"]
    assert (await drills.client.get("drills"))["faults"] == []


async def test_drills_that_start_within_one_second_are_listed_in_order(drills: Drills) -> None:
    repository = DrillRepository(drills.app)
    titles = [f"refused {number}" for number in range(12)]
    for title in titles:
        spec = read_drill_scenario(f"title: {title}\nmethod: [{DRAIN}]\n{SHORT}\n").spec
        await repository.record_rejection(spec, "weekly", Actor(name="ann", reason="test"), "no room")
    rows = (await drills.client.get("drills"))["drills"]
    assert [row["title"] for row in reversed(rows)] == titles
