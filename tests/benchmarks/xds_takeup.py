# SPDX-License-Identifier: Apache-2.0
"""The CPU time and memory that a real Envoy needs to load a large fleet, against a tenth of the clusters.

    python -m tests.benchmarks.xds_takeup [--services 1000] [--clusters 100] [--direct]

Each service is in 30 % of the clusters. One cluster's assignment, with its endpoints and keys, is rolled out
to one Envoy with one worker. The measurement ends when the Envoy has acknowledged everything. Memory is
the peak resident size. `--direct` omits the peer pools, as for an Envoy without internal listeners.
With 100 clusters, that takes about three times the memory and the CPU time.
"""

import argparse
import asyncio
import tempfile
import time
from pathlib import Path

from gtm.routing.compute import replan
from gtm.xds.gateway.localize import (
    GatewayTlsKeyPairs,
    LocalEndpoint,
    LocalGateway,
    add_local_endpoints,
    build_gateway_snapshot,
)
from gtm.xds.internal_hops import InternalHopInserter
from gtm.xds.resource import CLUSTER, ENDPOINT, XdsSnapshot
from gtm.xds.snapshot import AssembledAssignment, assemble_assignment, prepare_translation
from tests.benchmarks.assignments import reachable_world
from tests.benchmarks.kubernetes_agent import used
from tests.benchmarks.routing_worlds import Size
from tests.integration.xds_engine.harness import running
from tests.integration.xds_engine.swaps import NODE, Phased, run_proxy
from tests.support.pki import make_pki

PATIENCE_S = 600.0


def gateway_target(made: AssembledAssignment, folder: Path) -> XdsSnapshot:
    """What the gateway of the assignment's cluster is to hold."""
    services = {
        key: (LocalEndpoint(address="127.0.88.2", port=80),) for key in made.translation.catalog.services
    }
    own = make_pki(folder / "pki", ["eu"]).gateway("eu").current()
    return build_gateway_snapshot(
        add_local_endpoints(made.snapshot, services),
        LocalGateway(
            name="gateway",
            bind_address="127.0.88.1",
            egress_port=15001,
            ingress_port=15443,
            public_port=15080,
        ),
        GatewayTlsKeyPairs(certificate_chain=own.chain_pem, private_key=own.key_pem),
    )


async def measure(size: Size, *, pools: bool = True) -> tuple[float, float]:
    world = reachable_world(size)
    translation = prepare_translation(world, replan(None, world).plan, None)
    print(f"{size.services} services, {size.clusters} clusters")
    return await load_into_envoy(assemble_assignment(translation, min(world.clusters())), pools=pools)


async def load_into_envoy(assignment: AssembledAssignment, *, pools: bool = True) -> tuple[float, float]:
    """Print and return the CPU time in seconds and the memory in MiB."""
    with tempfile.TemporaryDirectory() as folder:
        target = gateway_target(assignment, Path(folder))
        target = InternalHopInserter().apply(target) if pools else target
        async with running() as harness:
            gateway = Phased(harness)
            async with run_proxy(Path(folder), harness.port, delta=True, node_id=NODE) as envoy:
                await harness.statuses.until(NODE, lambda status: status.connected)
                began_s, (before_s, _) = time.monotonic(), used(envoy.process.pid)
                gateway.set_target(target)
                await gateway.settled(PATIENCE_S)
                took_s, (after_s, memory_mib) = time.monotonic() - began_s, used(envoy.process.pid)
            gateway.close()
    print(
        f"{'peer pools' if pools else 'direct connections'}: "
        f"{len(target.of(CLUSTER))} EnvoyClusters, "
        f"{len(target.of(ENDPOINT))} with endpoints\n"
        f"processor {after_s - before_s:.1f} s, memory {memory_mib:.0f} MiB, "
        f"all acknowledged after {took_s:.1f} s"
    )
    return after_s - before_s, memory_mib


def compare(services: int, clusters: int, *, pools: bool = True) -> dict[str, float]:
    """Return the cost of the fleet divided by the cost of the same services in a tenth of the clusters."""
    (few_s, few_mib), (many_s, many_mib) = (
        asyncio.run(measure(Size(services=services, clusters=count), pools=pools))
        for count in (max(1, clusters // 10), clusters)
    )
    return {"envoy_memory": many_mib / few_mib, "envoy_load_cpu": many_s / few_s}


def ratios() -> dict[str, float]:
    return compare(1000, 100)


def main() -> None:
    """Entry of the script."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--services", type=int, default=1000)
    parser.add_argument("--clusters", type=int, default=100)
    parser.add_argument("--direct", action="store_true")
    given = parser.parse_args()
    for name, ratio in compare(given.services, given.clusters, pools=not given.direct).items():
        print(f"{name}: {ratio:.2f}x")


if __name__ == "__main__":
    main()
