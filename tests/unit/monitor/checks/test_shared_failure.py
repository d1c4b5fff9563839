# SPDX-License-Identifier: Apache-2.0
"""The rule for shared failures on generated histories, and beside the rule that counts only own results."""

import random
from itertools import combinations, pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.monitor.checks.address_state import CheckedAddress, Grade, TargetHealth
from gtm.monitor.checks.shared_failure import ConnectFailure, ConnectHistory, ConnectStreak
from gtm.monitor.checks.target import AddressHealth
from tests.support.simulated_sites import FRA, NYC, names

ATTEMPTS = st.lists(
    st.tuples(st.integers(0, 4), st.sampled_from(["connected", "refused", "refused", 1, 2, 2, 7])),
    max_size=12,
)
"""The time since the previous start, and the result. A number is a timeout."""


@given(ATTEMPTS, st.integers(1, 5), st.sampled_from([1, 2, 7]))
def test_a_count_needs_that_many_failures_an_interval_apart_since_the_last_connection(
    attempts, interval_s, timeout_s
):
    streak = ConnectStreak()
    history = ConnectHistory({(1, 1): ConnectStreak(), (interval_s, timeout_s): streak})
    started_at, events = 0, []
    for gap_s, result in attempts:
        started_at += gap_s
        events.append((started_at + (result if isinstance(result, int) else 0), started_at, result))
    evidence, connected_at = [], -1
    for ended_at, started_at, result in sorted(events, key=lambda event: event[0]):
        if result == "connected":
            history.record_connection(connected_at := ended_at)
        else:
            waited_s = None if result == "refused" else result
            history.record_failure(ConnectFailure(started_at, "", waited_s), ended_at)
            evidence += [started_at] if (waited_s or timeout_s) >= timeout_s else []
        usable = [start for start in evidence if start > connected_at]
        most = max(
            size
            for size in range(len(usable) + 1)
            if any(
                all(later - earlier >= interval_s for earlier, later in pairwise(starts))
                for starts in combinations(sorted(usable), size)
            )
        )
        assert streak.count <= most
        if usable == sorted(usable):  # a failure that ends after a later one may go uncounted
            assert streak.count == most


def departures(seed, count, dropped_share, rounds, *, shares_failures):
    """Return the time and name of each departure from a site that drops some of its new connections.

    A seed gives the same drops with either rule. Without `shares_failures`, the rule is that of release 0.7.
    """
    rng, targets, found, down = random.Random(seed), names(count, [FRA, NYC]), [], set()

    def observe(address):
        if health.health(address).healthy is not False:
            down.discard(address)
        elif address not in down:
            down.add(address)
            found.append((now, address.row[1]))

    health, history, groups, addresses = TargetHealth(first_failure_counts=True), ConnectHistory(), {}, {}
    for key, target in targets.items():
        addresses[key] = address = CheckedAddress(
            (key[1], key[0]), target.check, groups.setdefault(key[0], {})
        )
        health.add(address, AddressHealth())
        if key[1] == FRA:
            address.connect_streak = history.streaks.setdefault((5, 2), ConnectStreak())
    events = []
    for key in targets:
        phase_s = rng.uniform(0, 5)
        for turn in range(rounds):
            is_dropped = key[1] == FRA and turn > 0 and rng.random() < dropped_share
            events.append((phase_s + turn * 5.0001 + 2 * is_dropped, key, is_dropped))
    for now, key, is_dropped in sorted(events):
        if key[1] == FRA and not is_dropped:
            history.record_connection(now)
        health.record(addresses[key], Grade.FAILED if is_dropped else Grade.PASSED, "", now)
        observe(addresses[key])
        if is_dropped and shares_failures:
            streaks = history.record_failure(ConnectFailure(now - 2, "timeout", 2), now)
            for address in [each for each in addresses.values() if each.connect_streak in streaks]:
                health.record_shared_failure(address, "timeout")
                observe(address)
    return found


@pytest.mark.parametrize("count", [1, 2, 3, 10, 100])
def test_a_site_that_drops_a_tenth_of_connections_fails_over_no_more_often(count):
    new, old = (
        sum(len(departures(seed, count, 0.1, 2000 // count, shares_failures=rule)) for seed in range(8))
        for rule in (True, False)
    )
    assert 0 < new <= old


@pytest.mark.parametrize("count", [1, 2, 3, 10, 100])
@pytest.mark.parametrize("dropped_share", [0.9, 1])
def test_each_name_leaves_a_site_that_drops_most_connections_no_later(count, dropped_share):
    sooner = 0
    for seed in range(300 // count):
        new, old = (
            {
                name: at
                for at, name in reversed(departures(seed, count, dropped_share, 20, shares_failures=rule))
            }
            for rule in (True, False)
        )
        assert all(new[name] <= old[name] for name in old)
        sooner += sum(new[name] < old[name] for name in old)
    if count == 1:
        assert not sooner, "a service counted both its own failure and the shared one"
    elif dropped_share == 1:
        assert sooner
