# SPDX-License-Identifier: Apache-2.0
"""Upgrades a fleet whose resources the safe defaults affect, while allowed and denied callers keep calling.

Each resource exists twice. The one in an `-early` namespace has its fix before the upgrade, and the one in a
`-late` namespace gets it after the incident. The test collects all violations, because a run takes minutes.
"""

import json
import re
from dataclasses import replace

import pytest

from tests.support.ports import free_port
from tests.upgrade.access_cases import BUILDERS, Case
from tests.upgrade.access_load import AccessLoad, Probe, servers
from tests.upgrade.fleet import Fleet, old_fleet, wait_until_empty, zone_manifest
from tests.upgrade.release import CURRENT, Release, old_release
from tests.upgrade.test_rolling_upgrade import (
    check_imports,
    check_no_nack,
    new_bootstrap,
    restart,
    restart_gateway,
)

pytestmark = [pytest.mark.faults, pytest.mark.integration, pytest.mark.timeout(1200)]

BEFORE, AFTER = 0, 1
# The old agent of eu gets the calls of a new agent's gateways, and the new one those of an old agent's.
AGENTS = ("agent-us", "agent-eu", "agent-ap")
# An incident may also list an early resource as a part of the last change.
_BLAMES_EARLY = re.compile(r'-early[\w-]*/\w+(: |")')


async def test_an_upgrade_closes_only_unsafe_access_and_each_incidents_fix_works(tmp_path):
    async with old_fleet(tmp_path, old_release()) as fleet, servers() as ports:
        early, late, repaired = build_cases(ports)
        await fleet.gtm(fleet.old, "apply", "-f", "-", stdin=zone_manifest("192.0.2.1", "apps"))
        await apply(fleet, fleet.old, [*early, *late])
        fleet.export("eu", *(export for case in (*early, *late) for export in case.exports))
        load = AccessLoad(fleet, make_probes(fleet, [*early, *late]))
        async with load.running():
            await require_access(load, BEFORE)
            await check_analysis(fleet, load, late)

            for probe in load.probes:
                probe.allowed = frozenset(probe.access)
            await replace_each_process(fleet, load)
            load.stage = "upgraded"
            await require_access(load, AFTER)
            await collect(load, lambda: find_incident_problems(fleet, late))

            load.stage = "fixes"
            for probe in load.probes:
                probe.is_fixed = True
                probe.allowed |= {probe.access[AFTER]}
            await apply(fleet, CURRENT, repaired)
            await require_access(load, AFTER)
            await collect(load, lambda: find_incident_problems(fleet, []))
            await check_stage(fleet, load)
        assert not load.violations, "\n".join(f"{text} ({count})" for text, count in load.violations.items())


def build_cases(ports: dict[str, int]) -> tuple[list[Case], list[Case], list[Case]]:
    """Return the early cases, the late ones, and the late ones with their fixes."""
    early, late, repaired = [], [], []
    for build in BUILDERS:
        name = build.__name__.replace("_", "-")
        early.append(Case(f"{name}-early", True, ports, free_port()))
        late.append(Case(f"{name}-late", False, ports, free_port()))
        repaired.append(replace(late[-1], is_fixed=True, resources=[], exports=[], calls=[]))
        for cases in (early, late, repaired):
            build(cases[-1])
    return early, late, repaired


def make_probes(fleet: Fleet, cases: list[Case]) -> list[Probe]:
    return [
        Probe(gateway["name"], call, case.is_fixed)
        for case in cases
        for call in case.calls
        for site in call.sites
        for gateway in fleet.clusters[site]["gateways"]
    ]


async def apply(fleet: Fleet, cli: Release, cases: list[Case]) -> None:
    manifest = "\n---\n".join(json.dumps(resource) for case in cases for resource in case.resources)
    await fleet.gtm(cli, "apply", "-f", "-", "--reason", "test", stdin=manifest)


async def collect(load: AccessLoad, find_problems) -> None:
    """Wait until `find_problems` returns nothing, and report the problems that remain."""
    try:
        await wait_until_empty(find_problems)
    except AssertionError as error:
        for problem in await find_problems() or [str(error)]:
            load.report(problem)


async def require_access(load: AccessLoad, moment: int) -> None:
    """Wait for the outcomes of this moment, and allow no other from then on."""

    async def find_problems() -> list[str]:
        await load.complete_a_round()
        return [str(probe) for probe in load.probes if probe.got_through != probe.access[moment]]

    await collect(load, find_problems)
    for probe in load.probes:
        probe.allowed = frozenset({probe.access[moment]})
    print(f"{load.stage}: checked {len(load.probes)} calls", flush=True)


async def replace_each_process(fleet: Fleet, load: AccessLoad) -> None:
    for name in (*fleet.managers, *fleet.dns_nodes, *AGENTS):
        load.stage = f"upgrade {name}"
        await restart(fleet, name, CURRENT)
        await check_stage(fleet, load)
        if all(fleet.releases[manager] is CURRENT for manager in fleet.managers):
            keep_closed(load)
    for cluster in fleet.clusters.values():
        for gateway in cluster["gateways"]:
            load.stage = f"upgrade {gateway['name']}"
            await restart_gateway(fleet, load, gateway, await new_bootstrap(fleet, cluster, gateway))
            await check_stage(fleet, load)


def keep_closed(load: AccessLoad) -> None:
    """Once no agent can follow an old manager, no restart may open the access that has closed."""
    for probe in load.probes:
        if not (probe.got_through or probe.access[AFTER]):
            probe.allowed = frozenset({False})


async def check_stage(fleet: Fleet, load: AccessLoad) -> None:
    await fleet.settle()
    await load.complete_a_round()
    for name in fleet.nodes:
        status = await fleet.get(name, "status")
        if status["rejected"] or status["held"]:
            load.report(f"{name} rejects {status['rejected']} and holds {status['held']}")
    for name in fleet.gateways:
        await check_no_nack(fleet, name)
    await check_imports(fleet)
    print(f"{load.stage}: {load.sent} calls so far", flush=True)


def find_report_problems(reports: list[str], unfixed: list[Case], noun: str) -> list[str]:
    """Each affected resource needs a report with its fix. No other namespace may have a report of closure."""
    affected = [case for case in unfixed if case.finding]
    closures = [text for text in reports if "accept-closed" in text]
    return [
        f"no {noun} names {case.finding}"
        for case in affected
        if not any(all(words in text for words in case.finding) for text in closures)
    ] + [
        f"needless {noun}: {text}"
        for text in closures
        if _BLAMES_EARLY.search(text) or not any(case.namespace in text for case in unfixed)
    ]


async def check_analysis(fleet: Fleet, load: AccessLoad, unfixed: list[Case]) -> None:
    """This release's CLI checks the old fleet."""
    ran = await fleet.gtm(CURRENT, "analyze", "--live", "-o", "json", codes=range(10))
    findings = [json.dumps(finding) for finding in ran.json()]
    errors = [json.dumps(finding) for finding in ran.json() if finding["severity"] == "error"]
    for problem in (
        *find_report_problems(findings, unfixed, "finding"),
        *find_report_problems(errors, [case for case in unfixed if case.is_new], "error"),
    ):
        load.report(problem)


async def find_incident_problems(fleet: Fleet, unfixed: list[Case]) -> list[str]:
    incidents = (await fleet.get("manager-1", "status"))["incidents"]
    critical = [json.dumps(incident) for incident in incidents if incident["severity"] == "critical"]
    return find_report_problems(
        critical, [case for case in unfixed if case.has_incident], "critical incident"
    )
