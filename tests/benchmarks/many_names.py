# SPDX-License-Identifier: Apache-2.0
"""Failover of hundreds and thousands of names at three nginx sites: `gtm up` beside gdnsd.

    python -m tests.benchmarks.many_names [--names 300] [--protocol HTTP] [--fault refuse] [--only peers]

Each name has its own check at each site, every 5 s with `fall: 3`. Both servers run at the same time and lose
the same site, and each run starts them again. gdnsd always checks over HTTP. The sites' access logs count the
checks. The last run times an edit and a drain on two peers. Everything runs in a new network namespace,
in which nftables resets or drops the lost site's TCP packets.
"""

import argparse
import errno
import itertools
import json
import os
import resource
import secrets
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import dns.message
import yaml

from tests.benchmarks.dns_servers import cpu_seconds
from tests.benchmarks.failover_servers import ZONE, ZONE_HEAD, running
from tests.support.checked_servers import Ca

SITES = {"fra": "198.18.1.1", "nyc": "198.18.2.1", "sin": "198.18.3.1"}
NODES = ("198.18.0.1", "198.18.0.2")
GDNSD = "198.18.0.3"
PORTS = {"HTTP": 80, "HTTPS": 443, "gdnsd": 8080}
FAULTS = {"refuse": "reject with tcp reset", "drop": "drop", "503": None}
INTERVAL_S = 5
WARM_UP_S = 3 * INTERVAL_S
DEADLINE_S = 120
_GTM = Path(sys.executable).with_name("gtm")
_NGINX = """\
daemon off; master_process off; user root; pid nginx.pid; error_log stderr;
events { worker_connections 16384; }
http {
  log_format port '$server_port';
  access_log access.log port buffer=64k flush=50ms;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  server {
    listen %(address)s:80 backlog=4096; listen %(address)s:8080 backlog=4096;
    listen %(address)s:443 ssl backlog=4096;
    ssl_certificate %(certificate)s; ssl_certificate_key %(certificate)s; ssl_protocols TLSv1.2 TLSv1.3;
    location = /healthz { if (-f %(root)s/failing) { return 503; } return 200 ok; }
  }
}
"""


def hosts(count):
    return [f"app{number}.{ZONE}" for number in range(count)]


def start_sites(stack, directory):
    """Start one nginx for each site, and return the CA's certificate."""
    ca = Ca(directory)
    certificate = ca.issue(f"*.{ZONE}")
    for site, address in SITES.items():
        root = directory / site
        root.mkdir()
        (root / "nginx.conf").write_text(
            _NGINX % {"address": address, "certificate": certificate, "root": root}
        )
        stack.enter_context(running(["nginx", "-e", "stderr", "-p", root, "-c", "nginx.conf"], root))
        deadline = time.monotonic() + DEADLINE_S
        while not (root / "nginx.pid").exists():
            assert time.monotonic() < deadline, (root / "output").read_text()
            time.sleep(0.02)
    return ca.pem


def requests_at_sites(directory, port):
    logs = ((directory / site / "access.log").read_bytes() for site in SITES)
    return sum(log.split().count(b"%d" % port) for log in logs)


def manifest(count, protocol, first_order=tuple(SITES)):
    """Return the file as YAML in block style. `first_order` is the order of sites for the first name."""
    zone = {
        "origin": ZONE,
        "soa": {"mname": f"ns1.{ZONE}", "rname": f"hostmaster.{ZONE}"},
        "ns": [f"ns1.{ZONE}"],
        "records": [{"name": "ns1", "type": "A", "values": [NODES[0]]}],
    }
    resources = [{"kind": "DnsZone", "metadata": {"name": "bench"}, "spec": zone}]
    tls = {"tls": {"caFile": "ca.pem"}} if protocol == "HTTPS" else {}
    for number, host in enumerate(hosts(count)):
        spec = {
            "hosts": [host],
            "routing": {"strategy": "failover", "order": list(SITES if number else first_order)},
            "healthCheck": {"protocol": protocol, "path": "/healthz", **tls},
            "targets": [{"cluster": site, "address": address} for site, address in SITES.items()],
        }
        metadata = {"namespace": "bench", "name": f"app{number}"}
        resources.append({"kind": "GlobalService", "metadata": metadata, "spec": spec})
    documents = ({"apiVersion": "gtm.internal/v1alpha1", **each} for each in resources)
    return yaml.dump_all(documents, Dumper=yaml.CSafeDumper, sort_keys=False)


def start_gtm(directory, address, text, ca_pem, peers_secret=""):
    (directory / "secrets").mkdir(parents=True)
    (directory / "secrets/ca.pem").write_text(ca_pem)
    (directory / "gtm.yaml").write_text(text)
    command = [_GTM, "up", "-f", directory / "gtm.yaml", "--state-dir", directory / "state"]
    command += ["--secrets-dir", directory / "secrets", "--listen", f"{address}:53"]
    command += ["--api-listen", f"127.0.0.1:{5380 + NODES.index(address)}"]
    if peers_secret:
        (directory / "peers.secret").write_text(peers_secret)
        (directory / "peers.secret").chmod(0o600)
        settings = {"peers": {"nodes": NODES, "secret_file": "peers.secret"}}
        (directory / "up.yaml").write_text(json.dumps(settings))
        command += ["--config", directory / "up.yaml"]
    return running(command, directory)


def start_gdnsd(directory, count):
    (directory / "zones").mkdir(parents=True)
    checks = "".join(
        f"s{number} => {{ plugin => http_status, vhost => {host}, url_path => /healthz, "
        f"port => {PORTS['gdnsd']}, interval => {INTERVAL_S}, timeout => 2, down_thresh => 3 }}\n"
        for number, host in enumerate(hosts(count))
    )
    addresses = ", ".join(f"{site} => {address}" for site, address in SITES.items())
    resources = "".join(
        f"r{number} => {{ service_types => s{number}, datacenters => [{', '.join(SITES)}], "
        f"dcmap => {{ {addresses} }} }}\n"
        for number in range(count)
    )
    (directory / "config").write_text(
        f"options => {{ listen => {GDNSD}, udp_threads => 1, tcp_threads => 1,\n"
        f"  run_dir => {directory}/run, state_dir => {directory}/state }}\n"
        f"service_types => {{ {checks} }}\nplugins => {{ metafo => {{ resources => {{ {resources} }} }} }}\n"
    )
    records = "".join(f"app{number} 20 DYNA metafo!r{number}\n" for number in range(count))
    (directory / "zones" / ZONE).write_text(ZONE_HEAD + records)
    return running(["gdnsd", "-c", directory, "start"], directory)


def make_queries(count):
    return [dns.message.make_query(host, "A").to_wire() for host in hosts(count)]


def until_all_answer(server, queries, site):
    """Return the time at which the last query got only this site's address.

    The client waits for one name after the other, so that it takes little CPU time from the servers.
    """
    deadline = time.monotonic() + DEADLINE_S
    records = {name: b"\0\4" + socket.inet_aton(address) for name, address in SITES.items()}
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(0.5)
        client.connect((server, 53))

        def answered_sites(query):
            with suppress(TimeoutError, ConnectionRefusedError):
                client.send(query)
                while (response := client.recv(1232))[12 : len(query)] != query[12:]:
                    pass  # a late response to an earlier query
                return [name for name, record in records.items() if record in response]
            return []

        for query in queries:
            while answered_sites(query) != [site]:
                if time.monotonic() > deadline:
                    raise TimeoutError(f"{server} did not answer with {site} within {DEADLINE_S} s")
                time.sleep(0.02)
    return time.monotonic()


def seconds_until_all_answer(started, servers, queries, site):
    with ThreadPoolExecutor(len(servers)) as pool:
        ends = pool.map(lambda server: until_all_answer(server, queries, site), servers)
        return [round(end - started, 1) for end in ends]


@contextmanager
def primary_lost(directory, fault):
    if fault == "503":
        (directory / "fra/failing").touch()
        yield
        return
    # On loopback, a checker connects from the site's own address, so only the ports let its resets pass.
    ports = ", ".join(map(str, PORTS.values()))
    rule = f"ip daddr {SITES['fra']} tcp dport {{ {ports} }} {FAULTS[fault]}"
    table = f"table ip fault {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}\n"
    subprocess.run(["nft", "-f", "-"], input=table, text=True, check=True)
    try:
        if fault == "refuse":
            with socket.socket() as client:
                client.settimeout(1)
                assert client.connect_ex((SITES["fra"], PORTS["HTTP"])) == errno.ECONNREFUSED
        yield
    finally:
        subprocess.run(["nft", "delete table ip fault"], check=True)


def measure_quiet(directory, servers, count, seconds):
    """Return each server's CPU time, and the share of its due checks that reached the sites."""

    def totals():
        return {
            name: (cpu_seconds(process.pid), requests_at_sites(directory, port), time.monotonic())
            for name, (process, port) in servers.items()
        }

    before = totals()
    time.sleep(seconds)
    result = {}
    for name, after in totals().items():
        cpu_s, requests, took_s = (new - old for new, old in zip(after, before[name], strict=True))
        result[f"{name}_cpu_s"] = round(cpu_s * seconds / took_s, 2)
        result[f"{name}_checks"] = round(requests / (count * len(SITES) * took_s / INTERVAL_S), 3)
    return result


def measure_failover(stack, directory, count, protocol, fault, quiet_s):
    ca_pem, queries, text = start_sites(stack, directory), make_queries(count), manifest(count, protocol)
    gdnsd = stack.enter_context(start_gdnsd(directory / "gdnsd", count))
    started = time.monotonic()
    gtm = stack.enter_context(start_gtm(directory / "gtm", NODES[0], text, ca_pem))
    servers = (NODES[0], GDNSD)
    result = {"names": count, "protocol": protocol, "fault": fault}
    result["gtm_start_s"], _ = seconds_until_all_answer(started, servers, queries, "fra")
    time.sleep(WARM_UP_S)
    if quiet_s:
        processes = {"gtm": (gtm, PORTS[protocol]), "gdnsd": (gdnsd, PORTS["gdnsd"])}
        result |= measure_quiet(directory, processes, count, quiet_s)
    log = directory / "gtm/output"
    plans = log.read_text().count("plan_changed")
    with primary_lost(directory, fault):
        times = seconds_until_all_answer(time.monotonic(), servers, queries, "nyc")
    result["gtm_s"], result["gdnsd_s"] = times
    return result | {"plans": log.read_text().count("plan_changed") - plans}


def measure_peers(stack, directory, count, protocol):
    """Time an edit of one name until both nodes answer it, and a drain of the primary site."""
    ca_pem, queries, text = start_sites(stack, directory), make_queries(count), manifest(count, protocol)
    secret, edited = secrets.token_hex(32), manifest(count, protocol, ("nyc", "sin", "fra"))
    for node in NODES:
        stack.enter_context(start_gtm(directory / node, node, text, ca_pem, secret))
    seconds_until_all_answer(time.monotonic(), NODES, queries, "fra")
    time.sleep(WARM_UP_S)
    for node in NODES:
        (directory / node / "new.yaml").write_text(edited)
        (directory / node / "new.yaml").replace(directory / node / "gtm.yaml")
    edit_s = max(seconds_until_all_answer(time.monotonic(), NODES, queries[:1], "nyc"))
    time.sleep(INTERVAL_S)
    command = [_GTM, "drain", "fra", "--step", "100%", "--reason", "benchmark"]
    environment = os.environ | {"GTM_STATE_DIR": str(directory / NODES[0] / "state")}
    started = time.monotonic()
    drain = subprocess.run(command, env=environment, stdout=sys.stderr, check=False)
    command_s = round(time.monotonic() - started, 1)
    return {
        "names": count,
        "protocol": protocol,
        "edit_s": edit_s,
        "drain_s": max(seconds_until_all_answer(started, NODES, queries, "nyc")),
        "drain_command_s": command_s,
        "drain_exit_code": drain.returncode,
    }


def run_all(options):
    """Print one line of JSON for each run."""

    def run(measure, *arguments):
        with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
            result = measure(stack, Path(directory), *arguments)
        print(json.dumps(result | {"load": round(os.getloadavg()[0], 1)}), flush=True)

    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    steps = ["link set lo up", *(f"address add {each} dev lo" for each in (*SITES.values(), *NODES, GDNSD))]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(steps), text=True, check=True)
    if options.only != "peers":
        for count, protocol, fault in itertools.product(options.names, options.protocol, options.fault):
            quiet_s = options.quiet_seconds if fault == options.fault[0] else 0
            run(measure_failover, count, protocol, fault, quiet_s)
    if options.only != "failover":
        run(measure_peers, max(options.names), options.protocol[0])


def run_in_namespace(arguments):
    """Run the benchmark in a new network namespace. Print and return its results."""
    code = "import sys, tests.benchmarks.many_names as this; this.run_all(this.parse(sys.argv[1:]))"
    command = ["unshare", "--map-root-user", "--net", sys.executable, "-c", code, *arguments]
    results = []
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as child:
        for line in child.stdout:
            print(line, end="", flush=True)
            results.append(json.loads(line))
    if child.returncode:
        raise RuntimeError(f"the benchmark exited with {child.returncode}")
    return results


def ratios():
    *failovers, peers = run_in_namespace([])
    found = {"names_edit_s": peers["edit_s"], "names_drain_exit": peers["drain_exit_code"]}
    for run in failovers:
        prefix = f"names_{run['names']}_{run['protocol'].lower()}"
        found[f"{prefix}_{run['fault']}"] = run["gtm_s"] / run["gdnsd_s"]
        if "gtm_cpu_s" in run:
            found[f"{prefix}_cpu"] = run["gtm_cpu_s"] / run["gdnsd_cpu_s"]
            found[f"{prefix}_checks"] = run["gtm_checks"]
    return found


def parse(arguments):
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--names", type=int, nargs="+", default=[300, 3000])
    parser.add_argument("--protocol", choices=("HTTP", "HTTPS"), nargs="+", default=["HTTP", "HTTPS"])
    parser.add_argument("--fault", choices=FAULTS, nargs="+", default=list(FAULTS))
    parser.add_argument("--quiet-seconds", type=float, default=20, help="how long to measure CPU time")
    parser.add_argument("--only", choices=("failover", "peers"))
    return parser.parse_args(arguments)


if __name__ == "__main__":
    parse(sys.argv[1:])
    run_in_namespace(sys.argv[1:])
