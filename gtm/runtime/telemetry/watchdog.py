# SPDX-License-Identifier: Apache-2.0
"""Tells systemd's watchdog that the event loop runs, as sd_notify(3) describes.

The shipped unit says `WatchdogSec=infinity`, which leaves the timeout to the process. A release that sends no
keep-alives is therefore never killed by a newer unit.
"""

import asyncio
import os
import socket
from collections.abc import Mapping
from contextlib import suppress

_INFINITY_US = 2**64 - 1
_DEFAULT_TIMEOUT_US = 30_000_000
_STARTUP_TIMEOUT_US = 300_000_000
"""Loading thousands of names on a slow machine can hold the event loop for a long time."""
_KEEP_ALIVES_PER_TIMEOUT = 10


async def feed_watchdog(started: asyncio.Event, environment: Mapping[str, str] = os.environ) -> None:
    """Send keep-alives until cancelled. Return at once if the service has no watchdog.

    A longer timeout applies until `started` is set.
    """
    address, configured = environment.get("NOTIFY_SOCKET", ""), environment.get("WATCHDOG_USEC", "")
    own_pid = str(os.getpid())
    is_watched = configured.isdecimal() and environment.get("WATCHDOG_PID", own_pid) == own_pid
    if not (address and is_watched and int(configured)):
        return
    timeout_us = _DEFAULT_TIMEOUT_US if int(configured) >= _INFINITY_US else int(configured)
    address = f"\0{address[1:]}" if address.startswith("@") else address
    # The socket stays open, so that a process without free descriptors is not taken for frozen.
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sender:
        while True:
            current_us = timeout_us if started.is_set() else max(timeout_us, _STARTUP_TIMEOUT_US)
            with suppress(OSError):  # systemd is busy or restarts. The next message says the same.
                sender.sendto(f"WATCHDOG_USEC={current_us}\nWATCHDOG=1".encode(), address)
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_us / 1e6 / _KEEP_ALIVES_PER_TIMEOUT):
                    await (asyncio.Event() if started.is_set() else started).wait()
