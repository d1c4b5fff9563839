# SPDX-License-Identifier: Apache-2.0
"""Backoff delays, retried calls and Retry-After."""

import asyncio

import pytest

from gtm.runtime.retry import Backoff, parse_retry_after


class Clock:
    def __init__(self):
        self.delays = []

    async def advance(self, seconds):
        self.delays.append(seconds)

    def backoff(self):
        return Backoff(1, 4, jitter_fraction=0, sleep=self.advance, clock=lambda: sum(self.delays))


def failing(*errors):
    pending = list(errors)

    async def operation(result):
        if pending:
            raise pending.pop(0)
        return result

    return lambda: operation("done")


def test_delays_double_with_jitter_up_to_the_cap_and_reset():
    backoff = Backoff(0.5, 3)
    for step in (0.5, 1, 2, 3):
        assert step / 2 <= backoff.next_s() <= step
    capped = [backoff.next_s() for _ in range(5_000)]
    assert 1.5 <= min(capped) < 1.6 < 2.9 < max(capped) <= 3
    assert backoff.failures == 5_004
    backoff.reset()
    assert backoff.failures == 0
    assert backoff.next_s() <= 0.5


async def test_a_call_is_retried_until_it_succeeds_and_honours_retry_after():
    clock, throttled = Clock(), OSError()
    throttled.retry_after_s = 30
    backoff = clock.backoff()
    assert await backoff.call(failing(OSError(), throttled, OSError()), retry_on=OSError) == "done"
    assert (clock.delays, backoff.failures) == ([1, 30, 4], 0)


@pytest.mark.parametrize("limit", [{"max_attempts": 3}, {"timeout_s": 6.9}])
async def test_the_last_error_is_raised_at_the_limit_without_a_last_delay(limit):
    clock = Clock()
    with pytest.raises(OSError, match="third"):
        await clock.backoff().call(failing(OSError(), OSError(), OSError("third")), retry_on=OSError, **limit)
    assert clock.delays == [1, 2]


@pytest.mark.parametrize("error", [KeyError, asyncio.CancelledError])
async def test_other_errors_and_cancellation_are_not_retried(error):
    with pytest.raises(error):
        await Clock().backoff().call(failing(error()), retry_on=OSError)


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        (" 7 ", 7),
        ("0", 0),
        ("9" * 5_000, 60),
        ("Thu, 01 Jan 1970 00:02:00 GMT", 20),
        ("Thursday, 01-Jan-70 00:02:00 GMT", 20),
        ("Thu Jan  1 00:02:00 1970", 20),
        ("Thu, 01 Jan 1970 00:00:00 GMT", 0),
        ("Fri, 31 Dec 9999 23:59:59 GMT", 60),
        (f"Thu, 01 Jan {'9' * 30} 00:00:00 GMT", None),
        *[(text, None) for text in (None, "", "-1", "1.5", "nan", "inf", "soon", "²")],
    ],
    ids=lambda value: str(value)[:32],
)
def test_retry_after_is_seconds_or_a_date_and_is_bounded(header, seconds):
    assert parse_retry_after(header, now_s=100) == seconds
