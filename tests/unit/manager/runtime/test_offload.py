# SPDX-License-Identifier: Apache-2.0
"""Where work is done: at once only after short work of its kind."""

import asyncio
import threading
import time

import pytest

from gtm.manager.runtime.offload import INLINE_LIMIT_S, Offloader


def _thread() -> str:
    return threading.current_thread().name


def _long() -> str:
    until_s = time.thread_time() + INLINE_LIMIT_S
    while time.thread_time() < until_s:
        pass
    return _thread()


async def test_only_what_is_like_short_work_is_done_at_once() -> None:
    work, here = Offloader[str]("work"), _thread()
    assert await work.run(_thread, may_run_inline=True) == "work_0"  # nothing is known of it yet
    assert await work.run(_thread, may_run_inline=True) == here
    assert await work.run(_thread, may_run_inline=False) == "work_0"
    assert await work.run(_long, may_run_inline=True) == here  # somebody was wrong, once
    assert await work.run(_thread, may_run_inline=True) == "work_0"


async def test_what_fails_tells_as_much_about_its_kind() -> None:
    work = Offloader[float]("work")
    for like_last in (False, True):
        with pytest.raises(ZeroDivisionError):
            await work.run(lambda: 1 / 0, may_run_inline=like_last)


async def test_others_have_a_turn_between_two_short_works() -> None:
    work, turns = Offloader[None]("work"), list[int]()
    await work.run(lambda: None, may_run_inline=False)
    for turn in range(3):
        asyncio.get_running_loop().call_soon(turns.append, turn)
        await work.run(lambda: None, may_run_inline=True)
        assert turns[-1] == turn
