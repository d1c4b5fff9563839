# SPDX-License-Identifier: Apache-2.0
"""Decides when to order one host's certificate, and when to ask the CA for its renewal window. Pure.

A `Schedule` is saved after each change, and all its times are Unix times, so a restart changes no decision.

Invariants:

- The CA gets no request for a host before the backoff and the CA's `Retry-After` have passed. A change of
  `ca_file` ends only the backoff.
- No failure removes the certificate.
- Whatever window the CA suggests, the renewal starts within 70% of the lifetime. A CA that is then down for a
  quarter of the lifetime is tried again before the certificate expires.
"""

import math
from enum import Enum, auto

import msgspec
from msgspec.structs import replace

from gtm.model.ids import UnixTime

_HOUR_S = 3600.0
FIRST_BACKOFF_S = 120.0
MAX_BACKOFF_S = 6 * _HOUR_S
MAX_RETRY_AFTER_S = 7 * 24 * _HOUR_S
"""The longest period of Let's Encrypt's rate limits."""
_BACKOFF_DIVISOR = 48
"""A short-lived certificate limits the backoff to this part of its lifetime."""
_DEFAULT_RENEWAL, _LATEST_RENEWAL, _EARLIEST_RENEWAL = 2 / 3, 0.7, 0.1
"""Parts of the lifetime."""
_WINDOW_POLL_S, _MIN_WINDOW_POLL_S, _MAX_WINDOW_POLL_S = 6 * _HOUR_S, 60.0, 24 * _HOUR_S
"""RFC 9773, sections 4.3.2 and 4.3.3."""
_CLOCK_STEP_S = _HOUR_S
"""A time that was recorded this far in the future came from a wrong clock, and delays nothing."""


class Step(Enum):
    ORDER = auto()
    ASK_FOR_WINDOW = auto()


class Issued(msgspec.Struct, frozen=True, kw_only=True):
    """The times of the certificate in use."""

    from_s: UnixTime
    until_s: UnixTime
    obtained_s: UnixTime
    spread: float
    """A random number from 0 to 1, which selects the time within each renewal window."""

    @property
    def lifetime_s(self) -> float:
        return self.until_s - self.from_s


class Schedule(msgspec.Struct, frozen=True, kw_only=True):
    """The default value orders at once."""

    issued: Issued | None = None
    window: tuple[UnixTime, UnixTime] | None = None
    """The CA's suggested renewal window."""
    window_due_s: UnixTime = 0.0
    attempts: int = 0
    """The orders that were started since the last success."""
    attempted_s: UnixTime = 0.0
    retry_s: UnixTime = 0.0
    ca_retry_s: UnixTime = 0.0
    """The end of the wait that the CA's last `Retry-After` asked for, or 0."""
    error: str = ""


def next_step(schedule: Schedule, now_s: UnixTime) -> Step | None:
    """Return what is due, or None."""
    if schedule.attempted_s - _CLOCK_STEP_S <= now_s < schedule.retry_s:
        return None
    if schedule.issued is None or now_s >= _renewal_s(schedule.issued, schedule.window, now_s):
        return Step.ORDER
    is_waiting = 0 < schedule.window_due_s - now_s <= _MAX_WINDOW_POLL_S + _CLOCK_STEP_S
    return None if is_waiting or now_s >= schedule.issued.until_s else Step.ASK_FOR_WINDOW


def _renewal_s(issued: Issued, window: tuple[UnixTime, UnixTime] | None, now_s: UnixTime) -> UnixTime:
    at_s = issued.from_s + _DEFAULT_RENEWAL * issued.lifetime_s
    if window:
        end_s = min(window[1], issued.from_s + _LATEST_RENEWAL * issued.lifetime_s)
        start_s = min(window[0], end_s)
        at_s = start_s + issued.spread * (end_s - start_s)
    if now_s < issued.obtained_s - _CLOCK_STEP_S:
        return at_s
    # A window that is always in the past, or a clock that is ahead, must not cause a stream of orders.
    return max(at_s, issued.obtained_s + min(_EARLIEST_RENEWAL * issued.lifetime_s, _HOUR_S))


def order_started(schedule: Schedule, now_s: UnixTime) -> Schedule:
    """Count the attempt before it is made, so that an agent that keeps crashing backs off too."""
    started = replace(schedule, attempts=schedule.attempts + 1, attempted_s=now_s)
    return replace(started, retry_s=now_s + _backoff_s(started))


def order_failed(schedule: Schedule, now_s: UnixTime, error: str, retry_after_s: float = 0.0) -> Schedule:
    ca_retry_s = now_s + min(retry_after_s, MAX_RETRY_AFTER_S) if retry_after_s else 0.0
    retry_s = max(now_s + _backoff_s(schedule), ca_retry_s)
    return replace(schedule, attempted_s=now_s, retry_s=retry_s, ca_retry_s=ca_retry_s, error=error)


def without_backoff(schedule: Schedule) -> Schedule:
    """Forget the failed attempts, because their cause may be fixed. The CA's own wait stays in effect."""
    return replace(schedule, attempts=0, retry_s=schedule.ca_retry_s)


def order_postponed(schedule: Schedule, now_s: UnixTime, error: str) -> Schedule:
    """Record a local problem. It uses up none of the CA's limits, so the backoff does not grow."""
    failed = order_failed(replace(schedule, attempts=1), now_s, error)
    return replace(failed, attempts=max(0, schedule.attempts - 1))


def _backoff_s(schedule: Schedule) -> float:
    short_lived_s = schedule.issued.lifetime_s / _BACKOFF_DIVISOR if schedule.issued else math.inf
    return min(math.ldexp(FIRST_BACKOFF_S, min(schedule.attempts - 1, 16)), MAX_BACKOFF_S, short_lived_s)


def window_received(
    schedule: Schedule,
    now_s: UnixTime,
    window: tuple[UnixTime, UnixTime] | None,
    retry_after_s: float = 0.0,
) -> Schedule:
    """Record the CA's response. Without a valid window, the previous window stays in effect."""
    wait_s = min(max(retry_after_s or _WINDOW_POLL_S, _MIN_WINDOW_POLL_S), _MAX_WINDOW_POLL_S)
    is_valid = window is not None and window[0] < window[1]
    return replace(schedule, window=window if is_valid else schedule.window, window_due_s=now_s + wait_s)


def is_obsolete(schedule: Schedule, now_s: UnixTime) -> bool:
    """Return whether a host that needs no certificate any more would lose nothing with its record."""
    return now_s > max(schedule.retry_s, schedule.issued.until_s if schedule.issued else 0.0)
