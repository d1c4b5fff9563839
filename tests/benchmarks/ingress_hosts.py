# SPDX-License-Identifier: Apache-2.0
"""Health checks and failover time for 300 hosts behind the ingresses of three clusters.

    python -m tests.benchmarks.ingress_hosts [--hosts 300] [--seconds 20] [--only separate]

Each host has its own namespace, and in each cluster an exported Ingress and one pod. The hosts share one load
balancer in each cluster, or have their own. The control is a fleet with one host. All timings are gtm's
defaults. The first cluster is then lost: its agent is killed, and its load balancers respond 503. The time
ends when the last host is answered with the second cluster. It includes the rest of the agent's lease, so it
varies by up to one heartbeat interval (5 s). Needs root and `make kubernetes-tools`.
Target: at most 1.5 times the time for one host.

The agents start after the deployment. `--only separate` runs one row and its control.
"""

import argparse
import asyncio
import json
import resource
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

import uvloop

from tests.support.own_ingress_app import EU_FIRST, App
from tests.support.own_ingress_fleet import CLUSTERS, running_fleet, zone
from tests.support.waiting import until_answered

ORIGIN = "hosts.test"
TARGET = 1.5
DEADLINE_S = 300
QUERIES_PER_BATCH = 50
ROWS = ("shared", "separate")


async def deploy(fleet, hosts, is_shared):
    """Return the load balancers of each host, in the order of the clusters."""
    await fleet.apply(zone(ORIGIN, servicePerHost=True, defaultRouting=EU_FIRST))
    places = [await fleet.load_balancer(name) for name in CLUSTERS] if is_shared else CLUSTERS
    slots = asyncio.Semaphore(20)

    async def deploy_one():
        async with slots:
            app = await App(fleet, zone=ORIGIN).create()
            sites = [await app.site(place, pods=1) for place in places]
            for site in sites:
                await site.ingress("web", {app.host: "web"})
            return app.host, [site.balancer for site in sites]

    return dict(await asyncio.gather(*(deploy_one() for _ in range(hosts))))


async def until_all_answered(fleet, balancer_by_host):
    """Query one host until it is right, so that the queries take little CPU from gtm. Then query a batch.

    The load balancers keep this loop busy, so single queries would add their own time to the failover.
    """
    remaining = list(balancer_by_host)

    async def is_answered(host):
        return (await fleet.answers(host)).keys() == {balancer_by_host[host]}

    async def are_answered():
        while remaining and await is_answered(remaining[0]):
            batch = remaining[:QUERIES_PER_BATCH]
            results = zip(batch, await asyncio.gather(*map(is_answered, batch)), strict=True)
            remaining[:QUERIES_PER_BATCH] = [host for host, is_right in results if not is_right]
        return not remaining

    await until_answered(are_answered, DEADLINE_S, pause_s=0.05)


async def check_rates(balancers, seconds):
    def totals():
        return Counter(
            requests_per_s=sum(len(balancer.requests) for balancer in balancers),
            connections_per_s=sum(balancer.connections for balancer in balancers),
        )

    before, start = totals(), time.monotonic()
    await asyncio.sleep(seconds)
    elapsed_s = time.monotonic() - start
    return {name: round((count - before[name]) / elapsed_s, 1) for name, count in totals().items()}


async def measure(hosts, is_shared, seconds):
    with tempfile.TemporaryDirectory() as directory:
        async with running_fleet(Path(directory), witness={}, with_agents=False) as fleet:
            by_host = await deploy(fleet, hosts, is_shared)
            # Earlier, their checks and the plan for each new host would take the CPU from the deployment.
            await fleet.start_agents()
            first, second = ({host: row[index] for host, row in by_host.items()} for index in (0, 1))
            balancers = {balancer for row in by_host.values() for balancer in row}

            async def are_checked():
                return all(len(balancer.requests) >= 9 for balancer in balancers)

            await until_answered(are_checked, DEADLINE_S, pause_s=0.5)
            rates = await check_rates(balancers, seconds)
            await until_all_answered(fleet, first)

            start = time.monotonic()
            for balancer in first.values():
                balancer.status = 503
            await fleet.stop(CLUSTERS[0], kill=True)
            await until_all_answered(fleet, second)
            failover_s = round(time.monotonic() - start, 2)
            for host, balancer in second.items():
                assert (await fleet.answers(host, 5)).keys() == {balancer}, f"{host} did not stay"
    result = {"hosts": hosts, "load_balancers": len(balancers), **rates, "failover_s": failover_s}
    print(json.dumps(result), flush=True)
    return failover_s


def ratios(hosts=300, seconds=20, rows=ROWS):
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    control_s = uvloop.run(measure(1, True, seconds))
    return {
        f"ingress_{row}": uvloop.run(measure(hosts, row == "shared", seconds)) / control_s for row in rows
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--hosts", type=int, default=300)
    parser.add_argument("--seconds", type=float, default=20, help="how long to count the checks")
    parser.add_argument("--only", choices=ROWS, help="run only this row and the control")
    options = parser.parse_args()
    result = ratios(options.hosts, options.seconds, [options.only] if options.only else ROWS)
    print(json.dumps(result))
    return int(max(result.values()) > TARGET)


if __name__ == "__main__":
    sys.exit(main())
