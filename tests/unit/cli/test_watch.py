# SPDX-License-Identifier: Apache-2.0
"""The output of `--watch` to a pipe, and the table layout on a narrow terminal."""

import io
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace
from rich.console import Console

from gtm.api.decoding import decode
from gtm.api.schemas.fleet import Digests, Status
from gtm.cli.commands.inspect.status import _fetch_services, _print_status, _print_witnesses
from gtm.cli.render.services import NotedServiceRow, print_services, service_lines
from gtm.cli.watch import changed_lines, cluster_lines, status_lines
from gtm.control.views import fleet
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.view_rows import GatewayRow
from gtm.routing.compute import compute_plan
from tests.simulation.scripted import ScriptedFleet

WORLD = ScriptedFleet({"eu": "eu", "us": "us"}, {"m1": ("s1", "eu")}).world
PLAN = compute_plan(WORLD)[0]
SERVICES = msgspec.to_builtins(fleet.service_views(PLAN))
SERVICE_ROWS = decode(list[NotedServiceRow], SERVICES)
SILENT = Incident(
    id="agent-silent/eu", kind="agent-silent", severity=IncidentSeverity.WARNING, summary="eu: silent"
)


@pytest.fixture(scope="module")
def status() -> Status:
    return Status(
        name="m1",
        version="1",
        position="1.7",
        plan_time=0.0,
        ready=True,
        etcd_connected=True,
        state_age_s=0.0,
        settled=True,
        digests=Digests("ef38f2420a320c32", None, {}),
        alarms=["eu: silent. Restart it"],
        incidents=[SILENT],
        findings=[],
        clusters=fleet.cluster_views(WORLD, PLAN),
        witnesses=fleet.witness_views(WORLD, etcd_connected=True),
        gateways=[GatewayRow("eu", "eu-1", "SYNCED", "", "d", "d", "a", since_s=0, remaining={}, nacks=[])],
        overrides=[],
        services=1,
        held={},
        rejected={},
        next_change_at=None,
    )


def test_a_full_etcd_is_not_shown_as_ok(status):
    assert status_lines(status)["etcd"] == "ok"
    assert status_lines(replace(status, etcd_database=SimpleNamespace(nospace=True)))["etcd"] == "full"


def test_each_change_is_one_line(status: Status) -> None:
    before = status_lines(status)
    eu, us = status.clusters
    after = status_lines(replace(status, alarms=[], incidents=[], clusters=[replace(eu, healthy=1), us]))
    assert changed_lines(before, before) == []
    changed, gone = changed_lines(before, after)
    assert changed.startswith("eu: active, agent ")
    assert "endpoints 1/" in changed
    assert gone == "gone: ! agent-silent/eu"
    assert len(cluster_lines(status.clusters)) == 2
    assert all(" from " in name for name in service_lines(SERVICE_ROWS))


@pytest.mark.parametrize("columns", [40, 80])
def test_no_word_is_folded_in_a_narrow_terminal(status: Status, columns: int) -> None:
    console = Console(file=io.StringIO(), width=columns, highlight=False, markup=False, emoji=False)
    _print_status(status, console)
    _print_witnesses(status.witnesses, console)
    print_services(SERVICE_ROWS, console)
    assert isinstance(console.file, io.StringIO)
    text = console.file.getvalue()
    assert max(len(line.rstrip()) for line in text.splitlines()) <= columns
    for word in ("active", "healthy", "SYNCED", "shop/web", "silent"):
        assert word in text


@pytest.mark.parametrize("columns", [40, 160])
@pytest.mark.parametrize(
    ("changes", "note", "marked"),
    [
        ({}, "", set()),
        ({"liveness": "LOST"}, "eu is LOST", {"cluster:eu"}),
        ({"liveness": "STALE"}, "its agent is silent", {"cluster:eu"}),
        ({"stale": True}, "etcd is unreachable", {"cluster:eu", "cluster:us", "clients:default"}),
    ],
)
async def test_services_mark_old_data_and_sources_that_may_not_follow_the_plan(
    status, columns, changes, note, marked
):
    eu, us = msgspec.to_builtins(status.clusters)

    async def get(path):
        return {"services": SERVICES, "clusters": [eu | changes, us]}[path]

    rows = decode(list[NotedServiceRow], await _fetch_services(SimpleNamespace(get=get), ""))
    lines = service_lines(rows)
    assert {name.split()[-1] for name, text in lines.items() if text.endswith(")")} == marked
    assert note in " ".join(lines.values())
    console = Console(file=io.StringIO(), width=columns)
    print_services(rows, console)
    assert note in " ".join(console.file.getvalue().split())
