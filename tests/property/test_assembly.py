# SPDX-License-Identifier: Apache-2.0
"""An incrementally built assignment equals a full build, and has the same validation errors."""

from collections.abc import Callable, Collection
from dataclasses import replace as replace_value
from functools import partial
from typing import Any

import pytest
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment
from envoy.config.route.v3.route_pb2 import RouteConfiguration
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from msgspec import UNSET
from msgspec.structs import replace

from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.document import GlobalServiceSpec, Routing, ServicePortPart
from gtm.model.multicluster_service import Export
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from gtm.xds.resource import CLUSTER, ENDPOINT, ROUTE, XdsSnapshot
from gtm.xds.snapshot import AssembledAssignment, assemble_assignment, build_snapshot, prepare_translation
from gtm.xds.translator.priorities import serialised_localities
from gtm.xds.translator.shared_resources import Catalog
from gtm.xds.validation import check_snapshot
from tests.benchmarks.assignments import reachable_world
from tests.benchmarks.routing_worlds import Size
from tests.support.effort import tries
from tests.support.policy_documents import SAMPLES, sample_document, with_documents

Change = Callable[[World], World]


@pytest.fixture(scope="module")
def world() -> World:
    return reachable_world(Size(services=6, clusters=5, presence=0.6))


def _pick(items: Collection[Any], index: int) -> Any:
    return sorted(items)[index % len(items)]


def health(service: int, cluster: int, healthy: int, world: World) -> World:
    key = _pick(world.services, service)
    reports = world.services[key]
    if not reports:
        return world
    name = _pick(reports, cluster)
    parts = tuple(replace(part, healthy=healthy) for part in reports[name].localities)
    changed = reports.set(name, replace(reports[name], localities=parts))
    return world.evolve(services=world.services.set(key, changed))


def withdraw(service: int, cluster: int, world: World) -> World:
    key = _pick(world.services, service)
    reports = world.services[key]
    fewer = reports.delete(_pick(reports, cluster)) if reports else reports
    return world.evolve(services=world.services.set(key, fewer))


def document(service: int, hosts: int, protocol: str, world: World) -> World:
    old = world.global_services()[_pick(world.global_services(), service)]
    spec = GlobalServiceSpec(
        hosts=tuple(f"h{number}.example.com" for number in range(hosts)),
        ports=(ServicePortPart(name="p", port=80, protocol=protocol),),
        routing=Routing(all_down="noData" if hosts else "failOpen"),
    )
    return world.evolve(documents=world.documents.set(old.key, old.model_copy(update={"spec": spec})))


def forget(service: int, world: World) -> World:
    documents = world.global_services()
    if len(documents) < 2:
        return world
    key = documents[_pick(documents, service)].key
    return world.evolve(documents=world.documents.delete(key))


def unbundle(cluster: int, world: World) -> World:
    if not world.bundles:
        return world
    return world.evolve(bundles=world.bundles.delete(_pick(world.bundles, cluster)))


def close_gateways(cluster: int, world: World) -> World:
    name = _pick(world.profiles, cluster)
    fewer = world.profiles[name].gateways[:-1]
    return world.evolve(profiles=world.profiles.set(name, replace(world.profiles[name], gateways=fewer)))


def write(sample: str, name: str, to: str, number: int, world: World) -> World:
    return with_documents(world, [sample_document(sample, name, to, number)])


def erase(sample: str, name: str, world: World) -> World:
    key = sample_document(sample, name).key
    is_last = key.kind == "GlobalService" and len(world.global_services()) < 2
    return (
        world
        if is_last or key not in world.documents
        else world.evolve(documents=world.documents.delete(key))
    )


def age(sample: str, name: str, revision: int, world: World) -> World:
    return world.evolve(created=world.created.set(sample_document(sample, name).key, revision))


_NAMES = ("s0000", "s0001", "s0002")
_SAMPLE, _NAME = st.sampled_from(sorted(SAMPLES)), st.sampled_from(_NAMES)
WRITES = st.builds(partial, st.just(write), _SAMPLE, _NAME, _NAME, st.integers(1, 2))
_INDEX = st.integers(0, 9)
CHANGES = st.one_of(
    WRITES,
    st.builds(partial, st.just(erase), _SAMPLE, _NAME),
    st.builds(partial, st.just(age), _SAMPLE, _NAME, _INDEX),
    st.builds(partial, st.just(health), _INDEX, _INDEX, st.integers(0, 10)),
    st.builds(partial, st.just(withdraw), _INDEX, _INDEX),
    st.builds(partial, st.just(document), _INDEX, st.integers(0, 2), st.sampled_from(["HTTP", "GRPC"])),
    st.builds(partial, st.just(forget), _INDEX),
    st.builds(partial, st.just(unbundle), _INDEX),
    st.builds(partial, st.just(close_gateways), _INDEX),
)


def broken(snapshot: XdsSnapshot, drop: int) -> XdsSnapshot:
    """Return the snapshot with one resource removed."""
    type_url = (CLUSTER, ENDPOINT, ROUTE)[drop % 3]
    named = dict(snapshot.of(type_url))
    if named:
        del named[sorted(named)[drop % len(named)]]
    return XdsSnapshot(position=snapshot.position, resources={**snapshot.resources, type_url: named})


@settings(max_examples=tries(40), deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(changes=st.lists(st.lists(CHANGES, max_size=3), min_size=1, max_size=4), drop=st.integers(0, 20))
@example(changes=[[partial(write, "WorkloadIdentity", "s0000", "s0000", 1)]], drop=0)
def test_incremental_assembly_equals_a_full_build(
    world: World, changes: list[list[Change]], drop: int
) -> None:
    edition, last = None, dict[str, AssembledAssignment]()
    for batch in changes:
        for change in batch:
            world = change(world)
        plan, _ = compute_plan(world)
        edition = prepare_translation(world, plan, edition)
        fresh = prepare_translation(world, plan)
        for cluster in sorted(world.clusters()):
            before = last.get(cluster)
            stepped, whole = (
                assemble_assignment(edition, cluster, before),
                assemble_assignment(fresh, cluster),
            )
            assert stepped.snapshot.digest() == whole.snapshot.digest()
            assert {t: dict(n) for t, n in stepped.snapshot.resources.items()} == whole.snapshot.resources
            assert stepped.problem_messages == whole.problem_messages
            for type_url, message in ((ENDPOINT, ClusterLoadAssignment), (ROUTE, RouteConfiguration)):
                for made in whole.snapshot.of(type_url).values():
                    assert message.FromString(made.body).SerializeToString(deterministic=True) == made.body
            for ways in edition.service_peers.values():
                # Who shares an address takes the long way to the same localities.
                found = serialised_localities(ways, cluster, edition.catalog.locality_by_cluster)
                assert found == serialised_localities(
                    replace_value(ways, has_duplicate_addresses=True),
                    cluster,
                    edition.catalog.locality_by_cluster,
                )
            known = before.snapshot if before else None
            assert check_snapshot(stepped.snapshot, known) == check_snapshot(whole.snapshot) == []
            wrong = broken(stepped.snapshot, drop)
            assert sorted(check_snapshot(wrong, known)) == sorted(check_snapshot(wrong))
            last[cluster] = stepped


def _held(catalog: Catalog) -> list[object]:
    services = [
        (
            each.service,
            each.egress_cluster,
            each.local_cluster,
            each.hosts,
            each.jwt_policies,
            each.public_jwt_policies,
            each.tcp_listeners,
            each.applied_patches,
            [one.egress_cluster for one in each.subset_and_port_parts],
        )
        for each in catalog.services.values()
    ]
    return [
        *services,
        catalog.problem_messages,
        catalog.patch_problems,
        catalog.telemetry,
        catalog.trust_secrets,
        catalog.missing_endpoint_findings,
    ]


def _follow(world: World, changes: list[Change]) -> bool:
    """Assert that incremental and full builds agree after each change. Return whether any had an effect."""
    (plan, _), cluster = compute_plan(world), min(world.clusters())
    made, differed = assemble_assignment(prepare_translation(world, plan), cluster), False
    for change in changes:
        before, world = made.translation, change(world)
        made = assemble_assignment(prepare_translation(world, plan, before), cluster, made)
        whole = assemble_assignment(prepare_translation(world, plan), cluster)
        assert _held(made.translation.catalog) == _held(whole.translation.catalog), change
        assert made.snapshot.resources == whole.snapshot.resources, change
        differed |= _held(made.translation.catalog) != _held(before.catalog)
        differed |= made.translation.catalog.plugins.by_service != before.catalog.plugins.by_service
    return differed


_MIXER = ("QuotaSpecBinding", "QuotaSpec", "quota", "memquota", "rule")
_BESIDE = {
    **dict.fromkeys(_MIXER, _MIXER),
    "DestinationRule subsets": ("VirtualService subset",),
    "Gateway": ("VirtualService guest",),
    "HTTPRoute guest": ("ReferenceGrant",),
    "ReferenceGrant": ("HTTPRoute guest",),
    "ServiceEntry": ("VirtualService subset",),
    "TCPRoute": ("GlobalService tcp",),
    "TLSRoute": ("GlobalService tls",),
    "TelemetryProviders": ("Telemetry",),
    "VirtualService delegate": ("VirtualService root",),
    "VirtualService root": ("VirtualService delegate",),
    "VirtualService tcp": ("GlobalService tcp",),
    "HTTPRoute": (),
    "GRPCRoute": (),
}
"""What a sample needs beside it to have an effect, if not routes between its service and another."""


@pytest.mark.parametrize("sample", SAMPLES)
def test_no_resource_change_leaves_a_policy_stale(world: World, sample: str) -> None:
    one, other, _ = _NAMES
    for beside in _BESIDE.get(sample, ("VirtualService",)):
        world = with_documents(
            world, [sample_document(beside, one, other), sample_document(beside, other, one)]
        )
    changes: list[Change] = [partial(write, sample, one, other, number) for number in (1, 2)]
    changes += [partial(write, sample, other, one, 2), partial(age, sample, other, 1)]
    assert _follow(world, [*changes, partial(erase, sample, one), partial(erase, sample, other)])
    # What a document names may go and come.
    again = [partial(write, "GlobalService", name, name, 2) for name in (one, other)]
    _follow(world, [*changes, partial(erase, "GlobalService", other), *again])


@settings(max_examples=tries(25), deadline=None)
@given(
    first=st.lists(WRITES, min_size=15, max_size=40),
    changes=st.lists(WRITES | CHANGES, min_size=4, max_size=10),
)
def test_incremental_policies_equal_a_full_build_after_random_resource_changes(
    world: World, first: list[Change], changes: list[Change]
) -> None:
    for change in first:
        world = change(world)
    _follow(world, changes)


def export(service: int, cluster: int, exported: bool, world: World) -> World:
    key = _pick(world.services, service)
    reports = world.services[key]
    if not reports:
        return world
    name = _pick(reports, cluster)
    changed = reports.set(name, replace(reports[name], export=Export() if exported else UNSET))
    return world.evolve(services=world.services.set(key, changed))


REPORT_CHANGES = st.one_of(
    st.builds(partial, st.just(health), _INDEX, _INDEX, st.sampled_from([0, 3, 10])),
    st.builds(partial, st.just(export), _INDEX, _INDEX, st.booleans()),
    st.builds(partial, st.just(withdraw), _INDEX, _INDEX),
)


@settings(max_examples=tries(30), deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(steps=st.lists(st.tuples(REPORT_CHANGES, st.booleans()), min_size=2, max_size=8))
def test_incremental_plans_and_skipped_builds_give_the_same_assignment(world, steps) -> None:
    cycle, edition, built, cluster = Cycle(), None, None, min(world.clusters())
    for change, is_skipped in steps:
        cycle = next_cycle(cycle, world := change(world))
        edition = prepare_translation(cycle.world, cycle.plan, edition)
        if not is_skipped:
            built = assemble_assignment(edition, cluster, built)
            assert built.snapshot.resources == build_snapshot(cycle.world, cycle.plan, cluster).resources
