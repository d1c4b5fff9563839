# SPDX-License-Identifier: Apache-2.0
"""Health checks and failover time for 300 hosts behind the ingresses of three clusters.

    python -m tests.benchmarks.ingress_hosts [--hosts 300] [--seconds 20]

Each host has its own namespace, and in each cluster an exported Ingress and one pod. The hosts share one load
balancer in each cluster, or have their own. The control is a fleet with one host. All timings are gtm's
defaults. The first cluster is then lost: its agent is killed, and its load balancers respond 503. The time
ends when the last host is answered with the second cluster. It includes the rest of the agent's lease, so it
varies by up to one heartbeat interval (5 s). Needs root and `make kubernetes-tools`.
Target: at most 1.5 times the time for one host.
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

from tests.support.own_ingress_app import EU_FIRST, App
from tests.support.own_ingress_fleet import CLUSTERS, running_fleet, zone
from tests.support.waiting import until_answered

ORIGIN = "hosts.test"
TARGET = 1.5
DEADLINE_S = 300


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
    """Query one host until it is right, and then the next, so that the queries take little CPU from gtm."""
    remaining = list(balancer_by_host.items())

    async def are_answered():
        while remaining and (await fleet.answers(remaining[-1][0])).keys() == {remaining[-1][1]}:
            remaining.pop()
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
        async with running_fleet(Path(directory), witness={}) as fleet:
            by_host = await deploy(fleet, hosts, is_shared)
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


def ratios(hosts=300, seconds=20):
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    control_s = asyncio.run(measure(1, True, seconds))
    return {
        "ingress_shared": asyncio.run(measure(hosts, True, seconds)) / control_s,
        "ingress_separate": asyncio.run(measure(hosts, False, seconds)) / control_s,
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--hosts", type=int, default=300)
    parser.add_argument("--seconds", type=float, default=20, help="how long to count the checks")
    options = parser.parse_args()
    result = ratios(options.hosts, options.seconds)
    print(json.dumps(result))
    return int(max(result.values()) > TARGET)


if __name__ == "__main__":
    sys.exit(main())
