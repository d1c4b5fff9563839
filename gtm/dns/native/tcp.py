# SPDX-License-Identifier: Apache-2.0
"""ctypes bindings for the compiled loop's TCP path, which gtm.dns.transport.tcp uses as its `TcpOffload`."""

import ctypes
import socket

from gtm.dns.native.loop import CompiledLoop

_MAX_ACTIVITIES = 1024


class _Activity(ctypes.Structure):
    _fields_ = (("at", ctypes.c_double), ("fd", ctypes.c_int))


class _Report(ctypes.Structure):
    _fields_ = (
        ("input", ctypes.c_void_p),
        ("output", ctypes.c_void_p),
        ("input_size", ctypes.c_uint32),
        ("output_size", ctypes.c_uint32),
        ("fd", ctypes.c_int),
        ("activity_count", ctypes.c_uint32),
        ("activities", _Activity * _MAX_ACTIVITIES),
    )


class CompiledTcp:
    """Lets `CompiledLoop.wait` serve TCP connections, and reports on its latest call."""

    def __init__(self, loop: CompiledLoop) -> None:
        self._loop = loop  # keeps the memory of the report alive
        self._offload = loop.bind("gtm_offload")
        address = loop.bind("gtm_tcp")()
        if not address:
            raise MemoryError
        self._report = _Report.from_address(address)

    def add(self, fd: int, client_ip: str) -> None:
        """Serve this connection from `client_ip`."""
        packed = socket.inet_pton(
            socket.AF_INET6 if ":" in client_ip else socket.AF_INET, client_ip.partition("%")[0]
        )
        self._offload(fd, packed, len(packed))

    def remove(self, fd: int) -> None:
        """Stop serving this connection."""
        self._offload(fd, b"", 0)

    def activity(self) -> list[tuple[float, int]]:
        """Return the monotonic time of the last answer and the descriptor of each connection served."""
        count = self._report.activity_count
        return [(activity.at, activity.fd) for activity in self._report.activities[:count]] if count else []

    def unfinished(self) -> tuple[int, bytes, bytes] | None:
        """Return the descriptor, unanswered input and unsent output of the connection that needs Python."""
        report = self._report
        if not report.input_size and not report.output_size:
            return None
        received = ctypes.string_at(report.input, report.input_size)
        return report.fd, received, ctypes.string_at(report.output, report.output_size)
