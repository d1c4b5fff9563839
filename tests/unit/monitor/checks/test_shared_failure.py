# SPDX-License-Identifier: Apache-2.0
"""The rule for shared failures on generated histories, and beside the rule that counts only own results."""

import random
from itertools import combinations, pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.monitor.checks.scheduler import CheckScheduler
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.shared_failure import ConnectFailure, ConnectHistory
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
    history = ConnectHistory()
    streak = history.join("web", interval_s, timeout_s)
    history.join("other", 1, 1)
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

    def on_change(key):
        if scheduler.results(key)[key[1]].healthy:
            down.discard(key)
        elif key not in down:
            down.add(key)
            found.append((now, key[0]))

    scheduler = CheckScheduler(CheckSettings(), on_change, failure_group_of=lambda key: key[0])
    scheduler.update(targets)
    events = []
    for key in targets:
        phase_s = rng.uniform(0, 5)
        for turn in range(rounds):
            is_dropped = key[1] == FRA and turn > 0 and rng.random() < dropped_share
            events.append((phase_s + turn * 5.0001 + 2 * is_dropped, key, is_dropped))
    for now, key, is_dropped in sorted(events):
        state = scheduler._targets[key].state_by_address[key[1]]
        if not is_dropped:
            scheduler._connect_histories[key[1], 443].record_connection(now)
        scheduler._record_result(key, state, "timeout" if is_dropped else None, now)
        if is_dropped and shares_failures:
            scheduler._share_failure(FRA, 443, ConnectFailure(now - 2, "timeout", 2), now)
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
