# SPDX-License-Identifier: Apache-2.0
"""The bookstore's API, which keeps titles in Redis and knows nothing of gtm: api.py HOST:PORT REDIS-URL."""

import json
import subprocess
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


def redis(*commands: str) -> list[str]:
    """Run commands on one connection, and return the lines of their replies."""
    client = ["redis-cli", "-u", sys.argv[2]]
    output = subprocess.check_output(client, input="\n".join(commands), text=True, timeout=20)
    return output.splitlines()


class Handler(BaseHTTPRequestHandler):
    """Serves each path as one key."""

    def do_GET(self) -> None:
        if self.path == "/healthz":
            self._respond(200, "")
        elif self.path == "/latest":
            self._respond(302, "", Location=f"http://{self.headers['Host']}/books/1")
        else:
            (title,) = redis(f"GET {json.dumps(self.path)}")
            self._respond(200 if title else 404, title)

    def do_PUT(self) -> None:
        title = self.rfile.read(int(self.headers["Content-Length"])).decode()
        # A write is acknowledged only when the standby has it too.
        replies = redis(f"SET {json.dumps(self.path)} {json.dumps(title)}", "WAIT 1 10000")
        self._respond(201 if replies == ["OK", "1"] else 503, title)

    def _respond(self, status: int, title: str, **headers: str) -> None:
        body = json.dumps({"host": self.headers["Host"], "path": self.path, "title": title}).encode()
        self.send_response(status)
        for name, value in {
            "Content-Type": "application/json",
            "Content-Length": len(body),
            **headers,
        }.items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body)


host, _, port = sys.argv[1].rpartition(":")
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
