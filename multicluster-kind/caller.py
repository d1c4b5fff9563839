# SPDX-License-Identifier: Apache-2.0
"""Calls the demo service, and prints the response counts by cluster as JSON.

It runs in a pod: python - SECONDS [STOP-FILE] < caller.py. It never retries a request.
SERVICE_HOST is the ordinary Service name to call. Without it, requests go to the local gateways.
"""

import json
import os
import socket
import sys
import time
from collections import Counter
from http.client import HTTPException
from pathlib import Path
from urllib.request import Request, urlopen


def resolve(name: str) -> str:
    """Resolve a Service once, so that the counts do not measure the cluster's own DNS."""
    for _ in range(30):
        try:
            address = str(socket.getaddrinfo(name, 80)[0][4][0])
        except socket.gaierror:
            time.sleep(1)
        else:
            return f"[{address}]" if ":" in address else address
    sys.exit(f"the name {name} does not resolve")


service_host = os.environ.get("SERVICE_HOST")
cluster_ip = resolve(service_host or "edge-egress.gtm")
headers = {"Host": service_host or "web.shop.global"}
deadline = time.monotonic() + float(sys.argv[1])
stop_file = Path(sys.argv[2]) if len(sys.argv) > 2 else None
if stop_file:
    sys.stderr.write("started\n")
counts: Counter[str] = Counter(failed=0)
while time.monotonic() < deadline and not (stop_file and stop_file.exists()):
    try:
        with urlopen(Request(f"http://{cluster_ip}/", headers=headers), timeout=10) as response:
            counts[json.load(response)["cluster"]] += 1
    except (OSError, HTTPException) as error:
        counts["failed"] += 1
        sys.stderr.write(f"{time.strftime('%H:%M:%S')} failed: {error}\n")
    time.sleep(0.05)
sys.stdout.write(json.dumps(counts) + "\n")
