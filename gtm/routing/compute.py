# SPDX-License-Identifier: Apache-2.0
"""The planner's entry point: computes the routing plan and proposed ledger writes from the fleet state.

It is pure, so every replica computes the same plan from the same state. Services are planned one by one,
and an exception affects only its service. `replan` skips the services whose inputs are unchanged, and its
result is identical to a full plan.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import filterfalse, islice
from operator import attrgetter

import msgspec

from gtm.health.shift_timing import may_be_due
from gtm.health.withdrawal import UnreachableClustersByWitness, cluster_ledger_writes, unreachable_reports
from gtm.model.changes import changed_keys
from gtm.model.document import GlobalService
from gtm.model.errors import ErrorTrap
from gtm.model.ids import ServiceKey
from gtm.model.ledger import LedgerWrite
from gtm.model.override import Override, is_address_or_host_name
from gtm.model.plan import RoutingPlan, ServicePlan
from gtm.model.world import World
from gtm.policy.costs.cost_matrix import CostChanges
from gtm.routing._equivalent_services import Fingerprints, ServiceTraits, find_equivalents
from gtm.routing.eligibility import CandidateClusters, build_candidates
from gtm.routing.failed_plans import fallback_plan
from gtm.routing.host_claims import HostClaimIndex, index_host_claims
from gtm.routing.impairments import needs_review, review_impairments
from gtm.routing.inputs.cluster_limits import ClusterCeilingKey, exceeds_any_ceiling
from gtm.routing.inputs.dead_addresses import awaits_votes
from gtm.routing.inputs.demand import changed_services, next_demand_expiry
from gtm.routing.inputs.fleet import FleetInputs, changed_clusters, changed_overrides, fleet_inputs_of
from gtm.routing.inputs.service import ServiceInputs, reported_hosts
from gtm.routing.ledger_updates import is_outdated, orphan_writes, same_write_for, service_write
from gtm.routing.optimizer.problem import FlowsUnderCeilings
from gtm.routing.optimizer.shared_limits import solve_under_ceilings
from gtm.routing.service_planner import build_service_problem, plan_service, service_endpoints_needed
from gtm.routing.shares.failover_groups import (
    FailoverGroupKey,
    apply_failover_groups,
    group_of,
    with_group_members,
)
from gtm.routing.shares.panic import review_failing_requests
from gtm.routing.timing.overload import relieve_overload

_PER_SERVICE_FIELDS = ("services", "service_ledgers", "rollouts", "active", "target_votes", "signals")
"""The fields of `World` that are keyed by service and affect its plan."""
_cached_digest = attrgetter("_digest")


@dataclass(slots=True, kw_only=True)
class PlannedService:
    """One service's part of a plan."""

    cluster_names: tuple[str, ...]
    """The declared clusters that the service involves."""
    plan: ServicePlan
    ledger_write: LedgerWrite | None
    is_complete: bool = True
    """False if only removals have been applied so far."""
    unconstrained_load_by_ceiling: Mapping[ClusterCeilingKey, float] = field(default_factory=dict)
    """The service's unconstrained load against each ceiling."""
    was_solved_under_ceilings: bool = False
    """Whether shared ceilings bind."""
    error: str = ""
    """Why the service has a fallback plan, and what that means for traffic. Each cycle plans it again."""
    _digest: str = ""

    def digest(self) -> str:
        """Return the service plan's digest, which is cached."""
        if not self._digest:
            self._digest = self.plan.digest()
        return self._digest


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanCache:
    """An opaque, immutable value that a later `replan` can reuse."""

    fleet: FleetInputs
    planned_services: Mapping[ServiceKey, PlannedService]
    unreachable_reports: UnreachableClustersByWitness
    plan: RoutingPlan
    were_ceilings_checked: bool = True
    """Whether shared ceilings have been applied."""
    services_to_recheck: Collection[ServiceKey] = ()
    """The services that may need replanning although none of their records change, sorted."""
    deferred_services: Sequence[ServiceKey] = ()
    """The services whose plans do not reflect the latest costs or demand yet, longest waiting first."""
    host_claims: HostClaimIndex | None = None
    traits: Mapping[ServiceKey, ServiceTraits] = field(default_factory=dict)

    def errors(self) -> list[str]:
        """Return a message for each service whose planning failed."""
        return list(filter(None, (self.planned_services[key].error for key in self.services_to_recheck)))

    def digest(self) -> str:
        """Return `plan.digest()`, hashing only the services that were replanned since the last call."""
        for planned in filterfalse(_cached_digest, self.planned_services.values()):
            planned.digest()
        # `planned_services` and `plan.services` have the same order.
        digests = map(_cached_digest, self.planned_services.values())
        return self.plan.digest(dict(zip(self.plan.services, digests, strict=True)))


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplanResult:
    """The result of `replan`.

    `partly_planned_services` holds the services for which only removals were applied. The next `replan`
    completes them.
    """

    plan: RoutingPlan
    writes: tuple[LedgerWrite, ...]
    plan_cache: PlanCache
    replanned_or_deleted_services: frozenset[ServiceKey] = field(default_factory=frozenset)
    partly_planned_services: frozenset[ServiceKey] = field(default_factory=frozenset)


def compute_plan(world: World) -> tuple[RoutingPlan, tuple[LedgerWrite, ...]]:
    """Return the plan for this state and the ledger writes that it proposes.

    The plan depends only on recorded facts. A proposal affects a later plan, once it has been recorded.
    """
    result = replan(None, world)
    return result.plan, result.writes


def replan(
    plan_cache: PlanCache | None,
    world: World,
    *,
    removals_only: bool = False,
    max_rebalanced_services: int | None = None,
) -> ReplanResult:
    """Do the same as `compute_plan`, reusing the `plan_cache` of an earlier call if there is one.

    With `removals_only`, an already planned service with capacity only loses its failed clusters and is not
    optimized again. Another `replan` of the same state completes the `partly_planned_services`, with the same
    result as a full plan. `max_rebalanced_services` limits the services that are replanned only for new costs
    or demand. The others become `deferred_services`, and later calls take them up.
    """
    fleet = fleet_inputs_of(world, plan_cache.fleet if plan_cache is not None else None)
    hosts = index_host_claims(world, plan_cache.host_claims if plan_cache is not None else None)
    fingerprints = Fingerprints(fleet, _known_traits(plan_cache, fleet))
    keys_to_replan, deferred = _services_to_replan(plan_cache, fleet, hosts, max_rebalanced_services)
    previous_planned = plan_cache.planned_services if plan_cache is not None else {}
    same_services = plan_cache is not None and plan_cache.fleet.services is fleet.services
    planned = (
        dict(previous_planned)
        if same_services
        else {key: previous_planned[key] for key in fleet.services if key in previous_planned}
    )
    removal_candidates = (
        _previous_plans_to_prune(plan_cache, fleet, keys_to_replan) if plan_cache and removals_only else {}
    )
    planned |= _plan_services(fleet, keys_to_replan, removal_candidates, fingerprints)
    deleted = frozenset(() if same_services else previous_planned.keys() - fleet.services.keys())
    constrained = (
        ()
        if removals_only or (_has_checked_ceilings(plan_cache, fleet) and not keys_to_replan and not deleted)
        else _replan_under_ceilings(fleet, planned)
    )
    changed = frozenset(keys_to_replan) | frozenset(constrained) | deleted
    planned |= _without_foreign_hosts(planned, changed - deleted, hosts)
    if plan_cache is not None and same_services:
        service_plans = plan_cache.plan.services
        if changed:
            service_plans = service_plans | {str(key): planned[key].plan for key in changed}
    else:
        planned = {key: planned[key] for key in fleet.services}
        service_plans = {str(key): planned_service.plan for key, planned_service in planned.items()}
    unchecked = changed.union(plan_cache.services_to_recheck if plan_cache is not None else ()) - deleted
    pending = sorted(key for key in unchecked if _is_pending(world, key, planned[key]))
    reports = unreachable_reports(world, plan_cache.unreachable_reports if plan_cache is not None else None)
    plan = _assemble_plan(fleet, hosts, service_plans, [planned[key].plan for key in pending])
    return ReplanResult(
        plan=plan,
        writes=(
            *cluster_ledger_writes(world, fleet.cluster_views, reports),
            *(write for key in pending if (write := planned[key].ledger_write) is not None),
            *orphan_writes(world, fleet.services),
        ),
        plan_cache=PlanCache(
            fleet=fleet,
            planned_services=planned,
            unreachable_reports=reports,
            plan=plan,
            were_ceilings_checked=not removals_only,
            services_to_recheck=pending,
            deferred_services=deferred,
            host_claims=hosts,
            traits=fingerprints.traits,
        ),
        replanned_or_deleted_services=changed,
        partly_planned_services=frozenset(key for key in keys_to_replan if not planned[key].is_complete),
    )


def _known_traits(plan_cache: PlanCache | None, fleet: FleetInputs) -> Mapping[ServiceKey, ServiceTraits]:
    if plan_cache is None:
        return {}
    if plan_cache.fleet.services is fleet.services:
        return plan_cache.traits
    return {key: traits for key, traits in plan_cache.traits.items() if key in fleet.services}


def _without_foreign_hosts(
    planned: Mapping[ServiceKey, PlannedService], replanned: Iterable[ServiceKey], hosts: HostClaimIndex
) -> dict[ServiceKey, PlannedService]:
    return {
        key: replace(planned[key], plan=hosts.without_foreign_hosts(key, planned[key].plan), _digest="")
        for key in replanned
        if str(key) in hosts.foreign_hosts
    }


def _previous_plans_to_prune(
    plan_cache: PlanCache, fleet: FleetInputs, keys_to_replan: Iterable[ServiceKey]
) -> dict[ServiceKey, PlannedService]:
    """Where the optimizer does not run, a full plan is as fast as a partial one."""
    return {
        key: plan_cache.planned_services[key]
        for key in keys_to_replan
        if plan_cache.fleet.services.get(key) is fleet.services[key] and fleet.is_optimized(key)
    }


def _is_pending(world: World, key: ServiceKey, planned_service: PlannedService) -> bool:
    """Return whether a service has a partial or failed plan, an unrecorded write or a timer."""
    if (
        not planned_service.is_complete
        or planned_service.error
        or planned_service.ledger_write is not None
        or planned_service.plan.next_change_at is not None
    ):
        return True
    ledger = world.service_ledgers.get(key)
    return ledger is not None and bool(ledger.impaired)


def _plan_services(
    fleet: FleetInputs,
    keys_to_replan: Collection[ServiceKey],
    previous_plans_to_prune: Mapping[ServiceKey, PlannedService],
    fingerprints: Fingerprints | None = None,
) -> dict[ServiceKey, PlannedService]:
    equivalents = find_equivalents(fingerprints, keys_to_replan) if fingerprints else {}
    services, errors = _isolated_candidates(fleet, filterfalse(equivalents.__contains__, keys_to_replan))
    planned = {}
    for service, candidates in services:
        previous = previous_plans_to_prune.get(service.key)
        if previous is not None and previous.cluster_names == service.cluster_names:
            with ErrorTrap():  # Only the full plan decides whether the service fails.
                planned[service.key] = pruned = _plan_one(fleet, service, candidates, previous.plan)
                pruned.error = "" if pruned.is_complete else previous.error
                continue
        with ErrorTrap() as trap:
            planned[service.key] = _plan_one(fleet, service, candidates, None)
        if trap.error:
            errors[service.key] = trap.error
    planned |= {key: _failed(fleet, key, error) for key, error in errors.items()}
    for key, first in equivalents.items():
        if planned[first].error:
            planned |= _plan_services(fleet, [key], {})
        else:
            planned[key] = _copy_for(fleet, key, planned[first])
    return planned


def _isolated_candidates(
    fleet: FleetInputs, keys: Iterable[ServiceKey]
) -> tuple[list[tuple[ServiceInputs, CandidateClusters]], dict[ServiceKey, str]]:
    """Return the services with their candidates, and the errors of those that have none."""
    services, errors = [], {}
    groups: dict[FailoverGroupKey, list[tuple[ServiceInputs, CandidateClusters]]] = {}
    for key in keys:
        with ErrorTrap() as trap:
            service = fleet.service_inputs(key)
            member = service, build_candidates(service)
            group = group_of(key, fleet.services[key])
            (services if group is None else groups.setdefault(group, [])).append(member)
        if trap.error:
            errors[key] = trap.error
    for members in groups.values():
        with ErrorTrap() as trap:
            services += apply_failover_groups(members, lambda each: service_endpoints_needed(each, fleet))
        if trap.error:
            errors |= {service.key: trap.error for service, _ in members}
    return services, errors


def _plan_one(
    fleet: FleetInputs,
    service: ServiceInputs,
    candidates: CandidateClusters,
    plan_to_prune: ServicePlan | None,
    constrained_flows: FlowsUnderCeilings | None = None,
) -> PlannedService:
    result = plan_service(service, candidates, fleet, plan_to_prune, constrained_flows)
    impaired = review_impairments(service, candidates, fleet, result.plan) if result.is_complete else None
    return PlannedService(
        cluster_names=service.cluster_names,
        plan=result.plan,
        ledger_write=service_write(fleet.world, service, candidates, result.shares_to_record, impaired),
        is_complete=result.is_complete,
        unconstrained_load_by_ceiling=result.usage_by_ceiling,
    )


def _failed(fleet: FleetInputs, key: ServiceKey, error: str) -> PlannedService:
    plan, write, effect = fallback_plan(fleet, key)
    message = f"planning {key} failed, so it {effect}. Other services are unaffected: {error}"
    return PlannedService(cluster_names=tuple(plan.clusters), plan=plan, ledger_write=write, error=message)


def _copy_for(fleet: FleetInputs, key: ServiceKey, equivalent: PlannedService) -> PlannedService:
    write, hosts = equivalent.ledger_write, fleet.services[key].spec.hosts
    if not hosts and equivalent.plan.hosts:
        reports = fleet.world.services[key]
        hosts = reported_hosts({name: reports[name] for name in equivalent.cluster_names if name in reports})
    return PlannedService(
        cluster_names=equivalent.cluster_names,
        plan=msgspec.structs.replace(equivalent.plan, hosts=hosts),
        ledger_write=write and same_write_for(fleet.world, key, write, equivalent.cluster_names),
    )


def _with_candidates(
    services: Sequence[ServiceInputs], fleet: FleetInputs
) -> list[tuple[ServiceInputs, CandidateClusters]]:
    return apply_failover_groups(
        [(service, build_candidates(service)) for service in services],
        lambda service: service_endpoints_needed(service, fleet),
    )


def _replan_under_ceilings(
    fleet: FleetInputs, planned_services: dict[ServiceKey, PlannedService]
) -> Collection[ServiceKey]:
    """Replan the services that share a ceiling that binds or has stopped binding, and return them."""
    if not exceeds_any_ceiling(
        fleet.ceilings,
        [planned_service.unconstrained_load_by_ceiling for planned_service in planned_services.values()],
    ):
        unconstrained = with_group_members(
            [
                key
                for key, planned_service in planned_services.items()
                if planned_service.was_solved_under_ceilings
            ],
            fleet.services,
            fleet.services,
        )
        planned_services |= _plan_services(fleet, unconstrained, {})
        return unconstrained
    constrained = with_group_members(
        [
            key
            for key, planned_service in planned_services.items()
            if planned_service.unconstrained_load_by_ceiling or planned_service.was_solved_under_ceilings
        ],
        fleet.services,
        fleet.services,
    )
    services = [
        member
        for member in _isolated_candidates(fleet, constrained)[0]
        if not planned_services[member[0].key].error
    ]
    flows: Mapping[ServiceKey, FlowsUnderCeilings] = {}
    with ErrorTrap() as shared:
        problems = {each.key: build_service_problem(each, candidates, fleet) for each, candidates in services}
        flows = solve_under_ceilings(
            {key: problem for key, problem in problems.items() if problem is not None}, fleet.ceilings
        )
    for service, candidates in services:
        key, trap = service.key, shared
        if not shared.error:
            with ErrorTrap() as trap:
                solved = _plan_one(fleet, service, candidates, None, flows.get(key))
        planned_services[key] = replace(
            _failed(fleet, key, trap.error) if trap.error else solved,
            unconstrained_load_by_ceiling=planned_services[key].unconstrained_load_by_ceiling,
            was_solved_under_ceilings=True,
        )
    return constrained


def _assemble_plan(
    fleet: FleetInputs,
    hosts: HostClaimIndex,
    service_plans: dict[str, ServicePlan],
    pending_plans: Iterable[ServicePlan],
) -> RoutingPlan:
    times = [plan.next_change_at for plan in pending_plans if plan.next_change_at is not None]
    demand_expiry = next_demand_expiry(fleet.world, fleet.demand)
    if demand_expiry is not None:
        times.append(demand_expiry)
    return RoutingPlan(
        position=fleet.world.position,
        plan_time=fleet.world.clock,
        services=service_plans,
        clusters={name: view.verdict for name, view in fleet.cluster_views.items()},
        next_change_at=min(times, default=None),
        foreign_hosts=hosts.foreign_hosts or msgspec.UNSET,
    )


def _has_checked_ceilings(plan_cache: PlanCache | None, fleet: FleetInputs) -> bool:
    """Return whether the cached plans were checked against the fleet's current ceilings."""
    return (
        plan_cache is not None
        and plan_cache.were_ceilings_checked
        and plan_cache.fleet.ceilings == fleet.ceilings
    )


def _services_to_replan(
    plan_cache: PlanCache | None,
    fleet: FleetInputs,
    hosts: HostClaimIndex,
    max_rebalanced_services: int | None,
) -> tuple[Collection[ServiceKey], Sequence[ServiceKey]]:
    """Return the services to replan now, in order, and those to defer."""
    if plan_cache is None or _affects_all_services(plan_cache.fleet, fleet):
        return fleet.services, ()
    urgent, deferrable = _outdated_services(plan_cache, fleet)
    urgent += _services_with_new_dead_addresses(plan_cache.fleet, fleet)
    urgent += filter(fleet.services.__contains__, hosts.services_changed_since(plan_cache.host_claims))
    waiting = dict.fromkeys(filter(fleet.services.__contains__, [*plan_cache.deferred_services, *deferrable]))
    # Services under shared ceilings are solved together.
    rebalanced = islice(waiting, None if fleet.ceilings else max_rebalanced_services)
    keys_to_replan = with_group_members(
        sorted({*urgent, *rebalanced}), plan_cache.fleet.services, fleet.services
    )
    for key in keys_to_replan:
        waiting.pop(key, None)
    return keys_to_replan, tuple(waiting)


def _services_with_new_dead_addresses(before: FleetInputs, after: FleetInputs) -> list[ServiceKey]:
    is_same = before.dead_addresses == after.dead_addresses
    if is_same and (not after.dead_addresses or before.health_check_voters == after.health_check_voters):
        return []
    return [
        key
        for key, service in after.services.items()
        if service.spec.has_checks
        and any(awaits_votes(each.world, key, each.health_check_voters) for each in (before, after))
    ]


def _affects_all_services(before: FleetInputs, after: FleetInputs) -> bool:
    return (
        not after.world.clock >= before.world.clock
        or before.cluster_views.keys() != after.cluster_views.keys()
        or (before.costs is not after.costs and before.costs.row_by_source != after.costs.row_by_source)
        # Residency and the spreading of unlocated clients depend on the map, even if no cost does.
        or (before.client_map is not after.client_map and before.client_map != after.client_map)
        or before.world.lineage != after.world.lineage
        or before.ceilings.keys() != after.ceilings.keys()
    )


def _changed_service_maps(
    world: World, old_world: World
) -> list[tuple[Mapping[ServiceKey, object], Mapping[ServiceKey, object]]]:
    """Return the new and the old version of each changed map that has an entry for a service."""
    versions = (
        (world.services, old_world.services),
        (world.service_ledgers, old_world.service_ledgers),
        (world.rollouts, old_world.rollouts),
        (world.active, old_world.active),
        (world.target_votes, old_world.target_votes),
    )
    return [(new, old) for new, old in versions if new is not old]


def _outdated_services(
    plan_cache: PlanCache, fleet: FleetInputs
) -> tuple[list[ServiceKey], list[ServiceKey]]:
    """Return the services that must be replanned now, and those that only new costs or demand affect."""
    old_fleet = plan_cache.fleet
    world = fleet.world
    old_world = plan_cache.fleet.world
    updated_clusters = changed_clusters(old_fleet, fleet)
    services_with_new_demand = changed_services(old_fleet.demand, fleet.demand)
    cost_changes = CostChanges(old_fleet.costs, fleet.costs)
    updated_overrides = changed_overrides(old_fleet, fleet)
    changed_maps = _changed_service_maps(world, old_world)
    has_new_voters = old_fleet.health_check_voters != fleet.health_check_voters
    is_fleet_wide = updated_clusters or updated_overrides or old_fleet.costs is not fleet.costs
    # A source's region decides which clusters a residency policy allows.
    may_defer = world.documents is old_world.documents
    urgent = []
    deferrable = []
    keys_to_check = (
        fleet.services if is_fleet_wide else _services_to_check(plan_cache, fleet, services_with_new_demand)
    )
    for key in keys_to_check:
        resource = fleet.services[key]
        planned = plan_cache.planned_services.get(key)
        if (
            planned is None
            or not planned.is_complete
            or planned.error
            or resource is not old_fleet.services.get(key)
            or any(new.get(key) is not old.get(key) for new, old in changed_maps)
            or (has_new_voters and key in world.target_votes)
            or _is_due(planned, old_world, world)
            or (updated_clusters and not updated_clusters.isdisjoint(planned.cluster_names))
            or (
                updated_overrides
                and any(
                    _override_applies(override, resource, planned.cluster_names)
                    for override in updated_overrides
                )
            )
            or _may_have_gray_failure_step(
                fleet,
                old_world,
                key,
                planned,
                has_new_demand=bool(services_with_new_demand) and str(key) in services_with_new_demand,
            )
        ):
            urgent.append(key)
        elif (
            services_with_new_demand
            and resource.spec.capacity is not None
            and str(key) in services_with_new_demand
        ) or cost_changes.affects(resource, planned.cluster_names):
            if may_defer and planned.ledger_write is None:
                deferrable.append(key)
            else:
                urgent.append(key)
    return urgent, sorted(deferrable)


def _services_to_check(
    plan_cache: PlanCache, fleet: FleetInputs, services_with_new_demand: Iterable[str]
) -> Iterable[ServiceKey]:
    """Return the services that may need replanning while clusters, costs and overrides are unchanged."""
    old_fleet = plan_cache.fleet
    world = fleet.world
    keys = {*plan_cache.services_to_recheck, *changed_keys(fleet.services, old_fleet.services)}
    for field_name in _PER_SERVICE_FIELDS:
        keys |= changed_keys(getattr(world, field_name), getattr(old_fleet.world, field_name))
    if old_fleet.health_check_voters != fleet.health_check_voters:
        keys.update(world.target_votes)
    for service_name in services_with_new_demand:
        namespace, _, name = service_name.partition("/")  # a load report may hold any text
        keys.add(ServiceKey(namespace, name))
    return keys & fleet.services.keys()


def _may_have_gray_failure_step(
    fleet: FleetInputs, old_world: World, key: ServiceKey, planned: PlannedService, *, has_new_demand: bool
) -> bool:
    with ErrorTrap():
        return _has_gray_failure_step(fleet, old_world, key, planned, has_new_demand=has_new_demand)
    return True  # Planning the service reports the error.


def _has_gray_failure_step(
    fleet: FleetInputs,
    old_world: World,
    key: ServiceKey,
    planned_service: PlannedService,
    *,
    has_new_demand: bool,
) -> bool:
    """Return whether signals or time lead to another ledger write. If not, the service is not replanned."""
    world = fleet.world
    resource = fleet.services[key]
    ledger = world.service_ledgers.get(key)
    recorded_impairments = ledger.impaired if ledger is not None and ledger.impaired else {}
    has_changed = has_new_demand or world.signals.get(key) is not old_world.signals.get(key)
    impairments_to_check = recorded_impairments.values() if world.clock != old_world.clock else ()
    if not has_changed and not any(
        may_be_due(impairment, old_world.clock, world.clock) for impairment in impairments_to_check
    ):
        return False
    if planned_service.ledger_write is not None:
        return True
    if ledger is not None and relieve_overload(world, key, resource.spec, ledger)[0] != ledger:
        return True
    if ledger is not None and len(ledger.declined) > 1:
        failing = review_failing_requests(fleet.service_inputs(key), world.current_signals(key))
        if failing != (ledger.failing_requests or ()):
            return True
    if not needs_review(world, key, resource.spec):
        return False
    group = with_group_members([key], fleet.services, fleet.services) if resource.spec.group else [key]
    members = _with_candidates([fleet.service_inputs(member_key) for member_key in group], fleet)
    service, candidates = next(member for member in members if member[0].key == key)
    return review_impairments(service, candidates, fleet, planned_service.plan) != recorded_impairments


def _is_due(planned_service: PlannedService, old_world: World, world: World) -> bool:
    """Return whether a scheduled change is due, or the proposed write has an outdated time or revision."""
    write = planned_service.ledger_write
    if write is not None and (world.clock != old_world.clock or is_outdated(write, world)):
        return True
    due_at = planned_service.plan.next_change_at
    return due_at is not None and world.clock >= due_at


def _override_applies(
    override: Override, resource: GlobalService, service_cluster_names: Collection[str]
) -> bool:
    may_apply = (
        bool(resource.spec.targets)
        if is_address_or_host_name(override.cluster)
        else override.cluster in service_cluster_names
    )
    return may_apply and override.service in ("", str(resource.service))
