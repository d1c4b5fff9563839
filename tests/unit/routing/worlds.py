# SPDX-License-Identifier: Apache-2.0
"""Small states for routing tests: one service and a few clusters, all fresh by default."""

from typing import Any

from gtm.health.fleet import view_fleet
from gtm.model.document import ClientMap, Cluster, ClusterSpec, Routing
from gtm.model.document_base import LocalityPart, Metadata
from gtm.model.ids import Position
from gtm.model.ledger import LedgerWrite, ServiceLedger
from gtm.model.override import Action, Override
from gtm.model.persistent_map import Map
from gtm.model.plan import Route, ServicePlan, Source, SourceKind
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from gtm.routing.inputs.service import ServiceInputs, all_service_inputs
from tests.support.fleet_records import CLIENTS, WEB, profile, report, service

NOW = 1000.0


def world(
    routing: Routing | None = None,
    *,
    healthy: dict[str, int] | None = None,
    total: int = 10,
    regions: dict[str, str] | None = None,
    **changes: Any,
) -> World:
    """Clusters `ap`, `eu`, `us` (or those in `healthy`), each with `total` endpoints."""
    counts = healthy or {"ap": total, "eu": total, "us": total}
    documents = [
        Cluster(
            metadata=Metadata(name=name),
            spec=ClusterSpec(
                locality=LocalityPart(region=(regions or {}).get(name, name)),
                trust_domain="t",
                state="active",
            ),
        )
        for name in counts
    ]
    everything = [*documents, service(routing or Routing(strategy="failover", order=("eu", "us", "ap")))]
    return World(
        position=Position(1, 1),
        clock=NOW,
        documents=Map({doc.key: doc for doc in everything}),
        profiles=Map({name: profile(name) for name in counts}),
        services=Map({WEB: Map({name: report(name, total, count) for name, count in counts.items()})}),
        heartbeats=Map({name: WitnessHeartbeat(instance="i", sequence=1, round=1) for name in counts}),
    ).evolve(**changes)


def client_map_of_regions(*regions: str) -> ClientMap:
    """A map without areas. Each region has one locality, and the last is the default."""
    localities = [
        {"name": region, "locality": {"region": region}, "cidrs": [f"10.{index}.0.0/16"]}
        for index, region in enumerate(regions)
    ]
    spec = {"default": regions[-1], "localities": localities}
    return ClientMap.model_validate({"metadata": {"name": "default"}, "spec": spec})


def facts(**parts: Any) -> Map[Any, ServiceLedger]:
    """The service's ledger."""
    return Map({WEB: ServiceLedger(**parts)})


def override(action: Action, cluster: str = "eu", **parts: Any) -> Map[str, Override]:
    """One override by kim."""
    found = Override(
        cluster=cluster, action=action, owner="kim", reason="test", **({"created_at": NOW} | parts)
    )
    return Map({"x": found})


def plan(now: World) -> ServicePlan:
    return compute_plan(now)[0].services[str(WEB)]


def route(now: World, source: Source = CLIENTS) -> Route:
    found = plan(now).route(source)
    assert found is not None
    return found


def shares(now: World, source: Source = CLIENTS) -> dict[str, int]:
    return {target.cluster: target.weight for target in route(now, source).targets}


def cluster_source(name: str) -> Source:
    return Source(SourceKind.CLUSTER, name)


def reasons(now: World, source: Source = CLIENTS) -> dict[str, str]:
    """Return each cluster's reason on the route, whether it is a target, a fallback or excluded."""
    found = route(now, source)
    listed = (*found.targets, *found.fallbacks, *found.excluded)
    return {each.cluster: each.because.reason.value for each in listed}


def case(now: World) -> ServiceInputs:
    (found,) = all_service_inputs(now, view_fleet(now))
    return found


def service_fact(now: World) -> LedgerWrite | None:
    """The write proposed on the service's ledger."""
    return next((write for write in compute_plan(now)[1] if write.key == f"ledger/{WEB}"), None)


def ledger_after(now: World) -> ServiceLedger:
    write = service_fact(now)
    assert write is not None
    assert isinstance(write.record, ServiceLedger)
    return write.record
