# SPDX-License-Identifier: Apache-2.0
"""Free ports on loopback addresses, for tests that start real processes.

A port stays unbound while its server starts or restarts. To keep parallel test processes from choosing it
in that time, each process locks one byte per port in a shared file. The locks end with the process.
"""

import fcntl
import os
import random
import socket
import tempfile
from collections import deque
from functools import cache
from pathlib import Path

PORTS = range(20_000, 32_768)
"""Below Linux's ephemeral range, where any outgoing connection could take the port first."""
_MAX_RESERVED = 500
_reserved: deque[int] = deque()
_random = random.SystemRandom()


def free_port(
    address: str = "127.0.0.1", kind: socket.SocketKind = socket.SOCK_STREAM, candidates: range = PORTS
) -> int:
    """Reserve a port that is free on `address`. Only this process's latest 500 ports stay reserved."""
    start = _random.randrange(len(candidates))
    for offset in range(len(candidates)):
        port = candidates[(start + offset) % len(candidates)]
        if port not in _reserved and _is_free(address, kind, port) and _reserve(port):
            return port
    raise OSError(f"no free port on {address} from {candidates[0]} to {candidates[-1]}")


def _is_free(address: str, kind: socket.SocketKind, port: int) -> bool:
    with socket.socket(socket.AF_INET, kind) as probe:
        try:
            probe.bind((address, port))
        except OSError:
            return False
    return True


def _reserve(port: int) -> bool:
    try:
        fcntl.lockf(_lock_file(), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
    except BlockingIOError, PermissionError:
        return False
    _reserved.append(port)
    if len(_reserved) > _MAX_RESERVED:
        fcntl.lockf(_lock_file(), fcntl.LOCK_UN, 1, _reserved.popleft())
    return True


@cache
def _lock_file() -> int:
    path = Path(tempfile.gettempdir(), f"gtm-test-ports-{os.getuid()}.lock")
    return os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
