# SPDX-License-Identifier: Apache-2.0
"""An event loop whose clock jumps to the next timer, for tests of loops that wait for hours.

The loop never waits for real IO while a timer is pending, so give it in-memory peers only.
"""

import asyncio
import selectors


class _JumpingSelector(selectors.DefaultSelector):
    now = 0.0

    def select(self, timeout=None):
        if timeout is None:
            return super().select()
        # The nanosecond gets past a timer that rounding would otherwise leave just ahead of the clock.
        if timeout:
            self.now += timeout + max(1e-9, self.now * 1e-15)
        return []


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    def __init__(self):
        super().__init__(_JumpingSelector())

    def time(self):
        return self._selector.now

    def advance_to(self, when):
        self._selector.now = max(self._selector.now, when)

    def run_in_executor(self, executor, function, *arguments):
        """Run the function inline, because the clock would jump while a thread works."""
        future = self.create_future()
        try:
            future.set_result(function(*arguments))
        except Exception as error:
            future.set_exception(error)
        return future


def run_in_virtual_time(coroutine):
    """Run `coroutine` like `asyncio.run`, on a clock that starts at 0."""
    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        return runner.run(coroutine)


async def pass_virtual_time(seconds):
    """Let other tasks run until the clock has advanced. A test on a real clock must wait for a condition."""
    assert isinstance(asyncio.get_running_loop(), VirtualTimeLoop)
    await asyncio.sleep(seconds)


def in_virtual_time(test):
    """Run an async test without arguments in virtual time."""
    return lambda: run_in_virtual_time(test())
