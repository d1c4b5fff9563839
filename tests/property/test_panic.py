# SPDX-License-Identifier: Apache-2.0
"""Panic mode on generated fleets, compared with the same fleet while every cluster was healthy."""

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from gtm.model.document import Routing
from tests.support.effort import tries
from tests.unit.routing.worlds import NOW, facts, plan, world

NAMES = ("a", "b", "c", "d", "e")
READY = {"healthy": 10, "failed": 0, "broken": 0}


@st.composite
def routings(draw):
    strategy = draw(st.sampled_from(["nearest", "failover", "weighted", "spray", "zone"]))
    if strategy == "failover":
        return Routing(strategy=strategy, order=tuple(draw(st.permutations(NAMES))))
    if strategy == "weighted":
        return Routing(strategy=strategy, weights={name: draw(st.integers(1, 9)) for name in NAMES})
    return Routing(strategy=strategy)


@settings(max_examples=tries(150), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(
    routings(),
    st.fixed_dictionaries(dict.fromkeys(NAMES, st.sampled_from(list(READY)))),
    st.fixed_dictionaries(dict.fromkeys(NAMES, st.sampled_from(["eu", "us", "ap"]))),
    st.fixed_dictionaries(dict.fromkeys(NAMES, st.sampled_from([0, 5, 200, 900]))),
)
def test_healthy_clusters_keep_their_clients_and_broken_ones_get_none(routing, states, regions, ages_s):
    healthy, failed, broken = ({name for name in NAMES if states[name] == state} for state in READY)
    ledgers = facts(
        declined={name: NOW - ages_s[name] for name in failed | broken},
        failing_requests=tuple(sorted(broken)),
    )
    ready = {name: READY[state] for name, state in states.items()}
    before = plan(world(routing, healthy=dict.fromkeys(NAMES, 10), regions=regions))
    after = plan(world(routing, healthy=ready, regions=regions, service_ledgers=ledgers))
    for old, new in zip(before.routes, after.routes, strict=True):
        assert sum(new.weights.values()) == 100
        for name in healthy:
            assert new.weights.get(name, 0) >= old.weights.get(name, 0) - 1, "allowing for rounding"
        assert {fallback.cluster for fallback in new.fallbacks} <= healthy
        if healthy or failed:
            assert broken.isdisjoint(new.weights)
