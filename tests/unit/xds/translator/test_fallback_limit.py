# SPDX-License-Identifier: Apache-2.0
"""A gateway keeps a bounded number of fallbacks, spread over regions, and the plan replaces failed ones."""

import dataclasses

import pytest
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment
from msgspec.structs import replace

from gtm.model.document import Routing
from gtm.model.locality import Locality
from gtm.model.plan import Source, SourceKind
from gtm.model.reason import Because, Reason
from gtm.routing.compute import compute_plan
from gtm.xds.snapshot import build_snapshot, check_snapshot, prepare_translation
from gtm.xds.translator.priorities import MAX_FALLBACKS, serialised_localities
from tests.benchmarks.assignments import reachable_world
from tests.benchmarks.routing_worlds import Size

HOME = "c000"


@pytest.fixture(scope="module")
def world():
    return reachable_world(Size(services=1, clusters=20, presence=1))


def with_drained(planned, drained):
    route = planned.route(Source(SourceKind.CLUSTER, HOME))
    fallbacks = tuple(
        replace(item, because=Because(Reason.DRAINED)) if item.cluster in drained else item
        for item in route.fallbacks
    )
    return replace(planned, routes=(replace(route, fallbacks=fallbacks),))


def peers(world, places=None, routing=None, drained=(), **options):
    """Return the plan's fallbacks for HOME, and the peers that its gateways get, best first."""
    plan = compute_plan(world)[0]
    assert check_snapshot(build_snapshot(world, plan, HOME)) == []
    edition = prepare_translation(world, plan)
    (ways,) = edition.service_peers.values()
    ways = dataclasses.replace(
        ways, service_plan=with_drained(ways.service_plan, drained), routing=routing or Routing()
    )
    parts = serialised_localities(ways, HOME, places or edition.catalog.locality_by_cluster, **options)
    groups = ClusterLoadAssignment.FromString(b"".join(parts)).endpoints
    planned = [each.cluster for each in ways.service_plan.route(Source(SourceKind.CLUSTER, HOME)).fallbacks]
    return planned, [each.locality.sub_zone[1:] for each in groups if each.locality.sub_zone]


def test_peers_in_one_region_are_kept_in_the_plans_order(world):
    planned, kept = peers(world, dict.fromkeys(world.clusters(), Locality("one")))
    assert len(planned) == 19
    assert kept == planned[:MAX_FALLBACKS]


def test_the_best_peer_of_each_other_region_is_kept_before_more_of_the_nearest(world):
    planned, _ = peers(world)
    regions = ["near"] * 12 + ["far"] * 4 + ["farthest"] * 3
    _, kept = peers(world, {name: Locality(region) for name, region in zip(planned, regions, strict=True)})
    assert kept == [*planned[:4], planned[12], planned[16]]


def test_health_and_order_outrank_other_regions(world):
    planned, _ = peers(world)
    places = {name: Locality("near" if name in planned[:16] else name) for name in planned}
    assert peers(world, places, drained=planned[16:])[1] == planned[:6]
    assert peers(world, places, Routing(order=planned[:6]))[1] == planned[:6]
    assert peers(world, places, drained=planned[2:])[1] == planned[:6]


@pytest.mark.parametrize("limit", [1, 12])
def test_the_service_sets_the_number_of_fallbacks(world, limit):
    assert len(peers(world, routing=Routing(maxFallbacks=limit))[1]) == limit


def test_failed_fallbacks_are_replaced(world):
    _, kept = peers(world)
    ((key, reports),) = world.services.items()
    for name in kept:
        down = tuple(replace(each, healthy=0) for each in reports[name].localities)
        reports = reports.set(name, replace(reports[name], localities=down))
    _, replacements = peers(world.evolve(services=world.services.set(key, reports)))
    assert len(replacements) == MAX_FALLBACKS
    assert set(replacements).isdisjoint(kept)


def test_a_subset_that_only_distant_clusters_have_is_still_reached(world):
    planned, _ = peers(world)
    assert peers(world, ineligible_clusters=planned[:-2])[1] == planned[-2:]


def test_services_with_persistent_sessions_can_keep_every_fallback(world):
    planned, kept = peers(world, keep_all_fallbacks=True)
    assert kept == planned
