# SPDX-License-Identifier: Apache-2.0
"""Twenty Envoys on one agent, of which one is stopped and one refuses: how soon all but the first move.

    python -m tests.benchmarks.xds_gateways [--gateways 20] [--changes 20]

The agent and etcd as they are installed, mutual TLS. One Envoy gets SIGSTOP; another one's public port is
taken, so it refuses that listener. A change is a VirtualService that leads to a subset that is new, with the
other endpoint: an EnvoyCluster is added, routes switch, the former one goes. It lasts from etcd's commit
until that endpoint has answered through the last of the gateways, which are asked all the while.
"""

import argparse
import asyncio
import os
import socket
import sys
import tempfile
import time
from collections.abc import Iterable
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import median

from gtm.control.views.fleet import gateway_views
from gtm.policy.load import load_documents
from gtm.runtime.telemetry.log import configure_logging
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.protocol import Put
from tests.integration.agent.stage import SmallManager, Stage, stage
from tests.support.waiting import until_answered

BUDGET_S = 1.0
PAUSE_S = 0.1
STOPPED, REFUSING = "gw-1", "gw-2"
RULES = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{namespace: shop, name: web}}
spec: {{host: web, subsets: [{{name: s{number}, labels: {{pod: {backend}}}}}]}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{namespace: shop, name: web}}
spec: {{hosts: [web], http: [{{route: [{{destination: {{host: web, subset: s{number}}}}}]}}]}}
"""


@dataclass
class Moves:
    """How long each change took, all answers meanwhile, and why the one gateway refuses."""

    took_s: list[float] = field(default_factory=list)
    answers: list[str | int] = field(default_factory=list)
    refusal: str = ""

    @property
    def failed(self) -> list[int]:
        """Statuses of the requests that no endpoint answered."""
        return [answer for answer in self.answers if isinstance(answer, int)]


async def lead(manager: SmallManager, number: int) -> str:
    """Write the rules of one change; returns who is to answer."""
    backend = f"b{number % 2}"
    documents, _ = load_documents(RULES.format(number=number, backend=backend))
    await manager.store.commit((), [Put(keys.document(each.key), encode(each)) for each in documents])
    return backend


async def until_moved(eu: Stage, addresses: Iterable[str], backend: str) -> list[str | int]:
    """All answers until the backend has given one through each of these gateways."""
    answers: list[str | int] = []

    async def has_moved(address: str) -> bool:
        answers.append(answer := await eu.ask(address=address))
        return answer == backend

    await asyncio.gather(*(until_answered(partial(has_moved, each), pause_s=PAUSE_S) for each in addresses))
    return answers


def _amiss(manager: SmallManager) -> dict[str, str]:
    rows = gateway_views(manager.world, {}, etcd_connected=True)
    return {row.gateway: row.state for row in rows if row.state != "SYNCED"}


async def measure(folder: Path, gateways: int, changes: int) -> Moves:
    """Raises where a gateway doesn't move, or the two aren't shown as what they are."""
    moves = Moves()
    async with stage(folder) as eu, eu.manager() as manager, AsyncExitStack() as stack:
        sites, backend = eu.write_gateways(gateways), await lead(manager, 0)
        stack.enter_context(socket.create_server((sites[REFUSING], eu.public)))
        await stack.enter_async_context(eu.agent())
        await eu.until(lambda: manager.report().healthy > 0, "the agent reports")
        envoys = {name: await stack.enter_async_context(eu.envoy(name, gateway=name)) for name in sites}
        await until_moved(eu, sites.values(), backend)
        await eu.until(lambda: _amiss(manager) == {REFUSING: "NACK"}, "one gateway refuses")
        envoys[STOPPED].stop()
        asleep = sites.pop(STOPPED)
        for number in range(1, changes + 1):
            backend, began_s = await lead(manager, number), time.monotonic()
            moves.answers += await until_moved(eu, sites.values(), backend)
            moves.took_s.append(time.monotonic() - began_s)
        await eu.until(lambda: _amiss(manager).keys() == {STOPPED, REFUSING}, "both are shown, and no other")
        moves.refusal = manager.world.gateways["eu"][REFUSING].nacks[0].message
        envoys[STOPPED].cont()
        moves.answers += await until_moved(eu, [asleep], backend)
        await eu.until(lambda: _amiss(manager) == {REFUSING: "NACK"}, "the stopped one has caught up")
    return moves


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gateways", type=int, default=20)
    parser.add_argument("--changes", type=int, default=20)
    chosen = parser.parse_args()
    configure_logging("error", use_json=False)
    print(f"{chosen.gateways} gateways, {chosen.changes} changes, load {os.getloadavg()[0]:.1f}")
    with tempfile.TemporaryDirectory(prefix="gtm-gateways-") as folder:
        moves = asyncio.run(measure(Path(folder), chosen.gateways, chosen.changes))
    longest_s = max(moves.took_s)
    print(f"the last one moved after {median(moves.took_s):.2f} s in the median, {longest_s:.2f} s at most")
    print(f"{longest_s / BUDGET_S:.2f} of the budget; {len(moves.failed)} of {len(moves.answers)} failed")
    return bool(moves.failed)


if __name__ == "__main__":
    sys.exit(main())
