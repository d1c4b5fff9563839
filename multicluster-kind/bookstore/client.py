# SPDX-License-Identifier: Apache-2.0
"""Prints the front end's responses to a fixed conversation: client.py HOST:PORT. It never retries."""

import sys
from http.client import HTTPConnection

CONVERSATION = (
    ("GET", "/", None, 200),
    ("GET", "/api/books/1", None, 200),
    ("PUT", "/api/books/2", "Emma", 201),
    ("GET", "/api/books/2", None, 200),
    ("GET", "/api/books/no%20such?page=2", None, 404),
    ("GET", "/api/latest", None, 302),
)

connection = HTTPConnection(sys.argv[1], timeout=30)
for method, path, body, status in CONVERSATION:
    connection.request(method, path, body)
    response = connection.getresponse()
    headers = [response.getheader(name) for name in ("Server", "Content-Type", "Location")]
    line = f"{method} {path}: {response.status} {headers} {response.read()!r}"
    if response.status != status:
        sys.exit(f"expected {status}, but got {line}")
    sys.stdout.write(f"{line}\n")
