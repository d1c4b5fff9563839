# SPDX-License-Identifier: Apache-2.0
"""Many names at three sites, in virtual time: shared failures, overload, and the load on the sites."""

import errno
import math
from collections import Counter
from functools import wraps
from itertools import pairwise
from random import SystemRandom

import pytest

from gtm.monitor.checks.lateness import WINDOW_S
from tests.support.simulated_sites import FRA, NYC, SITES, SimulatedSites, names, now
from tests.support.virtual_time import pass_virtual_time, run_in_virtual_time

HTTPS = {"protocol": "HTTPS", "tls": {"insecureSkipVerify": True}}


@pytest.fixture
def sites(monkeypatch):
    return SimulatedSites(monkeypatch)


def in_virtual_time(test):
    return wraps(test)(lambda **arguments: run_in_virtual_time(test(**arguments)))


def at(site, targets):
    return {key for key in targets if key[1] == site}


def lose(sites, site, how):
    if how == "refused":
        sites.errors[site] = errno.ECONNREFUSED
    else:
        sites.dropped_share[site] = 1
    return now()


@pytest.mark.parametrize("handshake_s", [0, 0.015], ids=["on time", "overloaded"])
@pytest.mark.parametrize(
    ("how", "expected_s", "reason"), [("refused", 10, "connect refused"), ("dropped", 12, "timeout after 2s")]
)
@in_virtual_time
async def test_all_names_leave_a_lost_site_at_once_after_fall_intervals(
    sites, handshake_s, how, expected_s, reason
):
    targets, sites.client_handshake_s = names(400 if handshake_s else 100, **HTTPS), handshake_s
    async with sites.checked(targets) as scheduler:
        await pass_virtual_time(40)
        assert sites.outcomes.keys() == {"passed"}
        assert bool(scheduler.late_checks()) == bool(handshake_s)
        lost_at = lose(sites, FRA, how)
        await pass_virtual_time(30)
        assert {scheduler.results(key)[FRA].last_failure_reason for key in at(FRA, targets)} == {reason}
    assert sites.ever_failed == at(FRA, targets)
    assert expected_s - 0.2 < min(sites.failed_at.values()) - lost_at
    assert max(sites.failed_at.values()) - lost_at < expected_s + 1


@pytest.mark.parametrize("handshake_s", [0, 0.015], ids=["on time", "overloaded"])
@in_virtual_time
async def test_a_checker_that_loses_its_network_fails_all_sites_of_a_name_together(sites, handshake_s):
    targets, sites.client_handshake_s = names(300, **HTTPS), handshake_s
    async with sites.checked(targets):
        await pass_virtual_time(30)
        for site in SITES:
            lose(sites, site, "dropped")
        await pass_virtual_time(20)
    assert sites.failed_at.keys() == targets.keys()
    assert all(len({sites.failed_at[name, site] for site in SITES}) == 1 for name, _ in targets)


@in_virtual_time
async def test_a_names_own_failure_moves_only_that_name(sites):
    async with sites.checked(names(100)):
        await pass_virtual_time(10)
        sites.failing_hosts.add(("app7.test", FRA))
        await pass_virtual_time(60)
    assert sites.ever_failed == {("app7", FRA)}


@in_virtual_time
async def test_an_outage_shorter_than_fall_intervals_moves_nothing(sites):
    async with sites.checked(names(100)):
        for _ in range(3):
            await pass_virtual_time(10)
            lose(sites, FRA, "refused")
            await pass_virtual_time(9.8)
            sites.errors.clear()
    assert sites.outcomes["failed"] > 500
    assert not sites.ever_failed


@in_virtual_time
async def test_each_service_keeps_its_own_timeout_interval_and_fall(sites):
    patient = names(1, prefix="patient", timeout="60s")
    rare = names(1, prefix="rare", interval="20s")
    tolerant = names(1, prefix="tolerant", fall=6)
    async with sites.checked(names(100) | patient | rare | tolerant):
        await pass_virtual_time(30)
        lost_at = lose(sites, FRA, "dropped")
        await pass_virtual_time(200)
    took_s = {name: failed_at - lost_at for (name, _), failed_at in sites.failed_at.items()}
    assert [round(took_s[name]) for name in ("app0", "tolerant0", "rare0")] == pytest.approx(
        [12, 27, 42], abs=1
    )
    assert took_s["patient0"] >= 180


@pytest.mark.parametrize("code", [errno.EMFILE, errno.EADDRNOTAVAIL, errno.ENOBUFS])
@in_virtual_time
async def test_a_local_error_is_not_the_sites_failure(sites, code):
    async with sites.checked(names(50)):
        await pass_virtual_time(10)
        sites.errors[FRA] = code
        await pass_virtual_time(60)
    assert sites.outcomes.keys() == {"passed", "local_error"}
    assert not sites.ever_failed


@in_virtual_time
async def test_a_check_that_cannot_run_takes_no_shared_failure_that_it_could_never_undo(sites):
    without_secret = names(1, prefix="secret", headers=[{"name": "X", "valueFile": "missing"}])
    async with sites.checked(names(20) | without_secret):
        await pass_virtual_time(10)
        lose(sites, FRA, "refused")
        await pass_virtual_time(30)
    assert sites.ever_failed == at(FRA, names(20))


@pytest.mark.parametrize("how", ["refused", "dropped"])
@in_virtual_time
async def test_a_site_that_returns_gets_its_usual_rate_of_checks(sites, how):
    async with sites.checked(names(300, [FRA], **HTTPS) | names(1, [NYC])):
        await pass_virtual_time(15)
        lose(sites, FRA, how)
        await pass_virtual_time(30)
        sites.errors, sites.dropped_share[FRA], returned_at = {}, 0, now()
        await pass_virtual_time(13)
    assert sites.ever_failed
    assert not sites.failed_at
    per_second = Counter(int(start) for start in sites.attempts[FRA] if start > returned_at)
    assert max(per_second.values()) < 2 * 300 / 5


@in_virtual_time
async def test_the_report_of_late_checks_ends_with_the_overload(sites):
    sites.client_handshake_s = 0.015
    async with sites.checked(names(300, **HTTPS)) as scheduler:
        await pass_virtual_time(50)
        assert scheduler.late_checks().interval_s == 5
        sites.client_handshake_s = 0
        await pass_virtual_time(2 * WINDOW_S)
        assert scheduler.late_checks() is None


@pytest.mark.parametrize("counts", [[10], [40], [3, 25], [40, 7]], ids=str)
@in_virtual_time
async def test_the_checks_of_each_address_are_spread_evenly_as_names_come_and_go(sites, counts):
    async with sites.checked({}) as scheduler:
        for count in counts:
            scheduler.update(dict(list(names(40).items())[-3 * count :]))
            await pass_virtual_time(15)
            sites.attempts.clear()
            await pass_virtual_time(15)
            for site in SITES:
                gaps_s = [later - earlier for earlier, later in pairwise(sites.attempts[site])]
                assert gaps_s == pytest.approx([5 / count] * len(gaps_s), abs=0.051)
                assert len(gaps_s) >= 3 * count - 2


@in_virtual_time
async def test_the_first_checks_of_an_address_are_spread_over_one_timeout(sites):
    async with sites.checked(names(10)):
        await pass_virtual_time(2)
        assert sites.outcomes == {"passed": 30}
        await pass_virtual_time(10)
    assert min(later - earlier for earlier, later in pairwise(sites.attempts[FRA])) > 0.1


@pytest.mark.parametrize("fall", [1, 3])
@pytest.mark.parametrize(("count", "interval_s"), [(3, 5), (30, 5), (300, 60)])
@in_virtual_time
async def test_a_first_start_near_a_sites_rate_limit_moves_no_name(sites, count, interval_s, fall):
    sites.min_request_gap_s[FRA] = 0.45 * interval_s / count
    async with sites.checked(names(count, interval=f"{interval_s}s", fall=fall)):
        await pass_virtual_time(4 * interval_s)
    assert sites.outcomes["failed"]
    assert not sites.ever_failed


@pytest.mark.parametrize("step", range(25))
@in_virtual_time
async def test_no_phase_puts_a_second_check_right_behind_the_first_ones(sites, monkeypatch, step):
    monkeypatch.setattr(SystemRandom, "random", lambda _: step / 125)
    sites.min_request_gap_s[FRA] = 0.75
    async with sites.checked(names(3, fall=1)):
        await pass_virtual_time(20)
    assert not sites.ever_failed


@pytest.mark.parametrize("counts", [{2: 3, 3: 3, 5: 2}, {5: 10, 10: 10}], ids=str)
@in_virtual_time
async def test_checks_with_different_intervals_stay_below_a_sites_rate_limit(sites, counts):
    sites.min_request_gap_s[FRA], targets = 0.1, {}
    for interval_s, count in counts.items():
        targets |= names(count, [FRA], prefix=f"every{interval_s}-", interval=f"{interval_s}s", timeout="1s")
    async with sites.checked(targets):
        await pass_virtual_time(60)
        sites.outcomes.clear()
        await pass_virtual_time(120)
    expected = sum(120 / interval_s * count for interval_s, count in counts.items())
    assert sites.outcomes == {"passed": pytest.approx(expected, abs=3)}
    assert not sites.ever_failed


@in_virtual_time
async def test_names_that_are_added_near_a_sites_rate_limit_stay(sites):
    sites.min_request_gap_s[FRA] = 0.1
    async with sites.checked(names(3)) as scheduler:
        await pass_virtual_time(20)
        scheduler.update(names(30))
        await pass_virtual_time(30)
    assert sites.outcomes["failed"]
    assert not sites.ever_failed


@pytest.mark.parametrize(
    ("count", "failing", "within_s"), [(1, 1, 0.1), (30, 30, 2.1), (30, 2, 7.3), (1300, 1300, 2.8)]
)
@in_virtual_time
async def test_a_start_waits_until_the_names_that_respond_503_have_left(sites, count, failing, within_s):
    sites.failing_hosts |= {(f"app{number}.test", FRA) for number in range(failing)}
    async with sites.checked(names(count, [FRA])) as scheduler:
        started_at = now()
        while now() - started_at < max(scheduler.first_check_timeouts(), default=0):
            await pass_virtual_time(0.05)
        assert sites.failed_at.keys() == names(failing, [FRA]).keys()
        assert now() - started_at < within_s


@in_virtual_time
async def test_a_start_waits_for_the_timeouts_of_first_checks_that_start_late(sites):
    addresses = [f"10.0.{number // 200}.{number % 200 + 1}" for number in range(400)]
    sites.server_handshake_s.update(dict.fromkeys(addresses, math.inf))
    async with sites.checked(names(1, addresses, **HTTPS)) as scheduler:
        started_at = now()
        while now() - started_at < max(scheduler.first_check_timeouts(), default=0):
            await pass_virtual_time(0.05)
        assert len(sites.failed_at) == len(addresses)


@in_virtual_time
async def test_late_checks_of_a_failing_site_go_first_but_leave_a_quarter_to_the_others(sites):
    targets, sites.client_handshake_s = names(400, **HTTPS), 0.015  # a round takes 18 s
    async with sites.checked(targets):
        await pass_virtual_time(40)
        sites.failing_hosts |= {(f"{name}.test", FRA) for name, _ in targets}
        failed_at = now()
        await pass_virtual_time(60)
    assert sites.ever_failed == at(FRA, targets)
    left_at = max(sites.failed_at.values())
    assert left_at - failed_at < 30
    starts = {site: sum(failed_at < start < left_at for start in sites.attempts[site]) for site in SITES}
    assert starts[FRA] <= 0.76 * sum(starts.values())
    later = {site: sum(start > left_at + 1 for start in sites.attempts[site]) for site in SITES}
    assert later[FRA] < 0.4 * sum(later.values())


@in_virtual_time
async def test_a_new_name_starts_without_an_address_that_is_known_to_be_dead(sites):
    async with sites.checked(names(3)) as scheduler:
        lose(sites, FRA, "dropped")
        await pass_virtual_time(30)
        scheduler.update(names(4))
        await pass_virtual_time(0.01)
        assert sites.failed_at.keys() == at(FRA, names(4))


@in_virtual_time
async def test_one_failed_connection_decides_for_the_names_that_await_their_first_check(sites):
    lose(sites, FRA, "dropped")
    async with sites.checked(names(300)):
        await pass_virtual_time(2.1)
        assert sites.failed_at.keys() == at(FRA, names(300))


@in_virtual_time
async def test_one_stall_is_not_reported_as_late_checks(sites):
    async with sites.checked(names(50)) as scheduler:
        await pass_virtual_time(10)
        scheduler._runner._loop.advance_to(now() + 600)
        for _ in range(30):
            await pass_virtual_time(1)
            assert scheduler.late_checks() is None


@in_virtual_time
async def test_checks_wait_for_a_site_with_slow_handshakes_instead_of_timing_out(sites):
    sites.server_handshake_s[FRA] = 0.02  # 50 each second, and 120 are due
    async with sites.checked(names(600, [FRA], **HTTPS)) as scheduler:
        await pass_virtual_time(60)
        assert sites.outcomes.keys() == {"passed"}
        assert sites.outcomes["passed"] > 0.9 * 50 * 60
        assert scheduler.late_checks()


@in_virtual_time
async def test_a_distant_site_gets_all_its_checks(sites):
    sites.round_trip_s = 0.4
    async with sites.checked(names(600, [FRA], **HTTPS)):
        await pass_virtual_time(15)
        sites.outcomes.clear()
        await pass_virtual_time(10)
    assert sites.outcomes["passed"] == pytest.approx(1200, rel=0.02)


@in_virtual_time
async def test_a_site_whose_handshakes_hang_fails_by_each_names_own_checks_on_time(sites):
    targets = names(300, **HTTPS)
    async with sites.checked(targets):
        await pass_virtual_time(15)
        sites.server_handshake_s[FRA] = math.inf
        await pass_virtual_time(3 * 5 + 2 + 0.5)
    assert sites.ever_failed == at(FRA, targets)
