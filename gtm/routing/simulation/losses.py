# SPDX-License-Identifier: Apache-2.0
"""Forecasts the state and the plan after the loss of whole sites.

Gateways fail over by themselves. Where `site_loss.assess_loss` finds that DNS would keep returning a lost
cluster, the forecast keeps it too.
"""

import dataclasses
from collections.abc import Collection

from msgspec.structs import replace

from gtm.model.document import GlobalServiceSpec
from gtm.model.ids import ServiceKey
from gtm.model.persistent_map import Map
from gtm.model.plan import Liveness, RoutingPlan, SourceKind
from gtm.model.vote import AddressVote, TargetVotes
from gtm.model.world import World
from gtm.routing.compute import ReplanResult
from gtm.routing.inputs.fleet import FleetInputs
from gtm.routing.simulation._dead_ingress import LOST
from gtm.routing.simulation.etcd_members import EtcdMembers
from gtm.routing.simulation.loss_verdict import LossVerdict, describe_gaps
from gtm.routing.simulation.scenarios import mark_cluster_lost, settle_and_plan
from gtm.routing.simulation.site_loss import assess_loss


@dataclasses.dataclass(frozen=True, slots=True)
class AfterLoss:
    """The settled state and plan after a loss, and what would not fail over."""

    world: World
    plan: RoutingPlan
    verdict: LossVerdict

    @property
    def undetected_loss_warnings(self) -> tuple[str, ...]:
        return tuple(describe_gaps(self.verdict.undetected))


def after_loss(
    world: World,
    current_plan: ReplanResult,
    lost_clusters: Collection[str],
    *,
    is_store_reachable: bool = True,
    etcd: EtcdMembers | None = None,
) -> AfterLoss:
    """Return what happens when these clusters are lost at once. `current_plan` is the plan of `world`.

    `is_store_reachable` says whether etcd is reachable.
    """
    fleet, traits = current_plan.plan_cache.fleet, current_plan.plan_cache.traits
    verdict = assess_loss(
        fleet, current_plan.plan, lost_clusters, etcd, is_store_reachable=is_store_reachable, traits=traits
    )
    return apply_loss(world, current_plan, lost_clusters, verdict)


def apply_loss(
    world: World, current_plan: ReplanResult, lost_clusters: Collection[str], verdict: LossVerdict
) -> AfterLoss:
    """Do the same as `after_loss`, for a caller that has already assessed the loss."""
    fleet = current_plan.plan_cache.fleet
    undetected = {(gap.service, gap.cluster) for gap in verdict.undetected}
    after = world
    for name in lost_clusters:
        if not fleet.cluster_views[name].is_agentless:
            after = mark_cluster_lost(after, name)
    for key, resource in fleet.services.items():
        if resource.spec.targets:
            detected = [name for name in lost_clusters if (str(key), name) not in undetected]
            after = _fail_targets(after, fleet, key, detected)
    after, replanned = settle_and_plan(current_plan.plan_cache, after)
    services = dict(replanned.plan.services)
    for name, dns_plan in verdict.dns_plans.items():
        callers = (route for route in services[name].routes if route.source.kind is SourceKind.CLUSTER)
        services[name] = replace(services[name], routes=(*dns_plan.client_routes(), *callers))
    # A cluster without an agent is never recorded as LOST, but it serves nothing either.
    clusters = {
        name: replace(cluster, liveness=Liveness.LOST) if name in lost_clusters else cluster
        for name, cluster in replanned.plan.clusters.items()
    }
    return AfterLoss(after, replace(replanned.plan, services=services, clusters=clusters), verdict)


def _dependent_targets(spec: GlobalServiceSpec, lost_clusters: Collection[str]) -> set[str]:
    """Return the keys of the targets that fail because their checks go to these clusters' targets."""
    targets = spec.targets or ()
    surviving = {target.name for target in targets if target.cluster not in lost_clusters}
    lost = {target.name for target in targets} - surviving
    return {
        target.key
        for target in targets
        if sum(each.address in lost for each in (target.checks or {}).values())
        > spec.tolerated_check_failures
    }


def _fail_targets(world: World, fleet: FleetInputs, key: ServiceKey, lost_clusters: Collection[str]) -> World:
    """Record these clusters' targets as failed, with votes that agree."""
    if not any(target.cluster in lost_clusters for target in fleet.services[key].spec.targets or ()):
        return world
    service = fleet.service_inputs(key)
    failed = [
        address
        for name in lost_clusters
        if (targets := service.targets_of(name)) is not None
        for address in targets.all
    ]
    dependent = _dependent_targets(service.spec, lost_clusters)
    failed += [
        address
        for destinations in service.destinations_by_cluster.values()
        for address in destinations.all
        if address.target_key in dependent
    ]
    results: dict[str, dict[str, AddressVote]] = {}
    for address in failed:
        results.setdefault(address.target_key, {})[address.address_or_cname] = LOST
    current_votes = world.target_votes.get(key, Map())
    votes = {name: TargetVotes(targets=vote.targets | results) for name, vote in current_votes.items()}
    ledger = replace(
        service.ledger,
        failed=tuple(sorted({*(service.ledger.failed or ()), *(address.id for address in failed)})),
    )
    return world.evolve(
        target_votes=world.target_votes.set(key, Map(votes)),
        service_ledgers=world.service_ledgers.set(key, ledger),
    )
