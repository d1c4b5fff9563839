# SPDX-License-Identifier: Apache-2.0
"""Only a survivor's failure skips the ramp, and only while the drained site serves the probes."""

import pytest

from gtm.drill import undo
from gtm.drill.records import DrillScope, State
from gtm.drill.report.measurements import SampledRequest
from gtm.drill.undo import needs_immediate_return, remove_overrides
from gtm.model.errors import GuardRefused
from gtm.model.incident import Incident, IncidentSeverity

SCOPE = DrillScope(services=("shop/web",), clusters=("eu", "us"))
STATE = State(
    id="d", title="t", owner="a", reason="r", began_at=1, wall_time_s=1, clusters=("eu",), scope=SCOPE
)


def requests(text):
    """`eu` is a request that eu served, and `eu!` one that failed there."""
    return [
        SampledRequest(at=at, kind="visit", label="a", ok="!" not in word, clusters=(word.rstrip("!"),))
        for at, word in enumerate(text.split())
    ]


def incident(kind, cluster, service="shop/web"):
    return Incident(
        id=kind,
        kind=kind,
        severity=IncidentSeverity.WARNING,
        summary="",
        clusters=(cluster,),
        services=(service,),
    )


@pytest.mark.parametrize(
    ("samples", "have_probes_failed", "expected"),
    [
        ("eu us! us!", True, True),
        ("us! us!", True, True),
        ("eu us! us", False, False),
        ("eu us! us! eu!", True, False),
        ("eu! eu! us! eu", True, False),
    ],
)
def test_failed_probes_count_only_at_a_survivor_and_after_an_abort(samples, have_probes_failed, expected):
    assert (
        needs_immediate_return(STATE, [], requests(samples), have_probes_failed=have_probes_failed)
        is expected
    )


@pytest.mark.parametrize(
    ("new_incident", "expected"),
    [
        (incident("cluster-out", "us"), True),
        (incident("service-errors", "us"), True),
        (incident("agent-silent", "us"), False),
        (incident("cluster-out", "eu"), False),
        (incident("cluster-out", "ap"), False),
        (incident("cluster-out", "us", "other/site"), False),
    ],
)
def test_an_incident_counts_only_if_a_survivor_of_this_drill_fails(new_incident, expected):
    assert needs_immediate_return(STATE, [new_incident], [], have_probes_failed=False) is expected


async def test_an_unconfirmed_removal_promises_no_further_wait(monkeypatch):
    class CutOffPeer:
        async def restore(self, _drill_id, *, at_once):
            raise GuardRefused("peer ns2 did not respond")

    monkeypatch.setattr(undo, "_TIMEOUT_S", 0.2)
    error = await remove_overrides(CutOffPeer(), "drill-1")
    assert "was not confirmed" in error
    assert "they have expired by now" in error
    assert "gtm override list" in error
