# SPDX-License-Identifier: Apache-2.0
"""Drills on two real `gtm up` name servers, with a peer or a runner that fails in the middle."""

import asyncio
import datetime as dt
import json
import re
import signal
from contextlib import asynccontextmanager

import pytest

from gtm.drill.scenarios.parser import read_drill_scenario
from tests.architecture.tree import ROOT
from tests.integration.dns_guides.shell import needs
from tests.support.drill_sites import NS1, NS2, URL, Sites, manifest, run_drill, scenario
from tests.support.peer_nodes import cut_link, own_service_on_two_nodes, peer_nodes
from tests.support.waiting import until_answered

pytestmark = needs("dig", "openssl", "unbound")
slow = pytest.mark.faults
RUN = "drill run drill.yaml --reason test --yes"
VIEWS = ("drill status", "drill history", "status", "audit")


@asynccontextmanager
async def drill_in_progress(shell, ns2, hold="100s"):
    """Yield the task of a drill on ns1, once ns2 has dropped eu."""
    drill = asyncio.create_task(run_drill(shell, scenario(hold=hold)))
    try:
        await ns2.until_answer("us")
        yield drill
    finally:
        drill.cancel()
        await asyncio.wait([drill])


async def assert_aborts(drill, *words):
    ran, report = await drill
    assert (ran.code, report["outcome"], report["times"]["restored"]) == (4, "aborted", None), ran
    assert [word for word in words if word not in report["why"]] == [], report["why"]


@slow
async def test_the_guides_drill_passes_on_two_name_servers(shell):
    guide = (ROOT / "docs/recovery/drills.md").read_text()
    (command,) = re.findall(r"^gtm (drill run --without primary .*)", guide, re.M)
    command = re.sub(r"http://\S+", URL, command.replace("primary", "eu"))
    async with own_service_on_two_nodes(shell) as (_sites, ns1, ns2):
        ran = await ns1.gtm(f"{command} --yes")
        assert ran.code == 0, ran
        assert await ns2.overrides() == []
        assert "passed" in (await ns2.gtm("drill history")).out


async def test_a_drill_is_rejected_while_a_peer_is_drained_or_cut_off(shell):
    async with own_service_on_two_nodes(shell) as (_sites, ns1, ns2):
        async with cut_link(shell):
            await ns2.gtm("drain eu --step 100% --reason upgrade")
            ran, report = await run_drill(shell, scenario(), "--force")
            assert (ran.code, report, "needs every peer" in " ".join(ran.out.split())) == (3, None, True), ran
        ran, report = await run_drill(shell, scenario(), "--force")
        assert (ran.code, report, "has a drain of eu" in " ".join(ran.out.split())) == (3, None, True), ran
        assert (await ns1.overrides(), len(await ns2.overrides())) == ([], 1)


@slow
async def test_the_peer_gets_no_header_value_and_names_the_node_with_the_report(shell):
    headers = '"headers": {"Authorization": "s3cret"}, "timeout"'
    async with own_service_on_two_nodes(shell) as (_sites, ns1, ns2):
        drill = asyncio.create_task(run_drill(shell, scenario(hold="100s").replace('"timeout"', headers)))
        await ns2.until_answer("us")
        printed = [await node.gtm(f"{view} -o json") for node in (ns1, ns2) for view in VIEWS]
        await ns1.gtm("drill abort --reason enough")
        await assert_aborts(drill, "enough")
        ran = await ns2.gtm("drill report")
        assert (ran.code, f"{NS1} runs this drill, and keeps its report" in ran.err) == (2, True), ran
    assert ("Authorization" in str(printed), "s3cret" in str(printed)) == (True, False)
    stored = b"".join(path.read_bytes() for path in shell.path("ns2").rglob("*") if path.is_file())
    assert (b"Authorization" in stored, b"s3cret" in stored) == (True, False)


@slow
async def test_a_peer_that_restarts_aborts_the_drill(shell):
    async with own_service_on_two_nodes(shell) as (_sites, ns1, ns2), drill_in_progress(shell, ns2) as drill:
        ns2.signal(signal.SIGKILL)
        await ns2.stop()
        await ns2.start()
        await assert_aborts(drill, NS2)
        await ns1.until_answer("eu")
        await ns2.until_answer("eu")


@slow
async def test_a_peer_that_is_cut_off_aborts_the_drill_and_ends_its_faults_alone(shell):
    async with (
        own_service_on_two_nodes(shell) as (_sites, ns1, ns2),
        drill_in_progress(shell, ns2) as drill,
        cut_link(shell),
    ):
        await assert_aborts(drill, NS2)
        await ns1.until_answer("eu")
        await ns2.until_answer("eu")


@slow
async def test_a_frozen_peer_aborts_the_drill(shell):
    async with own_service_on_two_nodes(shell) as (_sites, ns1, ns2), drill_in_progress(shell, ns2) as drill:
        ns2.signal(signal.SIGSTOP)
        await assert_aborts(drill, NS2)
        await ns1.until_answer("eu")
        ns2.signal(signal.SIGCONT)
        await ns2.until_answer("eu")


@slow
@pytest.mark.parametrize("kills_node", [False, True])
async def test_a_killed_drill_ends_on_every_node(shell, kills_node):
    async with own_service_on_two_nodes(shell) as (_sites, ns1, ns2):
        shell.write("ns1/drill.yaml", scenario(hold="10m"))
        await shell.output(f"setsid gtm {RUN} >/dev/null 2>&1 & echo $! > runner; sleep 1", "ns1")
        try:
            await ns2.until_answer("us")
        finally:
            await shell.output("kill -KILL $(cat runner)", "ns1")
        if kills_node:
            ns1.signal(signal.SIGKILL)
            await ns1.stop()
            await ns2.until_answer("eu")
            await ns1.start()
        await ns2.until_answer("eu")
        await ns1.until_answer("eu")


@slow
async def test_an_abort_on_the_peer_ends_the_drill_and_keeps_an_operators_drain(shell):
    async with own_service_on_two_nodes(shell) as (_sites, ns1, ns2), drill_in_progress(shell, ns2) as drill:
        assert (await ns2.gtm("drain eu --step 100% --reason upgrade")).code == 0
        assert (await ns2.gtm("drill abort --reason enough")).code == 0
        await assert_aborts(drill, NS2, "enough")
        for node in (ns1, ns2):
            assert [row["reason"] for row in await node.overrides()] == ["upgrade"]
            await node.until_answer("us")


@asynccontextmanager
async def drill_that_waits_for_ns2(shell):
    """Yield ns2 and the task of a drill whose fault has ended. A drain keeps ns2 from being restored."""
    async with (
        own_service_on_two_nodes(shell) as (_sites, ns1, ns2),
        drill_in_progress(shell, ns2, hold="25s") as drill,
    ):
        # The lock on ns1 keeps this drain on ns2 alone.
        await ns1.gtm("override lock --reason test")
        assert (await ns2.gtm("drain eu --step 100% --reason upgrade")).code == 1
        await ns1.until_answer("eu")
        yield ns2, drill


@slow
async def test_a_drill_is_not_restored_until_the_peer_is(shell):
    async with drill_that_waits_for_ns2(shell) as (ns2, drill):
        await asyncio.wait([drill], timeout=12)
        assert not drill.done(), drill.result()
        await ns2.gtm("undrain eu")
        _, report = await drill
        assert report["times"]["restored"] > 10, report


@slow
@pytest.mark.parametrize("command", ["abort", "panic-stop"])
async def test_an_operator_of_the_peer_can_end_the_wait_for_the_restore(shell, command):
    async with drill_that_waits_for_ns2(shell) as (ns2, drill):
        assert (await ns2.gtm(f"drill {command} --reason enough")).code == 0
        await assert_aborts(drill, NS2, "enough", "before the restore was confirmed")


@slow
async def test_a_failed_survivor_restores_the_peer_without_a_ramp(shell):
    text = manifest().replace('"100%", "every": "1s"', '"10%", "every": "60s"')
    async with own_service_on_two_nodes(shell, text) as (sites, _ns1, ns2):
        async with drill_in_progress(shell, ns2) as drill:
            await sites.set_fault("us", "503")
            await assert_aborts(drill, "503")
        await shell.until_output(
            f"for _ in $(seq 30); do dig +short @{NS2} www.shop.test; done | sort -u", r"\A192.0.2.11\n\Z"
        )


@slow
async def test_two_drills_that_start_at_once_do_not_both_run(shell):
    async with own_service_on_two_nodes(shell) as (_sites, *nodes):
        body = json.dumps({"text": scenario(), "reason": "test"})
        post = (
            "curl -s -o /dev/null -w '%%{http_code} ' -H \"Authorization: Bearer $(cat %s/gtm-state/token)\" "
        )
        post += "-H 'Content-Type: application/json' -d @body http://127.0.0.1:%d/api/v1/drills & "
        shell.write("body", body)
        statuses = await shell.output(post % ("ns1", 8480) + post % ("ns2", 8481) + "wait")
        assert sorted(statuses.split()) in (["200", "409"], ["409", "409"])
        running = {(await node.json("drill history"))["running"] for node in nodes}
        assert (len(running), bool(running.pop())) == (1, "200" in statuses)
        for node in nodes:
            for row in (await node.json("drill history"))["drills"]:
                assert (await node.gtm(f"drill report {row['id']}")).code == 2


@slow
async def test_a_file_that_changes_after_the_drill_began_stops_it_before_traffic_moves(shell):
    async with own_service_on_two_nodes(shell) as (_sites, ns1, ns2):

        async def post(path, **body):
            shell.write("body", json.dumps({"reason": "test", **body}))
            return await shell.output(
                'curl -s -H "Authorization: Bearer $(cat ns1/gtm-state/token)" '
                f"-H 'Content-Type: application/json' -d @body http://127.0.0.1:8480/api/v1/{path}"
            )

        async def differs():
            return "another version of GlobalService" in (await ns1.gtm("doctor")).out

        drill_id = json.loads(await post("drills", text=scenario()))["id"]
        shell.write("ns2/gtm.yaml", manifest(ttl_s=3))
        await until_answered(differs)
        assert "another version of GlobalService" in await post(f"drills/{drill_id}/phase", number=1)
        assert (await ns1.overrides(), await ns2.overrides()) == ([], [])


@slow
async def test_a_schedule_in_both_files_runs_once(shell):
    spec = read_drill_scenario(scenario(url="", hold="3s", expect="{}")).spec
    spec = spec.model_dump(mode="json", by_alias=True, exclude_none=True)
    today = dt.datetime.now(dt.UTC).date()
    spec["schedule"] = {"dates": [str(today + dt.timedelta(days)) for days in (0, 1)]}
    spec["schedule"] |= {"earliest": "00:00", "latest": "23:59"}
    plan = f"kind: DrillPlan\nmetadata: {{name: daily}}\nspec: {json.dumps(spec)}\n"
    async with Sites(shell).running(), peer_nodes(shell, manifest(more=[plan])) as nodes:

        async def runs_of(node):
            rows = (await node.json("drill history"))["drills"]
            return [row["id"] for row in rows if row["phase"] == "over"]

        await until_answered(lambda: runs_of(nodes[0]), pause_s=1)
        await asyncio.sleep(15)  # Each schedule looks again every 10 s.
        first, second = [await runs_of(node) for node in nodes]
        assert first == second
        assert len({run.split("-")[1] for run in first}) == len(first), "at most one run a day"
