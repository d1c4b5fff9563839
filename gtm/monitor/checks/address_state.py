# SPDX-License-Identifier: Apache-2.0
"""Applies check results to the health of an address. It does no IO.

The addresses of a group are checked at different moments. A failure of all of them, such as the loss of the
checker's own network, would therefore look like one failover after another. To prevent that, they fail
together and recover together.

An address has two counts of failures: its own results, and the failures to connect that it shares with other
checks. The larger one decides. They are never added, so no failure counts twice.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from gtm.health.hysteresis import ProbeState, RiseFallThresholds, next_probe_state
from gtm.model.ids import MonotonicTime
from gtm.monitor.checks.shared_failure import FailureCount
from gtm.monitor.checks.target import AddressHealth

_MAX_EXTRA_CHECKS = 2
"""An address waits at most this many checks beyond `fall`, to see whether the others fail too."""


@dataclass(slots=True, eq=False)
class AddressState:
    """The reported health of one address, and the results behind it."""

    health: AddressHealth
    confirmed_healthy: bool | None = None
    """The health after rise and fall. It is None until the first pass, or until `fall` failures."""
    contrary_streak: int = 0
    """The number of consecutive results that contradict `confirmed_healthy`."""
    latest_failure_reason: str = ""
    """The reason for the latest failed check."""
    failure_streak_started_at: MonotonicTime = 0.0
    """When the current streak of failures began."""
    last_failed_at: MonotonicTime = float("-inf")
    passes_since_failure: int = 0
    last_passed_at: MonotonicTime = float("-inf")
    connect_streak: FailureCount | None = None
    fails_only_min_validity: bool = False
    """Whether it serves with a certificate that fails `tls.minValidity`, after rise and fall."""
    min_validity_streak: int = 0
    """The number of consecutive results that contradict `fails_only_min_validity`."""

    @property
    def shared_failures(self) -> int:
        return self.connect_streak.count if self.connect_streak else 0

    @property
    def failures(self) -> int:
        """The consecutive failures of an address that is not yet confirmed as unhealthy."""
        return max(self.contrary_streak, self.shared_failures)

    def confirm(self, *, healthy: bool) -> None:
        self.confirmed_healthy = healthy
        self.contrary_streak = 0
        self.health = AddressHealth(
            healthy, self.health.last_failure_reason if healthy else self.latest_failure_reason
        )


def apply_result(state: AddressState, failure_reason: str | None, thresholds: RiseFallThresholds) -> None:
    """Apply one result to an address that is in no group."""
    after = next_probe_state(
        ProbeState(
            state.confirmed_healthy,
            (not state.confirmed_healthy if state.confirmed_healthy is not None else False,)
            * state.contrary_streak,
        ),
        failure_reason is None,
        thresholds,
    )
    state.confirmed_healthy, state.contrary_streak = after.up, len(after.contrary)
    state.health = AddressHealth(
        after.up, failure_reason if failure_reason and after.up is False else state.health.last_failure_reason
    )


def apply_min_validity_result(
    state: AddressState, thresholds: RiseFallThresholds, *, has_passed: bool, fails_only_min_validity: bool
) -> None:
    """Call this before the same result is applied to the health.

    The mark moves traffic in the last resort, so it follows `rise` and `fall` too. After a renewal, it stays
    until the address is healthy.
    """
    if state.fails_only_min_validity:
        has_failed = not (has_passed or fails_only_min_validity)
        state.min_validity_streak = state.min_validity_streak + 1 if has_failed else 0
        changes = state.min_validity_streak >= thresholds.fall or bool(has_passed and state.health.healthy)
    else:
        state.min_validity_streak = state.min_validity_streak + 1 if fails_only_min_validity else 0
        changes = state.min_validity_streak >= (thresholds.rise if state.confirmed_healthy is False else 1)
    if changes:
        state.fails_only_min_validity, state.min_validity_streak = not state.fails_only_min_validity, 0


def apply_group_result(
    state: AddressState,
    failure_reason: str | None,
    thresholds: RiseFallThresholds,
    failure_group_states: Iterable[AddressState],
    now: float,
) -> list[AddressState]:
    """Apply one result to an address of a group, and return the other addresses that changed with it.

    The first result decides the health at once. A first failure stays unconfirmed, so one pass undoes it.
    """
    if state.health.local_error:
        state.health = state.health._replace(local_error="")
    if failure_reason is None:
        state.passes_since_failure += 1
        state.last_passed_at = now
        return _apply_pass(state, thresholds.rise, failure_group_states)
    state.passes_since_failure = 0
    state.latest_failure_reason, state.last_failed_at = failure_reason, now
    if state.confirmed_healthy is False:
        state.confirm(healthy=False)
        return []
    if state.contrary_streak == 0:
        state.failure_streak_started_at = now
    state.contrary_streak += 1
    if state.confirmed_healthy is None:
        state.health = AddressHealth(False, failure_reason)
    return _confirm_failure(state, thresholds.fall, failure_group_states)


def apply_shared_failure(
    state: AddressState, failure_reason: str, fall: int, failure_group_states: Iterable[AddressState]
) -> list[AddressState]:
    """Call this when `state.connect_streak` has grown. Returns the other addresses that changed with it.

    An address that this process cannot check keeps its health, because no pass could bring it back.
    """
    state.latest_failure_reason = failure_reason
    if state.shared_failures < fall or state.health.local_error:
        return []
    state.fails_only_min_validity, state.min_validity_streak = False, 0
    if state.confirmed_healthy is False:
        state.contrary_streak = 0
        return []
    return _confirm_failure(state, fall, failure_group_states)


def _confirm_failure(
    state: AddressState, fall: int, failure_group_states: Iterable[AddressState]
) -> list[AddressState]:
    if state.failures < fall:
        return []
    others = [
        other for other in failure_group_states if other is not state and other.confirmed_healthy is not False
    ]
    if all(other.failures >= fall for other in others):
        for address in (state, *others):
            address.confirm(healthy=False)
        return others
    since = state.failure_streak_started_at
    if state.connect_streak and state.contrary_streak < fall:
        since = state.connect_streak.first_failed_at
    if any(_has_kept_passing(other, since) for other in others) or state.failures >= fall + _MAX_EXTRA_CHECKS:
        state.confirm(healthy=False)
    return []


def _has_kept_passing(state: AddressState, since: MonotonicTime) -> bool:
    """A single pass after a failure may only have fallen between two bursts of a common failure."""
    if state.shared_failures and state.last_passed_at <= since:
        return False  # its own check is late, and would fail
    return not state.contrary_streak and (state.last_failed_at < since or state.passes_since_failure > 1)


def _apply_pass(
    state: AddressState, rise_threshold: int, failure_group_states: Iterable[AddressState]
) -> list[AddressState]:
    if state.confirmed_healthy is not False:
        state.confirm(healthy=True)
        return []
    state.contrary_streak += 1
    if state.contrary_streak < rise_threshold:
        return []
    others = [other for other in failure_group_states if other is not state]
    is_first = all(other.confirmed_healthy is False for other in others)
    recovering = (
        [other for other in others if other.contrary_streak >= max(1, rise_threshold - 1)] if is_first else []
    )
    for address in (state, *recovering):
        address.confirm(healthy=True)
    return recovering
