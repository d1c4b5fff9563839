# SPDX-License-Identifier: Apache-2.0
"""When a supervisor considers a worker unresponsive."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import time
from itertools import count

import pytest

from gtm.dns.supervisor.worker_process import _cpu_time_s, receive


def pair() -> tuple[socket.socket, socket.socket]:
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    ours.setblocking(False)
    return ours, theirs


async def test_a_stall_of_the_supervisor_does_not_time_out_a_worker() -> None:
    ours, theirs = pair()

    def hold_up() -> None:
        time.sleep(0.3)
        theirs.send(b"alive")

    with ours, theirs:
        received = asyncio.ensure_future(receive(ours, 0.02, os.getpid()))
        asyncio.get_running_loop().call_soon(hold_up)
        assert await received == b"alive"


async def test_an_unresponsive_worker_times_out() -> None:
    ours, theirs = pair()
    with ours, theirs, pytest.raises(TimeoutError):
        await receive(ours, 0.02, 0, lambda _pid: None)


async def test_a_worker_starved_of_cpu_does_not_time_out() -> None:
    """Replacing a starved worker would use more of the scarce CPU and lose its queued queries."""
    ours, theirs = pair()
    readings = 0

    def starved(_pid: int) -> float:
        nonlocal readings
        readings += 1
        if readings == 20:
            theirs.send(b"alive")
        return 7.0

    with ours, theirs:
        assert await receive(ours, 0.001, 0, starved) == b"alive"
    assert readings >= 20, "the worker outlasted 20 timeouts"


async def test_a_worker_times_out_once_it_has_used_its_cpu_time() -> None:
    ours, theirs = pair()
    readings = count()
    with ours, theirs, pytest.raises(TimeoutError):
        await receive(ours, 0.01, 0, lambda _pid: next(readings) * 0.003)
    assert next(readings) >= 5, "the fifth reading is the first that is 0.01 s past the first"


async def test_a_real_process_in_a_busy_loop_times_out() -> None:
    ours, theirs = pair()
    command = [sys.executable, "-c", "while True: pass"]
    with ours, theirs, subprocess.Popen(command) as worker:  # noqa: ASYNC220
        try:
            with pytest.raises(TimeoutError):
                await receive(ours, 0.05, worker.pid)
        finally:
            worker.kill()


def test_cpu_time_is_reported_for_a_running_process_but_not_a_stopped_one() -> None:
    with subprocess.Popen([sys.executable, "-c", "while True: pass"]) as worker:
        try:
            while (_cpu_time_s(worker.pid) or 0) < 0.05:
                os.sched_yield()
            worker.send_signal(signal.SIGSTOP)
            os.waitpid(worker.pid, os.WUNTRACED)
            assert _cpu_time_s(worker.pid) is None
        finally:
            worker.kill()
