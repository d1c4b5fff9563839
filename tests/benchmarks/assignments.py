# SPDX-License-Identifier: Apache-2.0
"""How long a manager takes to build all agents' assignments, and their memory: 1,000 services, 100 clusters.

Times are of the processor, so that what else the machine does counts little.

Run: python -m tests.benchmarks.assignments [--services N] [--clusters N] [--policies]
"""

import argparse
import gc
import resource
import tempfile
import time
from pathlib import Path

from immutables import Map
from msgspec.structs import replace

from gtm.federation.ceremony import bundle_json, init_trust_domain
from gtm.model.report import LocalityHealth
from gtm.model.world import World
from gtm.policy.analyze import analyze
from gtm.routing.compute import PlanMemory, replan
from gtm.xds.lint import check_snapshot
from gtm.xds.local import GatewayKeys, LocalEndpoint, LocalGateway, fill_in, for_gateway
from gtm.xds.phases import PhaseState, step
from gtm.xds.snapshot import Assembly, Edition, assemble, next_edition
from tests.benchmarks.routing_worlds import Size, large_world
from tests.support.policy_documents import with_documents, written

_KINDS = ("DestinationRule", "VirtualService", "AuthorizationPolicy")


class Builder:
    """All assignments of one world after the other, as a manager builds them."""

    def __init__(self) -> None:
        self.memory: PlanMemory | None = None
        self.edition: Edition | None = None
        self.assemblies: dict[str, Assembly] = {}

    def build(self, name: str, world: World) -> None:
        """Plan, then build, check and print what that cost."""
        planned = replan(self.memory, world)
        self.memory = planned.memory
        start = time.process_time()
        self.edition = next_edition(world, planned.plan, self.edition)
        edition_s = time.process_time() - start
        durations, changed = [], 0
        for cluster in world.clusters():
            begin = time.process_time()
            before = self.assemblies.get(cluster)
            made = assemble(self.edition, cluster, before)
            faults = check_snapshot(made.snapshot, before.snapshot if before else None)
            durations.append(time.process_time() - begin)
            assert not faults, faults[:3]
            changed += before is None or made.snapshot.resources is not before.snapshot.resources
            self.assemblies[cluster] = made
        total = time.process_time() - start
        durations.sort()
        print(
            f"{name:32} {edition_s * 1000:8.1f} {durations[len(durations) // 2] * 1000:8.2f} "
            f"{durations[-1] * 1000:8.1f} {total * 1000:9.0f} {changed:8}"
        )


def reachable_world(size: Size) -> World:
    """A large world whose gateways have addresses of their own, and whose clusters have bundles."""
    world = large_world(size)
    with tempfile.TemporaryDirectory() as folder:
        init_trust_domain(Path(folder) / "a", "a.test")
        text = bundle_json(Path(folder) / "a")
    profiles = {}
    for index, (name, profile) in enumerate(sorted(world.profiles.items())):
        gateways = tuple(
            replace(gateway, addresses=(f"10.{number}.{index // 250}.{index % 250 + 1}",))
            for number, gateway in enumerate(profile.gateways)
        )
        profiles[name] = replace(profile, gateways=gateways)
    return world.evolve(profiles=Map(profiles), bundles=Map(dict.fromkeys(profiles, text)))


def _with_health(world: World, healthy: int) -> World:
    key = sorted(world.services)[0]
    reports = world.services[key]
    name = sorted(reports)[0]
    part = reports[name].localities[0]
    changed = LocalityHealth(locality=part.locality, total=part.total, healthy=healthy)
    report = replace(reports[name], localities=(changed,))
    return world.evolve(services=world.services.set(key, reports.set(name, report)))


def _without_export(world: World) -> World:
    key = min(world.services)
    reports = world.services[key]
    return world.evolve(services=world.services.set(key, reports.delete(min(reports))))


def _with_host(world: World) -> World:
    document = world.global_services()[min(world.services)]
    spec = document.spec.model_copy(update={"hosts": (*document.spec.hosts, "further.example.com")})
    return world.evolve(
        documents=world.documents.set(document.key, document.model_copy(update={"spec": spec}))
    )


def _without_reports(world: World, cluster: str) -> World:
    services = world.services
    for key, reports in world.services.items():
        if cluster in reports:
            empty = tuple(replace(part, healthy=0) for part in reports[cluster].localities)
            services = services.set(key, reports.set(cluster, replace(reports[cluster], localities=empty)))
    return world.evolve(services=services)


def merge(cluster: str, before: Assembly, after: Assembly) -> tuple[float, float]:
    """Milliseconds that an agent needs until its gateway may be told of all, and of a change."""
    services = {key: (LocalEndpoint(address="10.0.0.1", port=80),) for key in after.edition.catalog.services}
    gateway = LocalGateway(name=cluster, address="127.0.0.1", egress=1, ingress=2, public=3)
    keys = GatewayKeys(certificate_chain=b"", private_key=b"")
    start = time.process_time()
    filled = fill_in(before.snapshot, services)
    held = for_gateway(filled, gateway, keys)
    assert not check_snapshot(held)
    first = step(PhaseState(), held, {}, 0.0)
    first_ms = (time.process_time() - start) * 1000
    acknowledged = {
        type_url: {name: resource.version for name, resource in named.items()}
        for type_url, named in first.publish.resources.items()
    }
    state = step(first.state, held, acknowledged, 0.0).state
    durations = []
    for _ in range(20):
        start = time.process_time()
        target = for_gateway(fill_in(after.snapshot, services, filled), gateway, keys)
        assert not check_snapshot(target, held)
        assert step(state, target, acknowledged, 0.0).publish is not first.publish
        durations.append(time.process_time() - start)
    return first_ms, sorted(durations)[10] * 1000


def _memory_mib() -> float:
    gc.collect()
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


def main() -> None:
    """Print one line a change."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--services", type=int, default=1000)
    parser.add_argument("--clusters", type=int, default=100)
    parser.add_argument("--policies", action="store_true", help=f"each service has: {', '.join(_KINDS)}")
    arguments = parser.parse_args()
    world = reachable_world(Size(services=arguments.services, clusters=arguments.clusters))
    if arguments.policies:
        world = with_documents(world, [written(kind, key.name) for key in world.services for kind in _KINDS])
    print(f"{arguments.services} services, {arguments.clusters} clusters, {_memory_mib():.0f} MiB before")
    print(f"{'milliseconds':32} {'edition':>8} {'p50':>8} {'max':>8} {'all':>9} {'changed':>8}")
    builder = Builder()
    builder.build("from nothing", world)
    print(f"memory: {_memory_mib():.0f} MiB")
    builder.build("nothing changed", world)
    cluster = sorted(world.clusters())[0]
    known = builder.assemblies[cluster]
    builder.build("one service, one cluster unwell", _with_health(world, 0))
    first_ms, merged_ms = merge(cluster, known, builder.assemblies[cluster])
    builder.build("and well again", world)
    builder.build("one service, one export ends", _without_export(world))
    builder.build("and begins again", world)
    builder.build("one service has a further host", _with_host(world))
    builder.build("and no longer", world)
    if arguments.policies:
        other = written("VirtualService", min(world.services).name, number=2)
        builder.build("one VirtualService changes", with_documents(world, [other]))
        builder.build("and changes back", world)
    builder.build("all of one cluster unwell", _without_reports(world, sorted(world.profiles)[0]))
    print(f"memory: {_memory_mib():.0f} MiB")
    print(f"an agent merges all in {first_ms:.0f} ms, one changed service in {merged_ms:.1f} ms")
    start = time.process_time()
    analyze(list(world.documents.values()))
    print(f"analyze takes {(time.process_time() - start) * 1000:.0f} ms for {len(world.documents)} documents")


if __name__ == "__main__":
    main()
