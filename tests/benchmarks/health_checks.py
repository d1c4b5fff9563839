# SPDX-License-Identifier: Apache-2.0
"""CPU and memory of `gtm up` with 5,000 verified HTTPS health checks every 10 s.

    python -m tests.benchmarks.health_checks [--targets 5000] [--seconds 120] [--tls13-only]

The targets are loopback addresses of one server. It has an RSA-2048 certificate. Every check opens a new
connection. The server has two processes and a higher priority than gtm, because a server that is short of CPU
fails its checks. The measurement starts after two rounds. The control is the CPU time
of a blocking request with the system's TLS settings.
Budgets: no failed or late check, one core and 300 MiB.
"""

import argparse
import asyncio
import json
import multiprocessing
import os
import re
import resource
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

import uvloop

from tests.benchmarks.dns_servers import cpu_seconds
from tests.support.checked_servers import OK, Ca, server_context
from tests.support.ports import free_port
from tests.upgrade.release import CURRENT

HOST = "www.shop.test"
INTERVAL_S = 10
TARGETS_PER_SERVICE = 10


class Responder(asyncio.Protocol):
    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.transport.write(OK)
        self.transport.close()


def serve(listener, context, options):
    if options.tls13_only:
        context.minimum_version = ssl.TLSVersion.TLSv1_3

    async def run():
        server = await asyncio.get_running_loop().create_server(
            Responder, sock=listener, ssl=context, backlog=4096
        )
        await server.serve_forever()

    uvloop.run(run())


def control_ms(port, ca, count=100):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=ca)
    start = time.process_time()
    for _ in range(count):
        with context.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname=HOST) as tls:
            tls.sendall(b"GET / HTTP/1.1\r\n\r\n")
            tls.recv(4096)
    return (time.process_time() - start) / count * 1000


def manifests(check, targets):
    zone = {"origin": "shop.test", "soa": {"mname": "ns.test", "rname": "admin.test"}, "ns": ["ns.test"]}
    resources = [("DnsZone", {"name": "shop"}, zone)]
    for number in range(targets // TARGETS_PER_SERVICE):
        network = f"127.{1 + number // 250}.{number % 250}"
        spec = {
            "hosts": [f"s{number}.shop.test"],
            "routing": {"strategy": "failover", "order": ["a", "b"]},
            "targets": [
                {"cluster": "ab"[n % 2], "address": f"{network}.{n + 1}"} for n in range(TARGETS_PER_SERVICE)
            ],
            "healthCheck": check,
        }
        resources.append(("GlobalService", {"namespace": "shop", "name": f"s{number}"}, spec))
    return "\n---\n".join(
        json.dumps({"apiVersion": "gtm.internal/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec})
        for kind, metadata, spec in resources
    )


def read_metrics(port):
    """Return the process's CPU seconds, its checks and its passed checks."""
    try:
        with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=60) as response:
            text = response.read().decode()
    except OSError:
        return 0, 0, 0
    checks = "gtm_witness_checks_total"
    return [
        sum(float(line.split()[-1]) for line in text.splitlines() if line.startswith(name))
        for name in ("process_cpu_seconds_total", checks, checks + '{result="passed"')
    ]


def server_cpu_seconds():
    return sum(cpu_seconds(process.pid) for process in multiprocessing.active_children())


def measure(directory, check, options, release, warm_up_rounds=2):
    port = free_port()
    (directory / "gtm.yaml").write_text(manifests(check, options.targets))
    (directory / "settings.yaml").write_text(f"health: {{listen: '127.0.0.1:{port}'}}")
    command = ["nice", sys.executable, "-m", "gtm.cli.app", "up", "-f", directory / "gtm.yaml"]
    command += ["--config", directory / "settings.yaml", "--state-dir", directory / "state"]
    command += ["--listen", f"127.0.0.1:{free_port()}", "--api-listen", f"127.0.0.1:{free_port()}"]
    environment = os.environ | release.environment
    with (
        (directory / "log").open("w") as log,
        subprocess.Popen(command, stdout=log, stderr=log, env=environment) as gtm,
    ):
        try:
            for _ in range(300):
                assert gtm.poll() is None, (directory / "log").read_text()
                if read_metrics(port)[1] > warm_up_rounds * options.targets:
                    break
                time.sleep(1)
            before, server_before_s = read_metrics(port), server_cpu_seconds()
            time.sleep(options.seconds)
            after, server_s = read_metrics(port), server_cpu_seconds() - server_before_s
            peak_kib = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{gtm.pid}/status").read_text())[1]
        finally:
            gtm.terminate()
    cpu_s, checks = after[0] - before[0], after[1] - before[1]
    return {
        "checks_per_s": round(checks / options.seconds),
        "not_passed": int(after[1] - after[2]),
        "cores": round(cpu_s / options.seconds, 3),
        "server_cores": round(server_s / options.seconds, 3),
        "ms_per_check": round(cpu_s / checks * 1000, 3),
        "peak_mib": int(peak_kib) // 1024,
    }


@contextmanager
def target_server(options):
    """Run the server. Yields a temporary directory, and a health check that the server passes."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with tempfile.TemporaryDirectory() as directory, socket.socket() as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
        listener.bind(("0.0.0.0", 0))
        listener.listen(4096)
        port = listener.getsockname()[1]
        ca = Ca(Path(directory), use_rsa=True)
        # The processes share one context, so each can resume the other's sessions.
        arguments = (listener, server_context(ca.issue(HOST)), options)
        servers = [
            multiprocessing.get_context("fork").Process(target=serve, args=arguments) for _ in range(2)
        ]
        for server in servers:
            server.start()
        try:
            spec = {"protocol": "HTTPS", "port": port, "tls": {"ca": ca.pem}, "expect": {"body": "ok"}}
            yield Path(directory), {**spec, "host": HOST, "interval": f"{INTERVAL_S}s"}
        finally:
            for server in servers:
                server.kill()
                server.join()


def ratios(targets=5000, seconds=75):
    """Include the first round's full handshakes, because few sessions expire in so short a run."""
    options = argparse.Namespace(targets=targets, seconds=seconds, tls13_only=False)
    with target_server(options) as (directory, check):
        result = measure(directory, check, options, CURRENT, warm_up_rounds=0)
    print(json.dumps(result), flush=True)
    assert result["not_passed"] <= result["checks_per_s"] * seconds / 100, "over 1 % of the checks failed"
    # A process that is short of CPU checks late, so its own CPU use would never exceed one core.
    return {"https_checks_cores": result["ms_per_check"] / 1000 * targets / INTERVAL_S}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--targets", type=int, default=5000)
    parser.add_argument("--seconds", type=float, default=120)
    parser.add_argument("--tls13-only", action="store_true")
    options = parser.parse_args()
    with target_server(options) as (directory, check):
        result = {"control_ms": round(control_ms(check["port"], check["tls"]["ca"]), 2)}
        result |= measure(directory, check, options, CURRENT)
    print(json.dumps(result))
    late = result["checks_per_s"] < 0.95 * options.targets / INTERVAL_S
    is_too_costly = late or result["cores"] >= 1
    return int(is_too_costly or result["not_passed"] > 0 or result["peak_mib"] >= 300)


if __name__ == "__main__":
    sys.exit(main())
