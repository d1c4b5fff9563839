# SPDX-License-Identifier: Apache-2.0
"""Writes to Redis, and prints the server's site or "rejected": client.py HOST[:PORT] [STOP-FILE]

With a stop file, the client writes on one connection until that file exists, and then prints "kept".
A failed name lookup is an error, so that it cannot pass for a rejection.
"""

import select
import socket
import sys
from pathlib import Path


def write(stream):
    """Return the site, which is the name of the server's dump file, or the server's error."""
    stream.write(b"INCR writes\r\nCONFIG GET dbfilename\r\n")
    stream.flush()
    count, *_, site = (stream.readline().decode(errors="replace").strip() for _ in range(6))
    if not count.startswith((":", "-")) or not site:
        raise ConnectionResetError
    return site if count.startswith(":") else count


def main(address, stop_file=None):
    host, _, port = address.partition(":")
    with (
        socket.create_connection((host, int(port or 6379)), timeout=10) as connection,
        connection.makefile("rwb") as stream,
    ):
        print(write(stream), flush=True)
        connection.settimeout(60)
        for _ in range(3000 if stop_file else 0):
            is_last = Path(stop_file).exists()
            write(stream)
            if is_last:
                print("kept")
                return
            select.select([connection], [], [], 0.2)  # Returns early if the session is cut.


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (ConnectionError, TimeoutError):
        print("rejected")
