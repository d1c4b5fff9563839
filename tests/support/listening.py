# SPDX-License-Identifier: Apache-2.0
"""Finds the ports on which processes listen."""

import socket
import struct
from contextlib import suppress
from pathlib import Path

_LISTENING_STATE = {"tcp": "0A", "tcp6": "0A", "udp": "07", "udp6": "07"}
"""In /proc/net, TCP_LISTEN and the state of a UDP socket that has no peer."""


def listening_ports(pids):
    """Return the processes' listening sockets, such as ("tcp", "127.0.0.1:80")."""
    open_files = set()
    for pid in pids:
        for descriptor in Path(f"/proc/{pid}/fd").glob("*"):
            with suppress(FileNotFoundError):
                open_files.add(str(descriptor.readlink()))
    ports = set()
    for table, listening in _LISTENING_STATE.items():
        path = Path("/proc/net", table)
        for line in path.read_text().splitlines()[1:] if path.exists() else ():
            _, local, _, state, _, _, _, _, _, inode, *_ = line.split()
            if state == listening and f"socket:[{inode}]" in open_files:
                ports.add((table.removesuffix("6"), _decode_address(local)))
    return ports


def _decode_address(text):
    host, port = text.split(":")
    packed = b"".join(struct.pack("=I", word) for (word,) in struct.iter_unpack("!I", bytes.fromhex(host)))
    address = socket.inet_ntop(socket.AF_INET if len(packed) == 4 else socket.AF_INET6, packed)
    return f"{address.removeprefix('::ffff:')}:{int(port, 16)}"
