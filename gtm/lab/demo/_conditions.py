# SPDX-License-Identifier: Apache-2.0
"""The conditions that the demo's steps wait for and check."""

import time
from collections.abc import Callable, Sequence

import msgspec

from gtm.lab.demo.observer import ObservedEvent
from gtm.lab.demo.runner import DemoRunner
from gtm.lab.load import LoggedRequest
from gtm.model.ledger import ClusterLedger

DNS_CACHE_S = 4.0
"""How long a client can keep using an old DNS answer: the lab's longest TTL, and a second."""
RECENT_REQUESTS = 100


def is_us_cluster_idle(requests: Sequence[LoggedRequest]) -> bool:
    recent = [request.cluster for request in requests if request.kind != "dns"][-RECENT_REQUESTS:]
    return len(recent) == RECENT_REQUESTS and "us" not in recent


def gateway_addresses(runner: DemoRunner, cluster: str) -> set[str]:
    return {gateway.address for gateway in runner.lab.topology.cluster(cluster).gateways}


def withdraws_public_listener(ledger_change: ObservedEvent) -> bool:
    ledger = (
        msgspec.json.decode(ledger_change.payload, type=ClusterLedger)
        if ledger_change.payload
        else ClusterLedger()
    )
    return ledger.lost is not None or "public" in ledger.sides


async def eu_share_matches(runner: DemoRunner, accepts_share: Callable[[int], bool]) -> bool:
    return accepts_share((await runner.weights("shop/web", "cluster:eu")).get("eu", 0))


async def watch_share(
    runner: DemoRunner, service: str, route_source: str, cluster: str, is_final: Callable[[int], bool]
) -> list[int]:
    """Poll until `is_final` accepts the share, and return the sequence of distinct shares."""
    shares: list[int] = []

    async def poll() -> bool:
        share = (await runner.weights(service, route_source)).get(cluster, 0)
        if not shares or shares[-1] != share:
            shares.append(share)
        return is_final(share) and len(shares) > 1

    await runner.until(f"{cluster}'s share reaches its target", poll)
    return shares


async def has_liveness(runner: DemoRunner, cluster: str, expected_liveness: str) -> bool:
    rows = await runner.api_get("clusters")
    return any(row["name"] == cluster and row["liveness"] == expected_liveness for row in rows)


async def etcd_connected(runner: DemoRunner, *, expect_connected: bool) -> bool:
    return all(status["etcd_connected"] is expect_connected for status in await runner.statuses())


def is_successful_web_call(request: LoggedRequest, source_cluster: str) -> bool:
    return (
        request.kind == "egress"
        and request.source == source_cluster
        and "web" in request.target
        and request.ok
    )


async def served_by(runner: DemoRunner, endpoint_addresses: set[str]) -> bool:
    now = time.monotonic()
    served = {
        request.endpoint
        for request in runner.observations.between(now - 0.5, now)
        if is_successful_web_call(request, "eu")
    }
    return bool(served) and served <= endpoint_addresses


async def answered_by(runner: DemoRunner, responding_gateway_ip: str, since: float) -> bool:
    """Whether the gateway itself has answered a caller since then."""
    return any(
        request.ok and request.hops and f"//{responding_gateway_ip}:" in request.hops[-1]
        for request in runner.observations.between(since, time.monotonic())
        if request.kind == "egress"
    )
