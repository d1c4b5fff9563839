# SPDX-License-Identifier: Apache-2.0
"""A service follows its database's leader through incidents. A replica fails its check like a crash."""

from dataclasses import replace
from itertools import dropwhile, groupby

import pytest

from gtm.recovery.switchover.machine import begin
from gtm.recovery.switchover.messages import SwitchoverRequest
from gtm.recovery.switchover.observation import observe_groups
from gtm.store import keys
from tests.simulation.fleet import Fleet
from tests.simulation.resources import SERVICE
from tests.simulation.scenario import Incident, Scenario, Site
from tests.simulation.truth import conditions_at

SITES = (Site("c1", "eu"), Site("c2", "us"), Site("c3", "ap"))
REPLICAS = (Incident("crash", 0, 60, "c2"), Incident("crash", 0, 999, "c3"))
"""c2 is promoted at 60 s."""
DEMOTION = Incident("crash", 55, 999, "c1")


def destinations(mode, *incidents, single_active="healthCheck"):
    """Return the successive sets of clusters that any DNS answer or gateway leads to."""
    scenario = Scenario(
        sites=SITES, incidents=(*REPLICAS, *incidents), mode=mode, single_active=single_active
    )
    fleet, history = Fleet(scenario), []
    for now_s in range(130):
        fleet.step(conditions_at(scenario, now_s))
        shares = [answer.shares for answer in fleet.routes.answers.values()]
        for (gateway, _), levels in fleet.routes.priorities.items():
            shares += levels if gateway in fleet.processes else ()
        history.append({cluster for level in shares for cluster, _ in level})
    return [clusters for clusters, _ in groupby(history)]


@pytest.mark.parametrize("mode", ["agents", "targets", "standalone"])
@pytest.mark.parametrize("incident", [DEMOTION, Incident("dead", 55, 999, "c1")], ids=["demoted", "dead"])
def test_traffic_follows_the_leader_in_one_step(mode, incident):
    assert destinations(mode, incident) == [set(), {"c1"}, {"c2"}]


@pytest.mark.parametrize(
    ("mode", "incidents"),
    [
        ("agents", ()),
        ("targets", ()),
        ("agents", (Incident("agent-lost", 45, 999, "c1"),)),
        ("agents", (DEMOTION, Incident("etcd-lost", 45, 999))),
        ("targets", (DEMOTION, Incident("etcd-lost", 45, 999))),
    ],
)
def test_the_active_cluster_stays_with_two_leaders_or_without_a_quorum(mode, incidents):
    assert destinations(mode, *incidents) == [set(), {"c1"}]


def test_remote_callers_keep_the_active_cluster_while_its_gateway_stalls_and_recovers():
    scenario = Scenario(sites=SITES, incidents=REPLICAS, single_active="healthCheck")
    fleet, was_voted_out = Fleet(scenario), False
    for now_s in range(55):
        stalled = frozenset({"c1-gw-1"} if 30 <= now_s < 40 else ())
        fleet.step(replace(conditions_at(scenario, now_s), stalled_gateways=stalled))
        was_voted_out |= "ingress" in fleet.cycle.plan.clusters["c1"].sides_out
        assert now_s < 30 or fleet.routes.priorities["c2", ""] == ((("c1", 100),),), now_s
    assert was_voted_out


@pytest.mark.parametrize(
    ("incidents", "preferred"),
    [
        ((), ["c1"]),
        ((DEMOTION,), ["c1", "c2"]),
        ((Incident("dead", 55, 999, "c1"),), ["c1", "c2"]),
        ((DEMOTION, Incident("agent-lost", 45, 999, "c1")), ["c1", "c2"]),
    ],
    ids=["two-leaders", "demoted", "dead", "silent-agent"],
)
def test_with_leader_dns_and_the_preference_follow_without_flapping(incidents, preferred):
    history = destinations("agents", *incidents, single_active="leader")
    assert list(dropwhile(lambda clusters: not clusters, history)) == [{name} for name in preferred]


@pytest.mark.parametrize(
    ("incidents", "active"),
    [
        ((Incident("crash", 0, 999, "c2"),), "c1"),
        ((Incident("crash", 0, 999, "c2"), Incident("etcd-lost", 45, 20)), "c1"),
        ((Incident("crash", 0, 60, "c2"),), ""),
        ((Incident("crash", 0, 999, "c2"), Incident("agent-lost", 45, 999, "c2")), ""),
    ],
    ids=["nothing-else", "etcd-outage", "promoted-target", "silent-target"],
)
def test_an_abandoned_switchover_reopens_the_primary_unless_the_target_may_take_writes(incidents, active):
    scenario = Scenario(sites=SITES[:2], incidents=incidents, single_active="healthCheck")
    fleet = Fleet(scenario)
    for now_s in range(150):
        if now_s == 40:
            group = next(observe_groups(fleet.store.world))
            request = SwitchoverRequest(run_id="abandoned", to="c2", has_command=True)
            fleet.store.put(keys.active(SERVICE), begin(group, request, "operator", "nonce"))
        fleet.step(conditions_at(scenario, now_s))
        if now_s == 80:
            assert not fleet.cycle.plan.services[str(SERVICE)].active.cluster
    assert fleet.cycle.plan.services[str(SERVICE)].active.cluster == active
