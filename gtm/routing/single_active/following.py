# SPDX-License-Identifier: Apache-2.0
"""Decides when a service's record follows its database's leader to another cluster.

Invariant: with `healthCheck`, the record moves only to a cluster in which all of the group's services pass,
and only while each other cluster is known to fail for at least one of them.

It holds because a check has three results, and an unknown result blocks the move just as a second passing
cluster does. A silent agent that last reported a pass is unknown until its cluster is LOST or forced down,
and so is a report that cannot be read. A cluster without a report or a target has no writer to reach.
The record stays while another writer may be deciding: during a switchover or a rival takeover.
A record from before a takeover or restore may be outdated, so it waits for an operator.

With `leader`, the record is only a preference, so one passing cluster is enough, and an old record may move.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum

from gtm.health.overrides import resolve_overrides
from gtm.health.target_quorum import DnsDestination
from gtm.model.document import GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.plan import Liveness
from gtm.model.single_active import ActiveRecord
from gtm.model.world import World
from gtm.routing.inputs.fleet import FleetInputs
from gtm.routing.inputs.service import ServiceInputs
from gtm.store import keys


class _CheckResult(IntEnum):
    FAILS = 0
    UNKNOWN = 1
    PASSES = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderChange:
    """A group's move to `cluster`."""

    services: tuple[ServiceKey, ...]
    previous: str
    cluster: str

    def record(self, world: World, change_id: str) -> ActiveRecord:
        return ActiveRecord(cluster=self.cluster, change_id=change_id, lineage_id=world.lineage.origin_id)


def single_active_groups(services: Mapping[ServiceKey, GlobalService]) -> list[list[ServiceKey]]:
    """Return each set of services that shares one active cluster."""
    groups: dict[tuple[str, str, str], list[ServiceKey]] = {}
    for key, service in services.items():
        if service.spec.routing.single_active:
            group = service.spec.group or ""
            groups.setdefault((key.namespace, group, "" if group else key.name), []).append(key)
    return list(groups.values())


def group_members(world: World, key: ServiceKey) -> list[ServiceKey]:
    """Return the services that share an active cluster with `key`, including it."""
    return next((group for group in single_active_groups(world.global_services()) if key in group), [key])


def passing_clusters(service: ServiceInputs) -> list[str]:
    """Return the clusters whose health check is known to pass now."""
    return [name for name in service.cluster_names if _check_result(service, name) is _CheckResult.PASSES]


def leader_changes(fleet: FleetInputs) -> Iterator[LeaderChange]:
    """Yield the moves that are due."""
    world = fleet.world
    if world.rivals:
        return
    for group in single_active_groups(fleet.services):
        if not all(_follows_checks(world, fleet.services[key]) for key in group):
            continue
        services = [fleet.service_inputs(key) for key in group]
        is_preference = services[0].spec.routing.single_active == "leader"
        if not is_preference and any(_has_unreadable_report(fleet, key) for key in group):
            continue
        leader = _only_passing_cluster(services[0]) if is_preference else _leader(services)
        recorded = {world.active[key].cluster if key in world.active else "" for key in group}
        if leader and (recorded != {leader} or not services[0].is_active_record_current):
            yield LeaderChange(
                services=tuple(group), previous=max(recorded - {leader}, default=leader), cluster=leader
            )


def _follows_checks(world: World, service: GlobalService) -> bool:
    store_keys = (keys.active(service.service), keys.document(service.key))
    mode = service.spec.routing.single_active
    if mode == "manual" or any(key in world.rejected or key in world.held for key in store_keys):
        return False
    record = world.active.get(service.service)
    if record is None:
        return True
    return not record.switchover and (mode == "leader" or world.lineage.has_all_writes_of(record.lineage_id))


def _has_unreadable_report(fleet: FleetInputs, service: ServiceKey) -> bool:
    """Return whether a cluster may pass unseen. The last good report, if there is one, is outdated."""
    world = fleet.world
    return any(
        keys.service_report(name, service) in world.rejected
        and view.verdict.liveness is not Liveness.LOST
        and not resolve_overrides(fleet.stored_overrides.get(name, ()), str(service), world.clock).down(None)
        for name, view in fleet.cluster_views.items()
    )


def _only_passing_cluster(service: ServiceInputs) -> str:
    passing = [name for name in passing_clusters(service) if may_open(service, name)]
    return passing[0] if len(passing) == 1 else ""


def _leader(group: Sequence[ServiceInputs]) -> str:
    results = {
        name: min(_check_result(service, name) for service in group) for name in group[0].cluster_names
    }
    candidates = [name for name, result in results.items() if result is not _CheckResult.FAILS]
    if len(candidates) != 1 or results[candidates[0]] is not _CheckResult.PASSES:
        return ""
    return candidates[0] if all(may_open(service, candidates[0]) for service in group) else ""


def may_open(service: ServiceInputs, cluster: str) -> bool:
    """Return whether the operator's settings and overrides let the cluster serve."""
    view, policy = service.cluster_views[cluster], service.spec.routing.policy
    is_forbidden = policy is not None and policy.forbids(cluster, view.region)
    return view.is_lifecycle_active and not is_forbidden and not service.active_overrides[cluster].down(None)


def _check_result(service: ServiceInputs, cluster: str) -> _CheckResult:
    results = []
    if cluster in service.report_by_cluster:
        results.append(_agent_result(service, cluster))
    if destinations := service.destinations_by_cluster.get(cluster):
        is_active = service.active_record is not None and service.active_record.cluster == cluster
        results.append(max(_address_result(address, is_active=is_active) for address in destinations.all))
    return min(results, default=_CheckResult.FAILS)


def _agent_result(service: ServiceInputs, cluster: str) -> _CheckResult:
    """A silent agent's gateways may still be open, so only a quorum or an operator overrules its report."""
    report, liveness = service.report_by_cluster[cluster], service.cluster_views[cluster].verdict.liveness
    if liveness is Liveness.LOST or report.healthy + report.degraded == 0:
        return _CheckResult.FAILS
    if liveness is Liveness.STALE:
        return _CheckResult.FAILS if service.active_overrides[cluster].down(None) else _CheckResult.UNKNOWN
    return _CheckResult.UNKNOWN if report.doubt else _CheckResult.PASSES


def _address_result(address: DnsDestination, *, is_active: bool) -> _CheckResult:
    if address.healthy:
        passes = address.has_passing_majority or not address.has_health_check
        return _CheckResult.PASSES if passes else _CheckResult.UNKNOWN
    # One failed check after a restart must not end the active cluster's turn.
    is_unknown = address.is_health_provisional and (is_active or not address.address_or_cname)
    return _CheckResult.UNKNOWN if is_unknown else _CheckResult.FAILS
