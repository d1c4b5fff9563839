# SPDX-License-Identifier: Apache-2.0
"""Policies, region tables and ceilings that can't mean what they say."""

from typing import Any

from gtm.model.document import (
    CapacityPart,
    Cluster,
    ClusterLimitsPart,
    ClusterSpec,
    Document,
    GlobalService,
    GlobalServiceSpec,
    PolicyPart,
    RegionPairPart,
    RegionTable,
    RegionTableSpec,
    Routing,
    ServicePortPart,
)
from gtm.model.document_base import LocalityPart, Metadata
from gtm.policy.analysis.rules import analyze


def cluster(name: str, region: str, **parts: Any) -> Cluster:
    spec = ClusterSpec(locality=LocalityPart(region=region), trust_domain=name, state="active", **parts)
    return Cluster(metadata=Metadata(name=name), spec=spec)


def service(routing: Routing, capacity: CapacityPart | None = None) -> GlobalService:
    spec = GlobalServiceSpec(
        ports=(ServicePortPart(name="http", port=80),), routing=routing, capacity=capacity
    )
    return GlobalService(metadata=Metadata(name="web", namespace="shop"), spec=spec)


def table(name: str, source: str, destination: str) -> RegionTable:
    pair = RegionPairPart(source=source, destination=destination, round_trip="5ms")
    return RegionTable(metadata=Metadata(name=name), spec=RegionTableSpec(pairs=(pair,)))


def told(*documents: Document) -> set[str]:
    """Path and message of the findings on what is in here."""
    found = analyze([cluster("eu-1", "eu"), cluster("us-1", "us"), *documents])
    wanted = ("policy", "minimum", "pairs", "isn't used", "limits")
    return {
        f"{each.path}: {each.message}"
        for each in found
        if any(part in f"{each.path}{each.message}" for part in wanted)
    }


def under(**policy: Any) -> set[str]:
    return told(service(Routing(policy=PolicyPart(**policy))))


def test_a_policy_that_fits_is_fine() -> None:
    assert under(allowed_regions=("eu", "us"), residency={"eu": ("eu",)}) == set()


def test_a_policy_names_what_there_is() -> None:
    assert under(forbidden_clusters=("eu-2",), forbidden_regions=("asia",)) == {
        "spec.routing.policy.forbiddenClusters[0]: no site is named eu-2, so this entry forbids nothing",
        "spec.routing.policy.forbiddenRegions[0]: no site is in region asia, so this entry forbids nothing",
    }


def test_a_policy_leaves_somebody_to_serve() -> None:
    everywhere = "spec.routing.policy: excludes every active cluster, so the service gets no traffic"
    assert everywhere in under(forbidden_regions=("eu", "us"))
    home = under(forbidden_clusters=("eu-1",), residency={"eu": ("eu",)})
    assert home == {"spec.routing.policy.residency.eu: no active cluster may serve callers in eu"}


def test_a_minimum_can_be_met() -> None:
    (found,) = told(service(Routing(minimum_clusters=3)))
    assert found.startswith("spec.routing.minimumClusters: requires 3 clusters, but only 2 are active")


def test_one_region_table_counts_and_its_regions_exist() -> None:
    found = told(table("b", "mars", "venus"), table("a", "eu/1", "*"), table("c", "eu", "asia"))
    assert found == {
        ": isn't used: RegionTable a comes first by name",
    }
    assert told(table("a", "eu", "asia")) == {
        "spec.pairs[0].destination: no cluster or client is in region asia"
    }


def test_ceilings_bind_services_with_a_capacity() -> None:
    limited = cluster("ap-1", "eu", limits=ClusterLimitsPart(requests_per_second=5))
    (found,) = told(limited, service(Routing()))
    assert found.startswith("spec.limits: has no effect")
    assert told(limited, service(Routing(), CapacityPart(requests_per_second_per_endpoint=1))) == set()
    wide = cluster("ap-1", "eu", limits=ClusterLimitsPart(ingress_megabits_per_second=5))
    (found,) = told(wide, service(Routing(), CapacityPart(requests_per_second_per_endpoint=1)))
    assert found.startswith("spec.limits.ingressMegabitsPerSecond: has no effect")
    weighed = CapacityPart(requests_per_second_per_endpoint=1, kilobytes_per_request=20)
    assert told(wide, service(Routing(), weighed)) == set()
