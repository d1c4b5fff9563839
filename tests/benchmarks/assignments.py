# SPDX-License-Identifier: Apache-2.0
"""How long a manager takes to build all agents' assignments, and their memory: 1,000 services, 100 clusters.

Times are of the processor, so that what else the machine does counts little. Exits with 1 where what
one gateway waits for is over its budget.

Run: python -m tests.benchmarks.assignments [--services N] [--clusters N] [--policies [HTTPRoute]]
     [--filters N]
"""

import argparse
import gc
import resource
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import accumulate, pairwise
from math import inf
from pathlib import Path
from statistics import median
from string import Template

from msgspec.structs import replace

from gtm.identity.ca.operations import bundle_json, init_trust_domain
from gtm.model.document import Document
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.persistent_map import Map
from gtm.model.report import LocalityHealth
from gtm.model.world import World
from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents
from gtm.routing.compute import PlanCache, replan
from gtm.runtime.telemetry.responsive import tune_interpreter_for_latency
from gtm.xds.gateway.localize import (
    GatewayTlsKeyPairs,
    LocalEndpoint,
    LocalGateway,
    add_local_endpoints,
    build_gateway_snapshot,
)
from gtm.xds.phased_updates.phases import XdsUpdateState, advance_xds_update
from gtm.xds.snapshot import AssembledAssignment, TranslationInput, assemble_assignment, prepare_translation
from gtm.xds.validation import check_snapshot
from tests.benchmarks.routing_worlds import Size, large_world
from tests.support.policy_documents import sample_document, with_documents

_FIRST_MS, _CHANGE_MS = 1000, 20
"""Budgets for one gateway: from nothing, and after a change to one service."""
_CHANGES = 5
_SPECS = {
    "DestinationRule": (
        "networking.istio.io/v1",
        "host: $name, trafficPolicy: {connectionPool: {tcp: {maxConnections: 1$n}}}",
    ),
    "AuthorizationPolicy": (
        "security.istio.io/v1",
        (
            "selector: {matchLabels: {app: $name}}, rules: [{to: [{operation: {paths: [/$n/*]}}], "
            "from: [{source: {principals: [a.test/ns/bench/sa/c$n]}}]}]"
        ),
    ),
    "VirtualService": (
        "networking.istio.io/v1",
        (
            "hosts: [$name], http: [{match: [{uri: {prefix: /$n}}], timeout: 1${n}ms, route: ["
            "{destination: {host: $name}, weight: $kept}, {destination: {host: $to}, weight: $led}]}]"
        ),
    ),
    "HTTPRoute": (
        "gateway.networking.k8s.io/v1",
        (
            "parentRefs: [{kind: Service, group: '', name: $name}], "
            "rules: [{matches: [{path: {value: /$n}}], timeouts: {request: 1${n}ms}, "
            "backendRefs: [{name: $name, port: 80, weight: $kept}, {name: $to, port: 80, weight: $led}]}]"
        ),
    ),
}


class Builder:
    """Assignments of one world after the other, as a manager builds them. `over` are rows over budget."""

    def __init__(self) -> None:
        self.memory: PlanCache | None = None
        self.edition: TranslationInput | None = None
        self.assemblies: dict[str, AssembledAssignment] = {}
        self.over: list[str] = []

    def build(self, world: World) -> list[float]:
        """Plan, then build and check. Milliseconds of the edition, then of each cluster."""
        planned = replan(self.memory, world)
        self.memory = planned.plan_cache
        times = [time.process_time()]
        self.edition = prepare_translation(world, planned.plan, self.edition)
        times.append(time.process_time())
        for cluster in world.clusters():
            before = self.assemblies.get(cluster)
            made = self.assemblies[cluster] = assemble_assignment(self.edition, cluster, before)
            faults = check_snapshot(made.snapshot, before.snapshot if before else None)
            assert not faults, faults[:3]
            times.append(time.process_time())
        return [(end - start) * 1000 for start, end in pairwise(times)]

    def row(self, name: str, worlds: Sequence[World], budget_ms: float = inf) -> None:
        """Print medians over the worlds. One gateway waits for the edition and the first cluster."""
        runs = [self.build(world) for world in worlds]
        figures = [(run[0] + run[1], run[0], run[1], median(run[1:]), sum(run)) for run in runs]
        medians = [median(column) for column in zip(*figures, strict=True)]
        print(f"{name:32}", *(f"{each:11.1f}" for each in medians))
        if medians[0] >= budget_ms:
            self.over.append(f"{name}: {medians[0]:.1f} ms, the budget is {budget_ms} ms")


def reachable_world(size: Size) -> World:
    """A large world whose gateways have addresses of their own, and whose clusters have bundles."""
    world = large_world(size)
    with tempfile.TemporaryDirectory() as folder:
        init_trust_domain(Path(folder) / "a", "a.test")
        text = bundle_json(Path(folder) / "a")
    profiles = {}
    for index, (name, profile) in enumerate(sorted(world.profiles.items())):
        gateways = tuple(
            replace(gateway, addresses=(f"127.{100 + number}.{index // 250}.{index % 250 + 1}",))
            for number, gateway in enumerate(profile.gateways)
        )
        profiles[name] = replace(profile, gateways=gateways)
    return world.evolve(profiles=Map(profiles), bundles=Map(dict.fromkeys(profiles, text)))


def _policy(kind: str, key: ServiceKey, to: ServiceKey, number: int) -> Document:
    """No two numbers have one path, caller, time-out or limit; every tenth leads a share `to` another."""
    group, spec = _SPECS[kind]
    led = 0 if number % 10 else 1 + number // 10 % 99
    spec = Template(spec).substitute(name=key.name, to=to.name, n=f"{number:04}", kept=100 - led, led=led)
    (document,), _ = load_documents(
        f"apiVersion: {group}\nkind: {kind}\n"
        f"metadata: {{name: {key.name}, namespace: {key.namespace}}}\nspec: {{{spec}}}\n"
    )
    return document


def with_policies(world: World, kinds: Sequence[str]) -> World:
    """Each service with a document of each kind, all of them stored."""
    keys = sorted(world.services)
    world = with_documents(
        world, [_policy(kind, key, keys[n - 1], n) for n, key in enumerate(keys) for kind in kinds]
    )
    return world.evolve(created=Map({key: age for age, key in enumerate(sorted(world.documents))}))


def _rewritten(kind: str, world: World, key: ServiceKey) -> World:
    keys = sorted(world.services)
    return with_documents(world, [_policy(kind, key, keys[0], len(keys) + keys.index(key))])


def _removed(world: World, key: ServiceKey) -> World:
    name = DocumentKey("GlobalService", *key)
    return world.evolve(documents=world.documents.delete(name), created=world.created.delete(name))


def _added(former: World, world: World, key: ServiceKey) -> World:
    document = former.documents[DocumentKey("GlobalService", *key)]
    created = world.created.set(document.key, max(world.created.values()) + 1)
    return with_documents(world, [document]).evolve(created=created)


def _unwell(world: World, key: ServiceKey) -> World:
    reports = world.services[key]
    name = sorted(reports)[0]
    part = reports[name].localities[0]
    changed = LocalityHealth(locality=part.locality, total=part.total, healthy=0)
    report = replace(reports[name], localities=(changed,))
    return world.evolve(services=world.services.set(key, reports.set(name, report)))


def _without_export(world: World, key: ServiceKey) -> World:
    reports = world.services[key]
    return world.evolve(services=world.services.set(key, reports.delete(min(reports))))


def _with_host(world: World, key: ServiceKey) -> World:
    document = world.documents[DocumentKey("GlobalService", *key)]
    spec = document.spec.model_copy(update={"hosts": (*document.spec.hosts, f"{key.name}.example.org")})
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


def merge(cluster: str, before: AssembledAssignment, after: AssembledAssignment) -> tuple[float, float]:
    """Milliseconds that an agent needs until its gateway may be told of all, and of a change."""
    services = {
        key: (LocalEndpoint(address="10.0.0.1", port=80),) for key in after.translation.catalog.services
    }
    gateway = LocalGateway(
        name=cluster, bind_address="127.0.0.1", egress_port=1, ingress_port=2, public_port=3
    )
    keys = GatewayTlsKeyPairs(certificate_chain=b"", private_key=b"")
    start = time.process_time()
    filled = add_local_endpoints(before.snapshot, services)
    held = build_gateway_snapshot(filled, gateway, keys)
    assert not check_snapshot(held)
    first = advance_xds_update(XdsUpdateState(), held, {}, 0.0)
    first_ms = (time.process_time() - start) * 1000
    acknowledged = {
        type_url: {name: resource.version for name, resource in named.items()}
        for type_url, named in first.snapshot_to_publish.resources.items()
    }
    state = advance_xds_update(first.next_state, held, acknowledged, 0.0).next_state
    durations = []
    for _ in range(20):
        start = time.process_time()
        target = build_gateway_snapshot(add_local_endpoints(after.snapshot, services, filled), gateway, keys)
        assert not check_snapshot(target, held)
        assert (
            advance_xds_update(state, target, acknowledged, 0.0).snapshot_to_publish
            is not first.snapshot_to_publish
        )
        durations.append(time.process_time() - start)
    return first_ms, sorted(durations)[10] * 1000


def _memory_mib() -> float:
    gc.collect()
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


def changes(world: World, kinds: Sequence[str]) -> Iterator[tuple[str, list[World]]]:
    """By row the worlds that follow each other: in each one more service has changed."""
    rows: dict[str, Callable[[World, ServiceKey], World]] = {
        "one service, one cluster unwell": _unwell,
        "one service, one export ends": _without_export,
        "one GlobalService changes": _with_host,
        **{f"one {kind} changes": partial(_rewritten, kind) for kind in kinds},
        "one service is removed": _removed,
        "one service is added": partial(_added, world),
    }
    keys = sorted(world.services)[:_CHANGES]
    for name, change in rows.items():
        _, *worlds = accumulate(keys, change, initial=world)
        world = worlds[-1]
        yield name, worlds


def main() -> None:
    """Print one line a kind of change."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--services", type=int, default=1000)
    parser.add_argument("--clusters", type=int, default=100)
    parser.add_argument(
        "--policies",
        nargs="?",
        const="VirtualService",
        choices=("VirtualService", "HTTPRoute"),
        help="each service has one of this kind, a DestinationRule and an AuthorizationPolicy",
    )
    parser.add_argument("--filters", type=int, default=0, help="so many services bring an HTTP filter")
    arguments = parser.parse_args()
    tune_interpreter_for_latency()
    kinds = (arguments.policies, "DestinationRule", "AuthorizationPolicy") if arguments.policies else ()
    world = reachable_world(Size(services=arguments.services, clusters=arguments.clusters))
    filtered = sorted(world.services)[::-1][: arguments.filters]
    world = with_documents(world, [sample_document("EnvoyFilter script", key.name) for key in filtered])
    world, cluster, builder = with_policies(world, kinds), min(world.profiles), Builder()
    print(f"{arguments.services} services, {arguments.clusters} clusters, {_memory_mib():.0f} MiB before")
    print(
        f"{'milliseconds':32}", *(f"{each:>11}" for each in ("one gateway", "edition", "first", "p50", "all"))
    )
    builder.row("from nothing", [world], _FIRST_MS)
    for name, worlds in changes(world, kinds):
        builder.row(name, worlds, _CHANGE_MS)
    world, known = _unwell(worlds[-1], max(world.services)), builder.assemblies[cluster]
    builder.build(world)
    first_ms, merged_ms = merge(cluster, known, builder.assemblies[cluster])
    builder.row("nothing changed", [world], _CHANGE_MS)
    builder.row("all of one cluster unwell", [_without_reports(world, cluster)])
    print(f"memory: {_memory_mib():.0f} MiB")
    print(f"an agent merges all in {first_ms:.0f} ms, one changed service in {merged_ms:.1f} ms")
    start = time.process_time()
    analyze(list(world.documents.values()))
    print(f"analyze takes {(time.process_time() - start) * 1000:.0f} ms for {len(world.documents)} documents")
    sys.exit("\n".join(builder.over) or 0)


if __name__ == "__main__":
    main()
