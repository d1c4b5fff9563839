# SPDX-License-Identifier: Apache-2.0
"""A tier of the shop: tier.py front|api SITE. `POST /ID` stores an order, and returns each tier's site."""

import subprocess
import sys
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen


def call_api(order):
    request = Request(f"http://edge-egress.gtm/{order}", b"", {"Host": "api.shop.global"})
    with urlopen(request, timeout=15) as response:
        return response.read().decode()


def store(order):
    server = "host=gtm-db user=app dbname=app sslmode=disable"
    subprocess.run(
        ["psql", "-Xqw", "-d", server, "-c", f"insert into orders values ({order})"], check=True, timeout=10
    )
    return "stored"


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        tier, site = sys.argv[1:]
        handle = call_api if tier == "front" else store
        try:
            status, body = 200, f"{tier}={site} {handle(int(self.path[1:]))}".encode()
        except (OSError, HTTPException, subprocess.SubprocessError) as error:
            status, body = 500, str(error).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    ThreadingHTTPServer(("", 8080), Handler).serve_forever()
