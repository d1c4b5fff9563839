# SPDX-License-Identifier: Apache-2.0
"""Plans a service whose planning has raised an exception, so that the other services are unaffected.

The previous plan is never kept: it would ignore later overrides, and a restarted planner would not have it.
"""

import dataclasses
from typing import NamedTuple

import msgspec

from gtm.health.overrides import resolve_overrides
from gtm.model.errors import ErrorTrap
from gtm.model.ids import ServiceKey
from gtm.model.ledger import LedgerWrite
from gtm.model.persistent_map import Map
from gtm.model.plan import Exclusion, Route, ServiceCluster, ServicePlan
from gtm.model.reason import Because, Reason
from gtm.model.single_active import ActiveCluster
from gtm.routing.eligibility import build_candidates
from gtm.routing.inputs.fleet import FleetInputs
from gtm.routing.inputs.service import involved_clusters, reported_hosts
from gtm.routing.ledger_updates import service_write
from gtm.routing.service_planner import plan_service


class FallbackPlan(NamedTuple):
    """`effect` says what the plan means for the service's traffic."""

    plan: ServicePlan
    ledger_write: LedgerWrite | None
    effect: str


def fallback_plan(fleet: FleetInputs, key: ServiceKey) -> FallbackPlan:
    """Return a plan without the optimizer and the failover group, or else a closed one."""
    with ErrorTrap():
        service = fleet.service_inputs(key)
        service = dataclasses.replace(service, spec=service.spec.model_copy(update={"capacity": None}))
        candidates = build_candidates(service)
        result = plan_service(service, candidates, dataclasses.replace(fleet, demand={}))
        write = None
        with ErrorTrap():
            write = service_write(fleet.world, service, candidates, result.shares_to_record, None)
        effect = "follows health, overrides and policies, but not its capacity or its failover group"
        return FallbackPlan(result.plan, write, effect)
    return FallbackPlan(_closed_plan(fleet, key), None, "is closed")


def _exclusion_reason(fleet: FleetInputs, key: ServiceKey, cluster: str) -> Because:
    """Tell apart the clusters that must get no traffic, because some outputs keep using the others."""
    overrides = resolve_overrides(fleet.stored_overrides.get(cluster, ()), str(key), fleet.world.clock)
    if down := overrides.force_down or overrides.public_down or overrides.east_west_down:
        return Because(Reason.FORCED_DOWN, {"cluster": cluster, "owner": down.owner, "why": down.reason})
    policy = fleet.services[key].spec.routing.policy
    if policy is not None and policy.forbids(cluster, fleet.cluster_views[cluster].region):
        return Because(Reason.FORBIDDEN, {"cluster": cluster, "policy": "clusters and regions"})
    return Because(Reason.PLAN_FAILED)


def _closed_plan(fleet: FleetInputs, key: ServiceKey) -> ServicePlan:
    spec = fleet.services[key].spec
    reports = fleet.world.services.get(key, Map())
    names = sorted(involved_clusters(fleet.world, key, fleet.services[key]) & fleet.cluster_views.keys())
    excluded = tuple(Exclusion(cluster=name, because=_exclusion_reason(fleet, key, name)) for name in names)
    return ServicePlan(
        hosts=spec.hosts or reported_hosts(reports),
        routes=tuple(
            Route(source=entry.source, excluded=excluded, outcome=Because(Reason.ALL_DOWN_NO_DATA))
            for entry in fleet.traffic_sources
        ),
        clusters=dict.fromkeys(names, ServiceCluster(total=0, healthy=0)),
        ttl_s=round(spec.dns.ttl.min),
        active=ActiveCluster() if spec.routing.single_active else msgspec.UNSET,
    )
