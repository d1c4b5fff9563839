# SPDX-License-Identifier: Apache-2.0
"""Calls the demo service through the local gateways, and prints the response counts by cluster as JSON.

It runs in a pod: python - SECONDS [STOP-FILE] < caller.py. It never retries a request.
"""

import json
import socket
import sys
import time
from collections import Counter
from http.client import HTTPException
from pathlib import Path
from urllib.request import Request, urlopen


def egress_address() -> str:
    """Resolve the gateways' Service once, so that the counts do not measure the cluster's own DNS."""
    for _ in range(30):
        try:
            address = str(socket.getaddrinfo("edge-egress.gtm", 80)[0][4][0])
        except socket.gaierror:
            time.sleep(1)
        else:
            return f"[{address}]" if ":" in address else address
    sys.exit("the name edge-egress.gtm does not resolve")


gateway = egress_address()
deadline = time.monotonic() + float(sys.argv[1])
stop_file = Path(sys.argv[2]) if len(sys.argv) > 2 else None
if stop_file:
    sys.stderr.write("started\n")
counts: Counter[str] = Counter(failed=0)
while time.monotonic() < deadline and not (stop_file and stop_file.exists()):
    try:
        with urlopen(
            Request(f"http://{gateway}/", headers={"Host": "web.shop.global"}), timeout=10
        ) as response:
            counts[json.load(response)["cluster"]] += 1
    except (OSError, HTTPException) as error:
        counts["failed"] += 1
        sys.stderr.write(f"{time.strftime('%H:%M:%S')} failed: {error}\n")
    time.sleep(0.05)
sys.stdout.write(json.dumps(counts) + "\n")
