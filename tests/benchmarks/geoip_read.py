# SPDX-License-Identifier: Apache-2.0
"""What a full-size city database costs `gtm up`, beside gdnsd.

    python -m tests.benchmarks.geoip_read [--file MMDB]

Both read the same file in the nested layout, unless `--file` gives gtm another. gdnsd reads it at every
start. gtm's first read is the CPU time of its reader process. Its restart is the CPU time that the server and
its workers need until they answer, less that of a restart without a GeoIP file. Memory is the sum of every
process's peak. A client queries throughout, and a site fails without a file, at rest and during an update.
"""

import argparse
import asyncio
import json
import os
import re
import resource
import shutil
import subprocess
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path

import yaml

from tests.benchmarks.geoip_files import nested_city_file
from tests.benchmarks.idle import cpu_seconds, with_children
from tests.support.checked_servers import OK, Site
from tests.support.geoip_reader import answer_for, readers_of, until_answer_for
from tests.support.ports import free_port
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until, until_answered

RUNS = 3
WWW, EU, US = "www.shop.test", "127.0.43.1", "127.0.44.1"
GERMAN_CLIENT = "141.2.0.0"
ALLOW = ("--allow-network", "127.0.0.0/8")
CHART_VALUES = Path(__file__).parents[2] / "deploy/helm/gtm-manager/values.yaml"
RESOURCES = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  hosts: [www.shop.test]
  routing: {ramp: {step: 100%%}}
  targets: [{cluster: eu-central-1, address: 127.0.43.1}, {cluster: us-east-1, address: 127.0.44.1}]
  healthCheck: {protocol: HTTP, port: %d, interval: 1s, timeout: 1s, fall: 1, rise: 1}
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: nearby}  # These sites split the European areas.
spec:
  hosts: [nearby.shop.test]
  targets:
    - {cluster: eu-west-1, address: 127.0.43.2, check: false}
    - {cluster: eu-west-2, address: 127.0.43.3, check: false}
    - {cluster: eu-west-3, address: 127.0.43.4, check: false}
---
apiVersion: gtm.internal/v1alpha1
kind: ClientMap
metadata: {name: default}
spec: %s
"""
WITHOUT_FILE = (
    "{localities: [{name: western-europe, locality: {region: eu-central-1}, cidrs: [141.2.0.0/16]}]}"
)


def gdnsd_cpu_s(directory: Path) -> float:
    (directory / "config").write_text(
        f"plugins => {{ geoip => {{ maps => {{ m => {{ geoip2_db => {nested_city_file()},\n"
        "datacenters => [ eu, us ], auto_dc_coords => { eu => [ 50.1, 8.7 ], us => [ 38.9, -77.4 ] }\n"
        "} } } }\n"
    )
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    command = ["gdnsd_geoip_test", "-c", directory, "m", GERMAN_CLIENT]
    subprocess.run(command, check=True, capture_output=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def reaped_children_cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def peak_mib(pid: int) -> float:
    """Return 0 for a process that has ended."""
    try:
        match = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    except OSError:
        return 0.0
    return int(match[1]) / 1024 if match else 0.0


async def watch_read(up: Standalone) -> dict[str, float]:
    """Query until a read has ended. A lost query raises an error, and so does an answer without addresses."""
    figures = {"queries": 0, "slowest_query_ms": 0.0, "reader_mib": 0.0}

    async def has_ended():
        began_s = time.perf_counter()
        await answer_for(up.port, WWW, GERMAN_CLIENT)
        figures["queries"] += 1
        figures["slowest_query_ms"] = max(figures["slowest_query_ms"], (time.perf_counter() - began_s) * 1000)
        figures["reader_mib"] = max([figures["reader_mib"], *map(peak_mib, readers_of(up.process.pid))])
        return up.log.read_text().count("client_map_file_read") > reads

    reads = up.log.read_text().count("client_map_file_read")
    await until_answered(has_ended, 900)
    return figures


async def failover_ms(up: Standalone, site: Site) -> float:
    """Return the time from the failed check to the new answer."""
    failed_at_s = []

    async def fail(_reader, writer):
        failed_at_s.append(time.perf_counter())
        writer.write(b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n")

    await until_answer_for(up.port, WWW, GERMAN_CLIENT, EU)
    site.response = fail
    await until(lambda: bool(failed_at_s))
    await until_answer_for(up.port, WWW, GERMAN_CLIENT, US)
    site.response = OK
    return (time.perf_counter() - failed_at_s[0]) * 1000


async def restart_cpu_s(up: Standalone) -> float:
    async with up.running(*ALLOW):
        await until_answer_for(up.port, WWW, GERMAN_CLIENT, EU)
        assert not readers_of(up.process.pid)
        return sum(map(cpu_seconds, with_children(up.process.pid)))


async def measure(directory: Path, source: Path) -> dict[str, float]:
    path, port, site = directory / "city.mmdb", free_port(), Site()
    shutil.copy(source, path)
    up, control = Standalone(directory), Standalone(directory, "control")
    up.file.write_text(zone() + RESOURCES % (port, f"{{maxmind: {path}}}"))
    control.file.write_text(zone() + RESOURCES % (port, WITHOUT_FILE))
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(site.running(EU, port))
        await stack.enter_async_context(Site().running(US, port))
        async with control.running(*ALLOW):
            figures = {"failover_without_file_ms": await failover_ms(control, site)}
        async with up.running(*ALLOW):
            figures |= await watch_read(up)
            figures["first_read_cpu_s"] = reaped_children_cpu_s(up.process.pid)
            figures["failover_at_rest_ms"] = await failover_ms(up, site)
            await until_answer_for(up.port, WWW, GERMAN_CLIENT, EU)
            shutil.copy(source, directory / "new.mmdb").replace(path)
            await until(lambda: bool(readers_of(up.process.pid)))
            figures["failover_during_update_ms"] = await failover_ms(up, site)
            assert readers_of(up.process.pid), "the read ended before the failover"
            figures["slowest_query_during_update_ms"] = (await watch_read(up))["slowest_query_ms"]
            await until_answer_for(up.port, WWW, GERMAN_CLIENT, EU)
            figures["server_mib"] = sum(map(peak_mib, with_children(up.process.pid)))
        runs = [(await restart_cpu_s(up), await restart_cpu_s(control)) for _ in range(RUNS)]
    with_file_s, without_file_s = map(min, zip(*runs, strict=True))
    figures["restart_total_cpu_s"], figures["restart_cpu_s"] = with_file_s, with_file_s - without_file_s
    return figures


def ratios(file: Path | None = None) -> dict[str, float]:
    with tempfile.TemporaryDirectory() as name:
        gdnsd_s = min(gdnsd_cpu_s(Path(name)) for _ in range(RUNS))
        figures = {"gdnsd_cpu_s": gdnsd_s, **asyncio.run(measure(Path(name), file or nested_city_file()))}
    print(json.dumps({key: round(value, 2) for key, value in figures.items()}, indent=2))
    limit = yaml.safe_load(CHART_VALUES.read_text())["dns"]["resources"]["limits"]["memory"]
    limit_mib = float(limit[:-2]) * {"Mi": 1, "Gi": 1024}[limit[-2:]]
    return {
        "geoip_first_read": figures["first_read_cpu_s"] / gdnsd_s,
        "geoip_restart": figures["restart_cpu_s"] / gdnsd_s,
        "geoip_memory": (figures["reader_mib"] + figures["server_mib"]) / limit_mib,
    }


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--file", type=Path, help="the file that gtm reads; it must locate IPv4 addresses")
    print(json.dumps(ratios(parser.parse_args().file), indent=2))
