# SPDX-License-Identifier: Apache-2.0
"""The interface between the drill runner and the managers, and helpers that interpret their status.

`gtm drill run` implements it over HTTP. Scheduled drills implement it inside the manager.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import zip_longest
from typing import Protocol

import msgspec

from gtm.drill.records import Direction, DrillRecoveryProgress, DrillScope, Event, State
from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import BackendFault, ClockFault, CutFault, ProcessFault, SwitchoverFault
from gtm.model.document.drill_recovery import RecoveryFault
from gtm.model.ids import Digest, Sentence
from gtm.model.incident import Incident, IncidentSeverity, is_about
from gtm.model.incident_kinds import Trait, has_trait
from gtm.model.override import Action
from gtm.model.reason import NO_HEALTHY_CLUSTER_REASONS
from gtm.model.route_key import RouteKey

RESTORED_TOLERANCE_POINTS = 3
"""A share counts as restored within this many percentage points of its original value."""
MANAGER_TIMEOUT_S = 4.0
"""Timeout for a manager request, after which the drill tries another manager."""
SharesBySource = Mapping[str, Mapping[str, int]]
"""Percent by `service from source` and cluster."""


_CLUSTER_PROCESSES = {"gateway", "backend", "agent"}


class GatewayConfigSyncStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A gateway as the status shows it."""

    gateway: str
    """The gateway's name."""
    state: str
    """The gateway's sync state, such as `SYNCED`."""
    applied: Digest
    """Identifies the configuration that the gateway has accepted."""


class _StatusOverride(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of an override in a manager's status that a drill uses."""

    id: str = ""
    cluster: str = ""
    action: str = ""
    service: str = ""
    owner: str = ""
    reason: str = ""


class DrillFleetStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of a manager's status that a drill uses."""

    alarms: tuple[Sentence, ...] = ()
    """The text of each active alert."""
    settled: bool = False
    """Whether the managers have converged."""
    digests: dict[str, object] = {}
    """Digests of the manager's plan and outputs, by name."""
    gateways: tuple[GatewayConfigSyncStatus, ...] = ()
    incidents: tuple[Incident, ...] = ()
    """One for each of `alarms`."""
    overrides: tuple[_StatusOverride, ...] = ()

    def describe_other_drains(self, state: State) -> list[str]:
        """Name the operators' overrides that keep the drill's clusters out of rotation after it ends."""
        services = state.scope.services if state.scope else None
        return [
            f"{each.cluster} does not return{each.service and f' for {each.service}'}, because "
            f"{each.owner}'s {each.action} stays in effect ({each.reason}); see `gtm override list`"
            for each in self.overrides
            if each.cluster in state.clusters
            and each.action in (Action.DRAIN, Action.FORCE_DOWN)
            and not each.id.startswith(state.id)
            and (not each.service or services is None or each.service in services)
        ]

    def blocking_alerts(
        self, preexisting_incidents: Sequence[Incident] = ()
    ) -> list[tuple[str, Incident | None]]:
        """Return the alerts that make a drill unsafe, each with its incident if the manager sent one.

        The `preexisting_incidents` are omitted, unless they have become worse.
        """
        pairs = zip_longest(self.alarms, self.incidents[: len(self.alarms)])
        return [
            (alert, incident)
            for alert, incident in pairs
            if not incident
            or not (has_trait(incident, Trait.ALLOWS_DRILL) or _is_among(incident, preexisting_incidents))
        ]

    def accepted_incidents(self, spec: DrillPlanSpec, *, is_lab: bool) -> list[Incident]:
        """Return the incidents that count as the steady state of a drill that starts now.

        A drill that disrupts gtm's own processes needs all of them to run.
        """
        needs_all_processes = may_disrupt_managers(spec, is_lab=is_lab) or _stops_dns(spec)
        return [
            incident
            for incident in self.incidents
            if incident.may_be_intended and not (needs_all_processes and incident.kind == "process-down")
        ]

    def unrelated_incidents(self, scope: DrillScope | None) -> list[Incident]:
        """Return the incidents that would block a drill, but lie outside its scope."""
        incidents = (incident for _, incident in self.blocking_alerts() if incident)
        return [incident for incident in incidents if scope and not _is_related(incident, scope)]

    def is_blocked_unless_forced(self, scope: DrillScope | None, accepted: Sequence[Incident]) -> bool:
        """Return whether alerts block the drill, but would not block a forced one."""
        forced = self.without(
            self.unrelated_incidents(scope and msgspec.structs.replace(scope, is_forced=True))
        )
        unforced = self.without(self.unrelated_incidents(scope))
        return bool(unforced.blocking_alerts(accepted)) and not forced.blocking_alerts(accepted)

    def without(self, ignored_incidents: Sequence[Incident]) -> DrillFleetStatus:
        """Return the status without these incidents, except for those that have become worse."""
        known = {incident.id: incident for incident in ignored_incidents}
        ignored = {
            index
            for index, incident in enumerate(self.incidents)
            if incident.id in known and not _is_worse(incident, known[incident.id])
        }
        return msgspec.structs.replace(
            self,
            alarms=tuple(alert for index, alert in enumerate(self.alarms) if index not in ignored),
            incidents=tuple(each for index, each in enumerate(self.incidents) if index not in ignored),
        )


def _is_related(incident: Incident, scope: DrillScope) -> bool:
    if has_trait(incident, Trait.CONTROL_PLANE) or not (incident.services or incident.clusters):
        return True
    shared_clusters = set(incident.clusters) & set(scope.clusters)
    if not incident.services:
        return bool(shared_clusters)
    # Another service's failure in one cluster may be the first sign that the cluster is unhealthy. An
    # incident whose subject is a service only lists where that service runs.
    is_about_cluster = any(incident.id == f"{incident.kind}/{name}" for name in shared_clusters)
    return not set(incident.services).isdisjoint(scope.services) or (is_about_cluster and not scope.is_forced)


def _is_worse(incident: Incident, before: Incident) -> bool:
    return (
        not set(incident.services) <= set(before.services)
        or not set(incident.clusters) <= set(before.clusters)
        or (incident.severity is IncidentSeverity.CRITICAL and before.severity is not incident.severity)
        or (before.may_be_intended and not incident.may_be_intended)
    )


def _is_among(incident: Incident, preexisting_incidents: Sequence[Incident]) -> bool:
    return incident.may_be_intended and any(
        incident.id == known.id and set(incident.services) <= set(known.services)
        for known in preexisting_incidents
    )


def _stops_dns(spec: DrillPlanSpec) -> bool:
    faults = (action.provider for action in spec.method)
    return any(isinstance(fault, ProcessFault | ClockFault) and fault.process == "dns" for fault in faults)


class DrillControl(Protocol):
    """Manager operations for one drill. All may raise GtmError, such as StoreUnavailable or GuardRefused."""

    async def begin(self) -> State:
        """Take the lock."""
        ...

    async def approved(self, drill_id: str) -> str:
        """Return the approver, or an empty string."""
        ...

    async def enter(self, drill_id: str, phase_number: int) -> Sequence[str]:
        """Repeat the safety checks, then apply the phase's overrides and agent faults and describe them."""
        ...

    async def beat(
        self, drill_id: str, phase: str, all_events: Sequence[Event], progress: Mapping[str, object]
    ) -> str:
        """Send a heartbeat. Return the reason to abort, or an empty string."""
        ...

    async def recover(self, drill_id: str, direction: Direction) -> DrillRecoveryProgress:
        """Start a run of the drill's RecoveryPlan unless it has started, and return its progress."""
        ...

    async def restore(self, drill_id: str, *, at_once: bool = False) -> None:
        """Remove the drill's overrides. With `at_once`, healthy sites return without a ramp."""
        ...

    async def finish(self, drill_id: str, outcome: str, report: Mapping[str, object]) -> None: ...

    async def status(self) -> DrillFleetStatus: ...

    async def targets(self) -> SharesBySource:
        """Return the current traffic split of every source."""
        ...

    async def unserved(self, service: str) -> Sequence[str]:
        """Sources of a service for which the plan has no healthy cluster."""
        ...


def unserved_sources(routes: Iterable[Mapping[str, object]], *, has_hosts: bool = True) -> list[str]:
    """Return the sources whose routes have no target, or only last-resort targets."""
    sources = []
    for route in routes:
        targets = route.get("targets", ())
        source = route["source"]
        assert isinstance(targets, Sequence)
        assert isinstance(source, Mapping)
        if source["kind"] == "clients" and not has_hosts:
            continue  # The service is not in DNS.
        if not targets or all(
            target["because"]["reason"] in NO_HEALTHY_CLUSTER_REASONS for target in targets
        ):
            sources.append(f"{source['kind']}:{source['name']}")
    return sources


def unexplained_alerts(
    status: DrillFleetStatus,
    spec: DrillPlanSpec,
    *,
    is_lab: bool,
    preexisting_incidents: Sequence[Incident] = (),
) -> list[str]:
    """Return the active alerts that the drill cannot have caused.

    A drill that disrupts managers expects etcd alerts. A process fault without a cluster explains all others.
    Slow or failing backends explain an impaired cluster and a service's errors.
    """
    faults = [action.provider for action in spec.method]
    affected_clusters = {*spec.clusters, *(fault.peer for fault in faults if isinstance(fault, CutFault))}
    affected_clusters |= {fault.to for fault in faults if isinstance(fault, SwitchoverFault | RecoveryFault)}
    may_hit_any_cluster = any(
        isinstance(fault, ProcessFault | ClockFault)
        and fault.process in _CLUSTER_PROCESSES
        and not fault.cluster
        for fault in faults
    )
    has_clock_fault = any(isinstance(fault, ClockFault) for fault in faults)
    has_backend_fault = any(isinstance(fault, BackendFault) for fault in faults)
    unexplained = []
    for alert, incident in status.blocking_alerts(preexisting_incidents):
        if incident is None:
            unexplained.append(alert)
            continue
        kind = incident.kind
        subjects = incident.clusters or [
            name for name in affected_clusters if name and is_about(incident, name)
        ]
        is_silence_expected = may_disrupt_managers(spec, is_lab=is_lab) or (
            _stops_dns(spec) and kind == "process-down"
        )
        is_explained = (
            not affected_clusters.isdisjoint(subjects)
            or (has_trait(incident, Trait.PROCESS_LOSS) and is_silence_expected)
            or (may_hit_any_cluster and not kind.startswith("etcd-"))
            or (kind == "clock-skew" and has_clock_fault)
            or (kind in ("impaired", "service-errors") and has_backend_fault)
            or (kind == "service-errors" and spec.recovery is not None)
        )
        if not is_explained:
            unexplained.append(alert)
    return unexplained


def may_disrupt_managers(spec: DrillPlanSpec, *, is_lab: bool) -> bool:
    """Return whether the drill may make managers unreachable. Outside a lab, cuts affect only gateways."""
    faults = (action.provider for action in spec.method)
    return any(
        (is_lab and isinstance(fault, CutFault))
        or (isinstance(fault, ProcessFault | ClockFault) and fault.process in {"etcd", "manager"})
        for fault in faults
    )


def shares_in_scope(shares: SharesBySource, scope: DrillScope | None) -> SharesBySource:
    """Return the shares of the drill's services. Other services may fail over or return meanwhile."""
    if scope is None:
        return shares
    services = set(scope.services)
    return {label: split for label, split in shares.items() if RouteKey.parse(label).service in services}


def unrestored_shares(
    shares_before: SharesBySource, current_shares: SharesBySource, affected_clusters: Iterable[str]
) -> list[str]:
    """Describe each share of `affected_clusters` that has not returned to its value in `shares_before`."""
    descriptions = []
    for label, shares in shares_before.items():
        for name in affected_clusters:
            percent_before = shares.get(name, 0)
            percent_now = current_shares.get(label, {}).get(name, 0)
            if abs(percent_before - percent_now) > RESTORED_TOLERANCE_POINTS:
                descriptions.append(f"{label} sends {percent_now} % to {name}, was {percent_before} %")
    return descriptions
