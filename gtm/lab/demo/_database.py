# SPDX-License-Identifier: Apache-2.0
"""The demo's database: an append-only SQLite table that a standby copies asynchronously from its primary.

A connection carries one command and one JSON response. The file is also the program of the recovery hooks, so
it imports nothing from gtm.
"""

import json
import os
import socket
import socketserver
import sqlite3
import sys
import threading
import time
from contextlib import suppress

_REPLICATION_INTERVAL_S = 0.5
_TIMEOUT_S = 5.0
_Response = tuple[bool, list[str]]


def query(address: str, command: str) -> _Response:
    """Return whether the command succeeded, and its lines. Raises OSError."""
    host, _, port = address.partition(":")
    with (
        socket.create_connection((host, int(port)), _TIMEOUT_S) as connection,
        connection.makefile() as stream,
    ):
        connection.sendall(f"{command}\n".encode())
        if not (line := stream.readline()).endswith("\n"):
            raise ConnectionResetError(f"{address} closed the connection")
    has_succeeded, lines = json.loads(line)
    return has_succeeded, lines


class _Database:
    """Starts as a standby, so that a restart never makes a second primary."""

    def __init__(self, path: str, peer: str) -> None:
        self._sql = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        self._sql.execute("CREATE TABLE IF NOT EXISTS orders (position INTEGER PRIMARY KEY, value TEXT)")
        self._peer = peer
        self._lock = threading.Lock()
        self._is_primary = self._follows_primary = False
        self._synced_at: float | None = None

    def execute(self, words: list[str]) -> _Response:
        if words[:1] in (["check"], ["promote"]):
            self.replicate()
        with self._lock:
            match words:
                case ["insert", value] if self._is_primary:
                    self._sql.execute("INSERT INTO orders (value) VALUES (?)", (value,))
                    return True, []
                case ["read", position]:
                    select = "SELECT value FROM orders WHERE position > ? ORDER BY position"
                    return self._is_primary, [row[0] for row in self._sql.execute(select, (int(position),))]
                case ["check"] if not self._is_primary and self._synced_at is not None:
                    return self._follows_primary, [f"gtm-data-age: {time.monotonic() - self._synced_at:.3f}"]
                case ["demote"]:
                    self._is_primary = False
                    return True, [f"gtm-output: {self._position()}"]
                case ["promote", *final_position] if final_position in ([], [str(self._position())]):
                    self._is_primary, self._synced_at = True, None
                    return True, []
            return False, [f"rejected at position {self._position()}; primary: {self._is_primary}"]

    def replicate(self) -> None:
        with self._lock:
            if self._is_primary:
                return
            position, asked_at = self._position(), time.monotonic()
        is_peer_primary, values = False, list[str]()
        with suppress(OSError):
            is_peer_primary, values = query(self._peer, f"read {position}")
        with self._lock:
            self._sql.executemany(
                "INSERT OR IGNORE INTO orders VALUES (?, ?)", enumerate(values, position + 1)
            )
            self._follows_primary = is_peer_primary
            if is_peer_primary:
                self._synced_at = asked_at

    def _position(self) -> int:
        return int(self._sql.execute("SELECT count(*) FROM orders").fetchone()[0])


def _serve(address: str, peer: str, path: str) -> None:
    database = _Database(path, peer)

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            with suppress(OSError):
                if words := self.rfile.readline().decode().split():
                    self.wfile.write(f"{json.dumps(database.execute(words))}\n".encode())

    host, _, port = address.partition(":")
    server = socketserver.ThreadingTCPServer((host, int(port)), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    while True:
        database.replicate()
        time.sleep(_REPLICATION_INTERVAL_S)


def _run_hook(address: str) -> None:
    command = f"{os.environ['GTM_HOOK_ROLE']} {os.environ.get('GTM_DEMOTE_OUTPUT', '')}"
    has_succeeded, lines = query(address, command)
    sys.stdout.writelines(f"{line}\n" for line in lines)
    sys.exit(0 if has_succeeded else 1)


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        _serve(*sys.argv[2:])
    else:
        _run_hook(sys.argv[2])
