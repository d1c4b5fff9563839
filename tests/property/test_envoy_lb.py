# SPDX-License-Identifier: Apache-2.0
"""The prediction of Envoy's priority loads: known vectors, and invariants for any priority levels."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.routing.envoy_lb import (
    LocalityHosts,
    PriorityLevel,
    assignment_loads,
    availability,
    priority_loads,
)


def percents(*healthy: int) -> list[PriorityLevel]:
    return [PriorityLevel(100, share) for share in healthy]


@pytest.mark.parametrize(
    ("healthy", "loads"),
    [
        ((72, 100), (100, 0)),
        ((71, 100), (99, 1)),
        ((50, 100), (70, 30)),
        ((25, 100), (35, 65)),
        ((0, 100), (0, 100)),
        ((50, 60), (70, 30)),
        ((5, 65), (8, 92)),
        ((25, 25, 20), (34, 33, 33)),
        ((100,), (100,)),
        ((0,), (100,)),
    ],
)
def test_priority_loads_match_known_vectors(healthy: tuple[int, ...], loads: tuple[int, ...]) -> None:
    assert priority_loads(percents(*healthy)).healthy == loads


def test_degraded_hosts_get_only_the_load_that_healthy_hosts_cannot_take() -> None:
    found = priority_loads([PriorityLevel(100, 20, degraded=80), PriorityLevel(100, 30)])
    assert found.healthy == (28, 42)
    assert found.degraded == (30, 0)


def test_excluded_hosts_shrink_the_denominator_but_count_in_total_panic() -> None:
    assert priority_loads([PriorityLevel(10, 5, excluded=5), PriorityLevel(10, 10)]).healthy == (100, 0)
    found = priority_loads([PriorityLevel(30, 0, excluded=30), PriorityLevel(10, 0)])
    assert (found.panic, found.healthy) == ((True, True), (75, 25))


def test_only_levels_below_the_threshold_panic() -> None:
    found = priority_loads(percents(20, 50))
    assert found.panic == (True, False)
    assert found.healthy == (29, 71)


def test_total_panic_leftover_goes_to_the_first_level_with_hosts() -> None:
    found = priority_loads([PriorityLevel(0, 0), PriorityLevel(1, 0), PriorityLevel(2, 0)])
    assert found.healthy == (0, 34, 66)


def test_the_first_level_gets_all_load_if_panic_is_off_and_no_host_is_healthy() -> None:
    found = priority_loads(percents(0, 0), panic_threshold_percent=0)
    assert (found.healthy, found.panic) == ((100, 0), (False, False))


def test_no_levels_give_no_loads_and_empty_levels_load_the_first() -> None:
    assert priority_loads([]).healthy == ()
    assert priority_loads([PriorityLevel(0, 0), PriorityLevel(0, 0)]).healthy == (100, 0)


def test_a_huge_overprovisioning_factor_makes_failover_a_step() -> None:
    assert priority_loads(percents(1, 100), overprovisioning_percent=100000).healthy == (100, 0)


@st.composite
def levels(draw: st.DrawFn) -> list[PriorityLevel]:
    found = []
    for _ in range(draw(st.integers(1, 6))):
        parts = [draw(st.integers(0, 30)) for _ in range(4)]
        found.append(PriorityLevel(sum(parts), parts[0], parts[1], parts[2]))
    return found


@given(levels(), st.sampled_from([100, 140, 100000]), st.sampled_from([0, 1, 50, 100]))
def test_loads_always_sum_to_exactly_100(found: list[PriorityLevel], factor: int, threshold: int) -> None:
    loads = priority_loads(found, overprovisioning_percent=factor, panic_threshold_percent=threshold)
    assert sum(loads.healthy) + sum(loads.degraded) == 100
    assert all(load >= 0 for load in (*loads.healthy, *loads.degraded))


@given(levels())
def test_outside_total_panic_an_unhealthy_level_gets_nothing(found: list[PriorityLevel]) -> None:
    loads = priority_loads(found)
    if not all(loads.panic):
        for level, healthy, degraded in zip(found, loads.healthy, loads.degraded, strict=True):
            assert level.healthy or not healthy
            assert level.degraded or not degraded


@given(st.integers(0, 1000), st.integers(0, 1000))
def test_availability_is_a_percentage(fit: int, more: int) -> None:
    assert 0 <= availability(fit, fit + more) <= 100
    assert availability(fit + more, fit + more) == (100 if fit + more else 0)


@st.composite
def assignments(draw: st.DrawFn) -> list[list[LocalityHosts]]:
    return [
        [
            LocalityHosts(draw(st.integers(0, 9)), sum(parts), parts[0], parts[1], parts[2])
            for parts in draw(st.lists(st.tuples(*[st.integers(0, 9)] * 4), min_size=1, max_size=4))
        ]
        for _ in range(draw(st.integers(1, 5)))
    ]


@given(assignments(), st.sampled_from([100, 140, 100000]), st.sampled_from([0, 1, 50]), st.booleans())
def test_localities_share_what_their_priority_gets(
    found: list[list[LocalityHosts]], factor: int, threshold: int, weighted: bool
) -> None:
    loads = assignment_loads(
        found,
        overprovisioning_percent=factor,
        panic_threshold_percent=threshold,
        locality_weighted=weighted,
    )
    given_out = sum(each.total for level in loads.localities_by_priority for each in level)
    assert given_out + loads.rejected_percent == pytest.approx(100)
    for level, healthy, degraded, parts in zip(
        found, loads.priorities.healthy, loads.priorities.degraded, loads.localities_by_priority, strict=True
    ):
        if any(each.hosts for each in level) and any(each.total for each in parts):
            assert sum(each.total for each in parts) == pytest.approx(healthy + degraded)
        for hosts, part in zip(level, parts, strict=True):
            assert hosts.healthy or not part.healthy_percent
            assert hosts.degraded or not part.degraded_percent
            assert hosts.hosts or not part.panic_percent


def test_a_half_healthy_locality_gets_a_smaller_share() -> None:
    halves = [[LocalityHosts(1, 100, 50), LocalityHosts(2, 100, 100)]]
    parts = assignment_loads(halves).localities_by_priority[0]
    assert [round(part.healthy_percent, 2) for part in parts] == [25.93, 74.07]


def test_a_locality_with_weight_zero_gets_no_load() -> None:
    parts = assignment_loads([[LocalityHosts(0, 2, 2), LocalityHosts(1, 2, 2)]]).localities_by_priority[0]
    assert [part.total for part in parts] == [0, 100]


def test_the_panic_threshold_is_truncated_to_a_whole_percent() -> None:
    level = [PriorityLevel(200, 101)]
    assert priority_loads(level, overprovisioning_percent=100, panic_threshold_percent=50.9).panic == (False,)
    assert priority_loads(level, overprovisioning_percent=100, panic_threshold_percent=51).panic == (True,)
