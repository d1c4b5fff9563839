# SPDX-License-Identifier: Apache-2.0
"""How the addresses of a group change their health."""

from gtm.health.hysteresis import RiseFallThresholds
from gtm.monitor.checks.address_state import AddressState, apply_group_result
from gtm.monitor.checks.target import AddressHealth


def history(checks, *, start=True):
    """Return the healthy addresses after each check of `a` or `b`. A capital letter is a failed check."""
    group = {name: AddressState(AddressHealth(start), start) for name in "ab"}
    healthy = []
    for second, check in enumerate(checks):
        failure = "timeout" if check.isupper() else None
        apply_group_result(
            group[check.lower()], failure, RiseFallThresholds(rise=2, fall=3), group.values(), second
        )
        healthy.append("".join(name for name, state in group.items() if state.health.healthy))
    return healthy


def test_an_address_fails_alone_after_fall_checks():
    assert history("AbAbAbaba") == ["ab"] * 4 + ["b"] * 4 + ["ab"]


def test_addresses_fail_and_recover_together():
    assert history("ABABABbab") == ["ab"] * 5 + [""] * 3 + ["ab"]


def test_an_outage_that_reaches_fall_for_only_one_address_changes_nothing():
    assert set(history("ABABAba")) == set(history("ABAbAba")) == {"ab"}


def test_a_single_pass_between_two_bursts_of_failures_removes_no_address():
    assert set(history("ABAbABABab")) == {"ab"}


def test_an_address_leaves_once_another_has_passed_twice_again():
    assert history("ABAbAbA")[-3:] == ["ab", "ab", "b"]


def test_an_unreliable_address_delays_a_removal_by_two_checks_at_most():
    assert history("ABAbABAbA")[-3:] == ["ab", "ab", "b"]


def test_an_address_that_has_not_passed_stays_down():
    assert history("aBa", start=False) == ["", "", "a"]


def test_the_first_check_sets_the_initial_health():
    assert history("bAa", start=None) == ["b", "b", "ab"]
    assert history("bAAAaa", start=None) == ["b"] * 5 + ["ab"]
