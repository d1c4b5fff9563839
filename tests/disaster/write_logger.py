# SPDX-License-Identifier: Apache-2.0
"""A database that accepts every write, logs it, and responds with its site's name.

    python write_logger.py SITE ADDRESS PORT DIRECTORY

It rejects writes only while the file DIRECTORY/fenced-SITE exists.
"""

import socketserver
import sys
import time
from contextlib import suppress
from pathlib import Path


def main(site, address, port, directory):
    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            with suppress(ConnectionError):
                for _ in self.rfile:
                    accepted_at = time.monotonic()
                    if Path(directory, f"fenced-{site}").exists():
                        return
                    with Path(directory, "writes.log").open("a") as log:
                        log.write(f"{accepted_at} {site}\n")
                    self.wfile.write(f"{site}\n".encode())

    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer((address, int(port)), Handler).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
