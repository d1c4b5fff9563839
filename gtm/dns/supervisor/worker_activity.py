# SPDX-License-Identifier: Apache-2.0
"""Tells the supervisor when an idle worker needs a liveness check, without waking the worker.

The worker sends its epoll descriptor over a socket pair and keeps its end open. The descriptor is readable
while a query or connection waits for the worker. The socket is readable once the worker has exited.
"""

import asyncio
import os
import socket
from contextlib import suppress

from gtm.runtime.waiting import set_when_readable, wait_for_event


class WorkerActivity:
    """Send `worker_end` with the command `share_poller`, and then call `receive_poller`."""

    def __init__(self) -> None:
        self._own_end, self.worker_end = socket.socketpair()
        self._own_end.setblocking(False)
        self._poller_fds: list[int] = []

    def receive_poller(self) -> bool:
        """Return whether the worker has shared its descriptor."""
        self.worker_end.close()
        with suppress(OSError):
            _, self._poller_fds, _, _ = socket.recv_fds(self._own_end, 1, 1)
        for fd in self._poller_fds:
            os.set_inheritable(fd, False)
        return bool(self._poller_fds)

    async def wait(self, timeout_s: float | None) -> bool:
        """Return True once the worker has unread input or has exited, or False after `timeout_s`."""
        needs_check = asyncio.Event()
        with set_when_readable(needs_check, self._own_end.fileno(), *self._poller_fds):
            return await wait_for_event(needs_check, timeout_s)

    def close(self) -> None:
        self._own_end.close()
        self.worker_end.close()
        while self._poller_fds:
            os.close(self._poller_fds.pop())
