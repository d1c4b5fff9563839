# SPDX-License-Identifier: Apache-2.0
"""Exponential backoff for every retry in gtm, built on tenacity.

Retry one call. The last error is raised when the attempts or the time run out:

    await Backoff(0.1, 1.0).call(fetch, retry_on=StoreUnavailable, max_attempts=5, timeout_s=10)

Run a loop forever. A loop with its own timer uses `next_s()` in place of `wait()`:

    backoff = Backoff(0.2, 5.0)
    while True:
        try:
            await follow()
        except Throttled as error:
            await backoff.wait(parse_retry_after(error.headers.get("Retry-After")))
        except StoreUnavailable:
            await backoff.wait()
        else:
            backoff.reset()

Time comes from the running event loop, so a test can inject a clock with a virtual-time loop
(`tests/support/virtual_time.py`) or with the `sleep` and `clock` arguments.
"""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable
from datetime import UTC
lazy from email.utils import parsedate_to_datetime

# Not imported on first use: a process that retries because it has no file descriptors cannot import.
import tenacity

MAX_RETRY_AFTER_S = 60.0
"""The default limit on `Retry-After`, so that one wrong header cannot stop a client for long."""


def _loop_time() -> float:
    return asyncio.get_running_loop().time()


class Backoff:
    """The delays of one retry loop.

    The step starts at `first_delay_s` and doubles after each failure, up to `max_delay_s`. `jitter_fraction`
    is the random share of a delay, so that clients do not retry together: by default a delay is between half
    a step and one step.
    """

    def __init__(
        self,
        first_delay_s: float = 0.05,
        max_delay_s: float = 2.0,
        *,
        jitter_fraction: float = 0.5,
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
        clock: Callable[[], float] = _loop_time,
    ) -> None:
        # With a float base, tenacity returns the cap instead of computing ever larger integers.
        self._step = tenacity.wait_exponential(first_delay_s, max_delay_s, exp_base=2.0)
        self._jitter = jitter_fraction
        self._state = tenacity.RetryCallState(tenacity.Retrying(), None, (), {})
        self._sleep = sleep
        self._clock = clock
        self.failures = 0
        """The number of failures since the last reset."""

    def delay_s(self, step_index: int) -> float:
        """Return the delay for a step, counted from 0. This is for callers that count failures themselves."""
        self._state.attempt_number = step_index + 1
        return self._step(self._state) * (1 - self._jitter * random.random())  # noqa: S311 - not a secret

    def next_s(self, retry_after_s: float | None = None) -> float:
        """Count a failure and return the delay. `retry_after_s` can lengthen the delay beyond the cap."""
        delay_s = self.delay_s(self.failures)
        self.failures += 1
        return max(delay_s, retry_after_s or 0.0)

    async def wait(self, retry_after_s: float | None = None) -> None:
        """Count a failure and sleep until the next attempt is due."""
        await self._sleep(self.next_s(retry_after_s))

    def reset(self) -> None:
        """Return to the first step. Call this after a success."""
        self.failures = 0

    async def call[T](
        self,
        operation: Callable[[], Awaitable[T]],
        *,
        retry_on: type[Exception] | tuple[type[Exception], ...],
        max_attempts: int | None = None,
        timeout_s: float | None = None,
    ) -> T:
        """Await `operation()` until it succeeds or raises an error that is not in `retry_on`.

        Raise the last error after `max_attempts` calls, or if the next call would start after `timeout_s`.
        A running call is never interrupted. An error's `retry_after_s` attribute sets the shortest delay.
        """
        deadline = None if timeout_s is None else self._clock() + timeout_s

        def delay_s(state: tenacity.RetryCallState) -> float:
            error = state.outcome.exception() if state.outcome else None
            return self.next_s(getattr(error, "retry_after_s", None))

        def exhausted(state: tenacity.RetryCallState) -> bool:
            if max_attempts is not None and state.attempt_number >= max_attempts:
                return True
            return deadline is not None and self._clock() + state.upcoming_sleep > deadline

        async def attempt() -> T:  # tenacity does not await the result of a lambda
            return await operation()

        retrying = tenacity.AsyncRetrying(
            sleep=self._sleep,
            retry=tenacity.retry_if_exception_type(retry_on),
            wait=delay_s,
            stop=exhausted,
            reraise=True,
        )
        result: T = await retrying(attempt)
        self.reset()
        return result


def parse_retry_after(
    header: str | None, *, limit_s: float = MAX_RETRY_AFTER_S, now_s: float | None = None
) -> float | None:
    """Return the delay that a `Retry-After` header asks for, at most `limit_s` (RFC 9110, section 10.2.3).

    The header holds seconds or an HTTP date, which is compared with the Unix time `now_s`. Return None if the
    header is missing or malformed.
    """
    text = (header or "").strip()
    if not text:
        return None
    if text.isascii() and text.isdigit():
        return min(float(text), limit_s)
    try:
        date = parsedate_to_datetime(text)
        due_s = date.replace(tzinfo=date.tzinfo or UTC).timestamp()
    except ValueError, OverflowError:
        return None
    return min(max(0.0, due_s - (time.time() if now_s is None else now_s)), limit_s)
