# SPDX-License-Identifier: Apache-2.0
"""When a lab that was just started is ready: what follows at once, such as a drill, must find it steady."""

import pytest
from msgspec.structs import replace

from gtm.api.schemas.fleet import Digests, Status
from gtm.lab.readiness import unsteady_reasons
from gtm.model.view_rows import ClusterRow

CLUSTER = ClusterRow(
    name="eu",
    region="eu",
    trust_domain="eu.test",
    state="active",
    liveness="FRESH",
    silent_since=None,
    sides_out=[],
    links_down=[],
    gateways=["eu-1", "eu-2"],
    gateways_in=["eu-1", "eu-2"],
    services=1,
    endpoints=1,
    healthy=1,
    why="",
)
STEADY = Status(
    name="m1",
    version="1",
    position="1.1",
    plan_time=1.0,
    ready=True,
    etcd_connected=True,
    state_age_s=0.0,
    settled=True,
    digests=Digests(plan="", table=None, assignments={}),
    alarms=[],
    findings=[],
    clusters=[CLUSTER],
    witnesses=[],
    gateways=[],
    overrides=[],
    services=1,
    held={},
    rejected={},
    next_change_at=None,
)


def test_a_steady_fleet_lacks_nothing() -> None:
    assert unsteady_reasons(STEADY) == []


@pytest.mark.parametrize(
    "cluster",
    [
        replace(CLUSTER, sides_out=["public"]),
        replace(CLUSTER, links_down=["us"]),
        replace(CLUSTER, gateways_in=["eu-1"]),
    ],
)
def test_a_cluster_that_was_looked_for_too_early_is_waited_for(cluster: ClusterRow) -> None:
    status = replace(STEADY, clusters=[cluster], next_change_at=2.0)
    assert unsteady_reasons(status) == ["eu is not yet reachable by all witnesses"]


def test_shares_that_still_come_back_are_waited_for() -> None:
    assert unsteady_reasons(replace(STEADY, next_change_at=2.0)) == ["traffic is still ramping up"]
