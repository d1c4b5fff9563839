# SPDX-License-Identifier: Apache-2.0
"""A gRPC server, and an HTTP server that responds with a description of the request."""

import hashlib
import json
import socketserver
import sys
from concurrent.futures import ThreadPoolExecutor
from threading import Thread

import grpc

from tests.applications import wire
from tests.applications.paths import PORTS


class Echo(socketserver.StreamRequestHandler):
    """The request header `x-respond` describes the response."""

    def handle(self):
        while line := self.rfile.readline():
            method, target, _ = line.decode().split()
            headers = wire.read_headers(self.rfile)
            if protocol := dict(headers).get("upgrade"):
                self._tunnel(protocol)
                return
            self._respond(method, target, headers)

    def _tunnel(self, protocol):
        headers = [("Connection", "upgrade"), ("Upgrade", protocol)]
        self.wfile.write(wire.encode("HTTP/1.1 101 Switching Protocols", headers))
        for line in self.rfile:
            self.wfile.write(line)

    def _respond(self, method, target, headers):
        wanted = json.loads(dict(headers).get("x-respond", "{}"))
        if "interim" in wanted:
            self.wfile.write(wire.encode(f"HTTP/1.1 {wanted['interim']} Interim"))
        body, trailers = wire.read_body(self.rfile, headers)
        digest = hashlib.sha256(body).hexdigest()
        seen = {"method": method, "target": target, "headers": headers, "body": digest, "trailers": trailers}
        status = wanted.get("status", 200)
        head = (
            f"HTTP/1.1 {status} Reason",
            wanted.get("headers", []) + [("X-Many", 1)] * wanted.get("many", 0),
        )
        if method == "HEAD" or status in {204, 304}:
            self.wfile.write(wire.encode(*head))
        else:
            # The padding keeps Content-Length independent of the headers that gateways add.
            self.wfile.write(
                wire.encode(*head, json.dumps(seen).encode().ljust(32768), wanted.get("trailers"))
            )


def _echo_messages(messages, context):
    metadata = [(name, value) for name, value in context.invocation_metadata() if name.startswith("app-")]
    context.send_initial_metadata(metadata)
    context.set_trailing_metadata(metadata)
    for message in messages:
        if message == b"fail":
            context.abort(grpc.StatusCode.NOT_FOUND, "no such café")
        yield message


def main(address):
    methods = {"Echo": grpc.stream_stream_rpc_method_handler(_echo_messages)}
    server = grpc.server(ThreadPoolExecutor(), [grpc.method_handlers_generic_handler("test", methods)])
    server.add_insecure_port(f"{address}:{PORTS['grpc']}")
    server.start()
    socketserver.ThreadingTCPServer.request_queue_size = 128
    for service in ("echo", "guarded"):
        Thread(target=socketserver.ThreadingTCPServer((address, PORTS[service]), Echo).serve_forever).start()
    server.wait_for_termination()


if __name__ == "__main__":
    main(sys.argv[1])
