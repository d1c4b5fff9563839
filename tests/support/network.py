# SPDX-License-Identifier: Apache-2.0
"""A private network namespace in which all of 10.0.0.0/8 is local.

Tests that call pods need it, because Kubernetes rejects loopback pod addresses. It needs root and `ip`.
"""

import ctypes
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

_NEW_NETWORK = 0x40000000
SKIP_REASON = (
    "" if os.geteuid() == 0 and shutil.which("ip") else "a network namespace needs root and iproute2"
)


@contextmanager
def own_network() -> Iterator[None]:
    """This thread, and every process that it starts, is in a new network until the end of the block.

    Older threads stay outside. gRPC connects from threads that an earlier test may have started, so a gRPC
    client must run in a new process.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    original_namespace = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    try:
        if libc.unshare(_NEW_NETWORK):
            raise OSError(ctypes.get_errno(), "unshare")
        for command in ("link set lo up", "route add local 10.0.0.0/8 dev lo"):
            subprocess.run(["ip", *command.split()], check=True)
        yield
    finally:
        if libc.setns(original_namespace, _NEW_NETWORK):
            raise OSError(ctypes.get_errno(), "setns")
        os.close(original_namespace)
