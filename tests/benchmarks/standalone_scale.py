# SPDX-License-Identifier: Apache-2.0
"""CPU, memory and DNS throughput of one `gtm up` that checks 5,000 HTTPS targets every 10 s.

    python -m tests.benchmarks.standalone_scale [--services 1000] [--seconds 40] [--rounds 8]

Each service has five targets, which are loopback addresses of the server in `health_checks`. The control is a
second `gtm up` with the same services and no checks. dnsperf alternates between the two. Each is paused while
the other is measured, so that the checks do not slow the control.
Budgets: no failed or skipped check, half a core, 300 MiB, and 90 % of the control's queries per CPU second.
"""

import argparse
import json
import multiprocessing
import os
import re
import resource
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from contextlib import ExitStack, suppress
from pathlib import Path

import uvloop
from prometheus_client.parser import text_string_to_metric_families

from tests.benchmarks import dns_servers
from tests.benchmarks.dns_speed import cpu_seconds, run_dnsperf
from tests.benchmarks.failover_peers import until_answer
from tests.benchmarks.failover_servers import ZONE, gtm_up
from tests.benchmarks.health_checks import HOST, INTERVAL_S, control_ms, serve
from tests.support.checked_servers import Ca, server_context
from tests.support.ports import free_port

CLUSTERS = ("fra", "fra", "nyc", "nyc", "sin")


class Instance:
    """A running `gtm up`. Without `check`, it checks no target."""

    def __init__(self, stack, directory, services, check):
        directory.mkdir()
        self.dns_port, self.metrics_port = free_port(), free_port()
        config = directory / "settings.yaml"
        config.write_text(f"health: {{listen: '127.0.0.1:{self.metrics_port}'}}\n")
        specs = service_specs(services, check)
        started = time.monotonic()
        self.process = stack.enter_context(gtm_up(directory, self.dns_port, specs, "--config", config))
        self.pid = self.process.pid
        uvloop.run(until_answer(self.dns_port, "n0", specs["n0"]["targets"][0]["address"], 0.02))
        self.start = {
            "start_s": round(time.monotonic() - started, 1),
            "start_cpu_s": dns_servers.cpu_seconds(self.pid),
        }
        children = Path(f"/proc/{self.pid}/task").glob("*/children")
        (self.worker,) = (int(pid) for file in children for pid in file.read_text().split())

    def checks(self):
        with urllib.request.urlopen(f"http://127.0.0.1:{self.metrics_port}/metrics", timeout=30) as response:
            families = text_string_to_metric_families(response.read().decode())
        samples = (sample for family in families for sample in family.samples)
        return {one.labels["result"]: one.value for one in samples if one.name == "gtm_witness_checks_total"}

    def observe(self, seconds):
        """Let the process run undisturbed, and return its rate of checks and its CPU use."""
        checks, cpu_s, started = sum(self.checks().values()), cpu_seconds(self.pid), time.monotonic()
        with suppress(subprocess.TimeoutExpired):
            raise RuntimeError(f"gtm up exited with status {self.process.wait(seconds)}")
        cpu_s, checks = cpu_seconds(self.pid) - cpu_s, sum(self.checks().values()) - checks
        seconds = time.monotonic() - started
        return {"checks_per_s": round(checks / seconds), "cores": round(cpu_s / seconds, 3)}

    def queries_per_cpu_s(self, queries):
        before = cpu_seconds(self.worker)
        completed, _, _ = run_dnsperf(self.dns_port, queries, 1.5)
        return completed / (cpu_seconds(self.worker) - before)


def service_specs(count, check):
    unused = (f"127.1.{index // 250}.{1 + index % 250}" for index in range(count * len(CLUSTERS)))
    return {
        f"n{number}": {
            "routing": {"strategy": "failover", "order": list(dict.fromkeys(CLUSTERS))},
            "targets": [
                {"cluster": name, "address": next(unused), "check": bool(check)} for name in CLUSTERS
            ],
            **({"healthCheck": check} if check else {}),
        }
        for number in range(count)
    }


def peak_mib(pid):
    return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) // 1024


def measure_dns(checking, control, queries, rounds):
    rates = {checking: [], control: []}
    for _ in range(rounds):
        for measured, paused in ((checking, control), (control, checking)):
            os.kill(paused.pid, signal.SIGSTOP)
            try:
                rates[measured].append(measured.queries_per_cpu_s(queries))
            finally:
                os.kill(paused.pid, signal.SIGCONT)
            paused.observe(1)  # it catches up
    ratios = [ours / idle for ours, idle in zip(*rates.values(), strict=True)]
    return {
        "queries_per_cpu_s": round(statistics.median(rates[checking])),
        "control_queries_per_cpu_s": round(statistics.median(rates[control])),
        "dns_ratio": round(statistics.median(ratios), 3),
        "dns_ratio_range": [round(min(ratios), 2), round(max(ratios), 2)],
    }


def start_targets(stack, directory, options):
    """Start the HTTPS server, and return its health check."""
    listener = stack.enter_context(socket.socket())
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
    listener.bind(("0.0.0.0", 0))
    listener.listen(4096)
    ca = Ca(directory, use_rsa=True)
    server = multiprocessing.get_context("fork").Process(
        target=serve, args=(listener, server_context(ca.issue(HOST)), options)
    )
    server.start()
    stack.callback(server.kill)
    check = {"protocol": "HTTPS", "port": listener.getsockname()[1], "host": HOST, "tls": {"ca": ca.pem}}
    return check | {"expect": {"body": "ok"}, "interval": f"{INTERVAL_S}s"}


def measure(stack, directory, options):
    check = start_targets(stack, directory, options)
    result = {"control_ms": round(control_ms(check["port"], check["tls"]["ca"]), 2)}
    checking = Instance(stack, directory / "checking", options.services, check)
    checking.observe(2 * INTERVAL_S)  # the first checks make full handshakes
    result |= checking.start | checking.observe(options.seconds)
    # Counted before the process is paused, because a pause can make a check time out.
    outcomes = checking.checks()
    result |= {"passed": outcomes.pop("passed"), "not_passed": sum(outcomes.values())}
    if not shutil.which("dnsperf"):
        print("dnsperf is not installed: DNS throughput skipped (Debian: apt install dnsperf)")
    elif options.rounds:
        control = Instance(stack, directory / "control", options.services, None)
        queries = directory / "queries"
        queries.write_text("".join(f"n{number}.{ZONE} A\n" for number in range(options.services)))
        result |= measure_dns(checking, control, queries, options.rounds)
        result["control_peak_mib"] = peak_mib(control.pid)
    return result | {"peak_mib": peak_mib(checking.pid), "worker_peak_mib": peak_mib(checking.worker)}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--services", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=40)
    parser.add_argument("--rounds", type=int, default=8)
    parser.add_argument("--tls13-only", action="store_true")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        result = measure(stack, Path(directory), options)
    print(json.dumps(result | {"load": os.getloadavg()[0]}))
    over_budget = result["cores"] >= 0.5 or result["peak_mib"] >= 300 or result.get("dns_ratio", 1) < 0.9
    behind = result["checks_per_s"] < 0.98 * options.services * len(CLUSTERS) / INTERVAL_S
    return int(result["not_passed"] > 0 or behind or over_budget)


if __name__ == "__main__":
    sys.exit(main())
