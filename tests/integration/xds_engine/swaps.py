# SPDX-License-Identifier: Apache-2.0
"""Cluster swaps at a real Envoy under closed-loop requests: through the acknowledged phases, or in one push.

Each swap adds an EnvoyCluster, leads the routes there and takes the former one away. Through the phases, the
agent's own desk decides what is published when; in one push, all of it is one snapshot.
"""

import asyncio
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

import aiohttp

from gtm.xds.resource import XdsSnapshot
from gtm_agent.gateways.session import GatewaySession
from tests.integration.xds_engine.config import cluster, endpoints, listener, route, snapshot
from tests.integration.xds_engine.harness import VIEW, Harness, backend, get, until_answered
from tests.integration.xds_engine.proxy import run_proxy
from tests.support.ports import free_port

NODE = "gw"
CLIENTS = 4
SETTLED_S = 30.0


@dataclass(kw_only=True)
class Swapped:
    """What the requests were answered, and how long each swap took until its backend answered."""

    answers: Counter[tuple[int, str]] = field(default_factory=Counter)
    took_s: list[float] = field(default_factory=list)
    longest_s: float = 0.0

    @property
    def failed(self) -> int:
        """Requests that weren't answered 200."""
        return sum(count for (status, _), count in self.answers.items() if status != 200)


class OnePush:
    """Publishes each target as it is."""

    def __init__(self, harness: Harness) -> None:
        self._harness = harness

    def set_target(self, target: XdsSnapshot) -> None:
        self._harness.board.publish(VIEW, target)

    async def settled(self) -> None:
        def holds(status: object) -> bool:
            newest = self._harness.board.get(VIEW)
            held = self._harness.statuses.latest[NODE].synced_version_by_type
            return newest is not None and all(held.get(t) == newest.version(t) for t in newest.resources)

        await self._harness.statuses.until(NODE, holds)


class Phased:
    """Publishes through an agent's desk."""

    def __init__(self, harness: Harness) -> None:
        self._changed = asyncio.Event()
        self._desk = GatewaySession(
            NODE, lambda snapshot: harness.board.publish(VIEW, snapshot), self._changed.set
        )
        harness.statuses.listener = self._desk.record_status

    def set_target(self, target: XdsSnapshot) -> None:
        self._desk.set_target(target)

    async def settled(self, patience_s: float = SETTLED_S) -> None:
        """The gateway holds what it should, and nothing waits."""
        async with asyncio.timeout(patience_s):
            while not self._desk.status.applied_digest or (
                self._desk.status.applied_digest != self._desk.status.wanted_digest
            ):
                self._changed.clear()
                await self._changed.wait()

    def close(self) -> None:
        self._desk.close()


async def swap(harness: Harness, folder: Path, times: int, *, phased: bool, delta: bool) -> Swapped:
    """Swap so many times between two backends, one swap after the other."""
    found, port = Swapped(), free_port()
    publisher: Phased | OnePush = Phased(harness) if phased else OnePush(harness)
    async with (
        backend("one") as one,
        backend("two") as two,
        run_proxy(folder, harness.port, delta=delta, node_id=NODE),
        aiohttp.ClientSession() as http,
    ):
        stop = asyncio.Event()

        def target(number: int) -> XdsSnapshot:
            name, to = f"c{number}", (one, two)[number % 2]
            front = (listener("egress", port, "egress"), route("egress", name))
            return snapshot(number + 1, *front, cluster(name), endpoints(name, to))

        async def ask() -> None:
            while not stop.is_set():
                began = time.perf_counter()
                found.answers[await get(http, port)] += 1
                found.longest_s = max(found.longest_s, time.perf_counter() - began)

        publisher.set_target(target(0))
        await until_answered(http, port, "one")
        await publisher.settled()
        askers = [asyncio.create_task(ask()) for _ in range(CLIENTS)]
        for number in range(1, times + 1):
            began = time.perf_counter()
            publisher.set_target(target(number))
            await until_answered(http, port, ("one", "two")[number % 2])
            found.took_s.append(time.perf_counter() - began)
            await publisher.settled()
        stop.set()
        await asyncio.gather(*askers)
    if isinstance(publisher, Phased):
        publisher.close()
    return found
