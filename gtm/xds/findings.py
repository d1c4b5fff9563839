# SPDX-License-Identifier: Apache-2.0
"""Validates the gateways' configuration before it is stored, by building it as the managers do. Pure."""

from collections.abc import Hashable, Iterator
from typing import NamedTuple

from gtm.model.document import DestinationRule, EnvoyFilter
from gtm.model.document.istio.hash_limits import MAX_MAGLEV_TABLE_SIZE, MAX_RING_SIZE, table_size_error
from gtm.model.errors import ErrorTrap
from gtm.model.ids import DocumentKey
from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.policy.finding import Finding, Severity, finding_on
lazy from gtm.xds.snapshot import build_assignment, prepare_translation

FindingsByIdentity = dict[Hashable, Finding]
"""A problem keeps its identity while other patches and services come and go."""


class PatchIdentity(NamedTuple):
    envoy_filter_key: DocumentKey
    content: str
    is_rejected: bool
    is_unused_restriction: bool
    """Whether the patch may restrict access, and no gateway has the route or filter that it matches."""


def gateway_findings(world: World) -> FindingsByIdentity:
    """Return an error for everything that gateways would not get as written, and warn of unused patches."""
    findings: FindingsByIdentity = {error: error for error in _table_size_errors(world)}
    # Envoy's API is slow to import, and a fleet that only serves DNS never needs it.
    if world.gateways or world.documents_of(EnvoyFilter):
        with ErrorTrap() as trap:
            findings |= _assignment_findings(world)
        if trap.error:
            findings[trap.error] = _withheld(trap.error)
    return findings


def _assignment_findings(world: World) -> Iterator[tuple[Hashable, Finding]]:
    """Clusters differ in endpoints and shares, which no resource can make invalid, so one stands for all."""
    translation = prepare_translation(world, RoutingPlan(position=world.position, plan_time=world.clock))
    cluster = min(world.clusters().keys() & world.gateways.keys() or world.clusters(), default="cluster")
    assignment, errors = build_assignment(translation, cluster, None)
    yield from ((error, _withheld(error)) for error in errors)
    for message in translation.catalog.failure_messages:
        yield message, finding_on(Severity.ERROR, None, "", message)
    anchored = {
        (patch.envoy_filter_key, patch.index_in_document)
        for patch in translation.catalog.shared_patches.patches.ordered_patches
        if patch.restricts_access and patch.matched_name
    }
    for problem in assignment.patch_problems:
        is_unused = not problem.is_rejected and (problem.envoy_filter_key, problem.patch_index) in anchored
        document = world.documents[problem.envoy_filter_key]
        assert isinstance(document, EnvoyFilter)
        only_patch = {"config_patches": (document.spec.config_patches[problem.patch_index],)}
        content = document.spec.model_copy(update=only_patch).model_dump_json()
        yield (
            PatchIdentity(document.key, content, problem.is_rejected, is_unused),
            Finding(
                severity=Severity.ERROR if problem.is_rejected else Severity.WARNING,
                document=str(document.key),
                path=problem.path,
                message=problem.message,
                rule="patch-unfit",
            ),
        )


def _withheld(error: str) -> Finding:
    return finding_on(
        Severity.ERROR, None, "", f"managers would withhold the gateways' configuration: {error}"
    )


def _table_size_errors(world: World) -> Iterator[Finding]:
    for rule in world.documents_of(DestinationRule).values():
        assert isinstance(rule, DestinationRule)
        for path, policy in rule.traffic_policies:
            hashing = policy.load_balancer.consistent_hash
            if hashing is None:
                continue
            ring, maglev = hashing.ring_hash, hashing.maglev
            for field, size, limit in (
                ("minimumRingSize", hashing.minimum_ring_size, MAX_RING_SIZE),
                ("ringHash.minimumRingSize", ring.minimum_ring_size if ring else None, MAX_RING_SIZE),
                ("maglev.tableSize", maglev.table_size if maglev else None, MAX_MAGLEV_TABLE_SIZE),
            ):
                if message := table_size_error(size or 0, limit):
                    field_path = f"{path}.loadBalancer.consistentHash.{field}"
                    yield finding_on(Severity.ERROR, rule, field_path, message, f"use {limit} or less")
