# SPDX-License-Identifier: Apache-2.0
"""Computes how a change of resources changes the records of single-active services. Pure.

A change of resources never moves the active cluster. It records the cluster that already serves, or fails.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from gtm.control.writes.leader_mode import mode_change_findings, unsupported_checks
from gtm.health.target_checks import service_checks
from gtm.model.document import Document, GlobalService
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.multicluster_service import Export
from gtm.model.persistent_map import Map
from gtm.model.plan import RoutingPlan, ServicePlan
from gtm.model.problem import Problem
from gtm.model.release import MINIMUM_VERSION
from gtm.model.single_active import NO_CHECK, ActiveRecord
from gtm.model.world import World
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.running_versions import describe_too_old, too_old_gateways, too_old_processes
from gtm.routing.compute import compute_plan
from gtm.routing.shares.failover_groups import with_group_members
from gtm.routing.single_active.commands import move_command, plans_by_database, run_command
from gtm.routing.single_active.following import single_active_groups
from gtm.store import codec, keys
from gtm.store.protocol import Compare, Delete, Put

_PATH = "spec.routing.singleActive"
_MAX_RECORDS = 60
_FROM_BACKUP = "backup"
"""A lineage ID that no store has, so the record needs an operator's confirmation."""


@dataclass(slots=True)
class ActiveRecordChanges:
    """The writes that go into the transaction of the resources."""

    records: dict[ServiceKey, ActiveRecord] = field(default_factory=dict)
    outdated: list[ServiceKey] = field(default_factory=list)
    """The services that turn the setting on while a record is left from an earlier time."""
    unused: list[ServiceKey] = field(default_factory=list)
    """The services whose records are no longer needed."""
    errors: list[Finding] = field(default_factory=list)
    """Why the change is rejected, even if it is forced."""
    findings: list[Finding] = field(default_factory=list)

    def compares(self, world: World) -> list[Compare]:
        """A failover since the adoption would have changed the service's ledger."""
        compared = [keys.active(service) for service in self.records]
        compared += [keys.service_ledger(service) for service in self.records if service not in world.active]
        return [Compare(key, world.revisions.get(key, 0)) for key in compared]

    def take_excess(self, world: World) -> list[tuple[str, bytes | None]]:
        """Remove and return the new records if there are so many that a bulk change must stage them."""
        if len(self.records) <= _MAX_RECORDS:
            return []
        new = [service for service in self.records if keys.active(service) not in world.revisions]
        return [(keys.active(service), codec.encode(self.records.pop(service))) for service in new]

    def operations(self) -> list[Put | Delete]:
        """Return the writes that are safe to make before the resources change."""
        puts = [Put(keys.active(service), codec.encode(record)) for service, record in self.records.items()]
        return [*puts, *(Delete(keys.active(service)) for service in self.outdated)]


def plan_active_records(
    world: World,
    documents: Sequence[Document],
    keys_to_delete: Collection[DocumentKey],
    change_id: str = "",
    *,
    is_restore: bool = False,
) -> ActiveRecordChanges:
    """Plan the records for writing `documents` and deleting `keys_to_delete`."""
    written = {document.service: document for document in documents if isinstance(document, GlobalService)}
    before = world.global_services()
    if not world.active and not any(map(_is_single_active, [*written.values(), *map(before.get, written)])):
        return ActiveRecordChanges()
    deleted = {ServiceKey(key.namespace, key.name) for key in keys_to_delete if key.kind == "GlobalService"}
    after = {key: service for key, service in (before | written).items() if key not in deleted}
    planner = _RecordPlanner(world, before, after, change_id, is_restore)
    for group in single_active_groups(after):
        if not written.keys().isdisjoint(group):
            planner.plan_group(group)
    for service in written.values():
        planner.check_service(service)
    planner.check_removals(documents, keys_to_delete)
    planner.changes.unused = [
        key
        for key in sorted({*written, *deleted})
        if key in world.active and not _is_single_active(after.get(key))
    ]
    return planner.changes


def check_single_active_deletions(world: World, keys_to_delete: Collection[DocumentKey]) -> Iterator[Problem]:
    """Yield a failed safety check for each single-active service that an implicit service would replace."""
    for key in keys_to_delete:
        service = world.documents.get(key)
        if not (isinstance(service, GlobalService) and _is_single_active(service)):
            continue
        reports = world.services.get(service.service, Map())
        if any(isinstance(report.export, Export) or report.hosts for report in reports.values()):
            yield Problem(
                "is still exported, so an implicit service would replace it and open the passive "
                f"clusters: first remove its exports, or {_PATH}",
                subject=str(key),
            )


@dataclass(slots=True)
class _RecordPlanner:
    world: World
    before: Mapping[ServiceKey, GlobalService]
    after: Mapping[ServiceKey, GlobalService]
    change_id: str
    is_restore: bool
    changes: ActiveRecordChanges = field(default_factory=ActiveRecordChanges)

    def plan_group(self, group: Sequence[ServiceKey]) -> None:
        stored = {key: record for key in group if (record := self._stored_record(key))}
        joining = [key for key in group if self._changes_membership(key)]
        if not joining:
            # A wiped store gets its records back with the resources. They keep their old lineage.
            self.changes.records |= {
                key: stored[key] for key in stored if keys.active(key) in self.world.held
            }
            return
        service = self.after[joining[0]]
        clusters = {record.cluster for record in stored.values() if record.cluster}
        clusters |= self._serving_clusters([key for key in joining if self._is_load_balanced(key)])
        if any(record.switchover for record in stored.values()):
            self._reject_during_switchover(service)
        elif len(clusters) > 1:
            subject = f"group {service.spec.group}" if len(group) > 1 else str(service.service)
            message = f"{subject} is served by {', '.join(sorted(clusters))}, but only one may be active"
            plan = next(filter(None, map(plans_by_database(self.world).get, group)), None)
            command = run_command(plan) if plan else "gtm switchover"
            hint = f"first move all traffic to one cluster, with `gtm drain` or `{command}`"
            self.changes.errors.append(finding_on(Severity.ERROR, service, _PATH, message, hint))
        elif record := self._shared_record(min(clusters, default=""), stored.values()):
            # Rewriting every member's record fails a concurrent move that does not know the new member.
            self.changes.records |= dict.fromkeys(group, record)
        else:
            self.changes.outdated += [key for key in group if key in self.world.active]

    def check_service(self, service: GlobalService) -> None:
        key = service.service
        stored = self._stored_record(key)
        if not _is_single_active(service):
            if stored and stored.switchover:
                self._reject_during_switchover(service)
            return
        previous = self.before.get(key)
        if not _is_single_active(previous) or _follows_leader(service) > _follows_leader(previous):
            self._check_support(service)
        if stored and stored.switchover and _follows_leader(service) != _follows_leader(previous):
            self._reject_during_switchover(service)
        if not self.changes.errors:
            self.changes.findings += self._findings(service, self.changes.records.get(key, stored))
            self.changes.findings += mode_change_findings(self.world, previous or service, service)
            self.changes.findings += _unused_check(self.world, previous, service)

    def _check_support(self, service: GlobalService) -> None:
        if old := describe_too_old(too_old_processes(self.world), too_old_gateways(self.world)):
            message = f"these are older than {MINIMUM_VERSION}, and may not enforce it: {', '.join(old)}"
            hint = "first upgrade each process, and restart each gateway with a new bootstrap"
            self.changes.errors.append(finding_on(Severity.ERROR, service, _PATH, message, hint))
        if _follows_leader(service) and not self.is_restore:
            self.changes.errors += unsupported_checks(self.world, service)

    def check_removals(self, documents: Sequence[Document], keys_to_delete: Collection[DocumentKey]) -> None:
        """Check where each service that loses the setting would send its traffic."""
        removed = [
            key
            for key, service in self.after.items()
            if _is_single_active(self.before.get(key))
            and not _is_single_active(service)
            and service.spec.mode != "observe"
        ]
        if not removed:
            return
        resources = {key: stored for key, stored in self.world.documents.items() if key not in keys_to_delete}
        resources |= {document.key: document for document in documents}
        plan = _plan_services(self.world.evolve(documents=Map(resources)), removed)
        for key in removed:
            self.changes.findings.append(self._removal_finding(self.after[key], plan.services[str(key)]))

    def _removal_finding(self, service: GlobalService, plan: ServicePlan) -> Finding:
        record = self._stored_record(service.service)
        active = record.cluster if record else ""
        reached = {name for route in plan.routes for name in route.weights}
        reached |= {fallback.cluster for route in plan.routes for fallback in route.fallbacks}
        if service.spec.headless:  # Its clients reach endpoints without a route.
            reached |= {name for name in plan.clusters if _may_serve(self.world, service, name)}
        if reached <= {active} or (not active and len(reached) == 1):
            message = "is removed, so passive clusters open and may get traffic later"
            return finding_on(Severity.WARNING, service, _PATH, message)
        message = f"is removed, so {', '.join(sorted(reached - {active}))} would open and could take writes"
        hint = f"set spec.routing.policy.allowedClusters: [{active or 'CLUSTER'}] in the same change"
        return finding_on(Severity.ERROR, service, _PATH, message, hint)

    def _findings(self, service: GlobalService, record: ActiveRecord | None) -> Iterator[Finding]:
        key, world = service.service, self.world
        command = f"`{move_command(world, key)}`"
        if record is None or not (record.cluster or record.switchover):
            mode = service.spec.routing.single_active
            if mode == "manual" or (record is not None and mode == "healthCheck"):
                message = "no cluster is active, so the service stays closed"
                yield finding_on(Severity.WARNING, service, _PATH, message, f"open it with {command}")
            return
        if self._is_load_balanced(key):
            yield finding_on(Severity.INFO, service, _PATH, f"{record.cluster} becomes the active cluster")
            if service.spec.ports and world.services.get(key):
                message = "requests and new connections can fail briefly while gateways apply this setting"
                yield finding_on(Severity.WARNING, service, _PATH, message, "turn it on when traffic is low")
            agents = world.witnesses().keys() & set(world.services.get(key, ()))
            if silent := sorted(agents.difference(world.heartbeats)):
                message = f"the agents of {', '.join(silent)} are silent, so they may not enforce it"
                yield finding_on(Severity.ERROR, service, _PATH, message, "start them first")
        previous = self.before.get(key)
        if previous and _may_serve(world, previous, record.cluster) > _may_serve(
            world, service, record.cluster
        ):
            message = f"this change excludes the active cluster {record.cluster}, and no other replaces it"
            yield finding_on(Severity.ERROR, service, _PATH, message, f"first run {command}")

    def _shared_record(self, cluster: str, stored: Collection[ActiveRecord]) -> ActiveRecord | None:
        lineage = self.world.lineage
        if matching := [record for record in stored if record.cluster == cluster]:
            # Joining a group does not confirm an old record.
            return min(matching, key=lambda record: lineage.has_all_writes_of(record.lineage_id))
        if not cluster and not self.is_restore:
            return None
        lineage_id = lineage.origin_id if cluster and not stored else _FROM_BACKUP
        return ActiveRecord(cluster=cluster, change_id=self.change_id, lineage_id=lineage_id)

    def _serving_clusters(self, services: Sequence[ServiceKey]) -> set[str]:
        if not services:
            return set()
        plan = _plan_services(self.world, services)
        return {
            name for key in services for route in plan.services[str(key)].routes for name in route.weights
        }

    def _stored_record(self, key: ServiceKey) -> ActiveRecord | None:
        return self.world.active.get(key) if _is_single_active(self.before.get(key)) else None

    def _is_load_balanced(self, key: ServiceKey) -> bool:
        service = self.before.get(key)
        return service is not None and service.spec.mode != "observe" and not _is_single_active(service)

    def _changes_membership(self, key: ServiceKey) -> bool:
        was_single_active = _is_single_active(self.before.get(key))
        return not was_single_active or self.before[key].spec.group != self.after[key].spec.group

    def _reject_during_switchover(self, service: GlobalService) -> None:
        message = "this setting and spec.group cannot change during a switchover"
        hint = "resume or abort it first; see `gtm status`"
        self.changes.errors.append(finding_on(Severity.ERROR, service, _PATH, message, hint))


def _plan_services(world: World, services: Sequence[ServiceKey]) -> RoutingPlan:
    """Plan only these services and their groups."""
    resources = world.global_services()
    planned = with_group_members(services, resources, resources)
    documents = {
        key: document
        for key, document in world.documents.items()
        if not isinstance(document, GlobalService) or document.service in planned
    }
    return compute_plan(world.evolve(documents=Map(documents)))[0]


def _unused_check(world: World, previous: GlobalService | None, service: GlobalService) -> Iterator[Finding]:
    """Agents do not run a GlobalService's check, so a replica without its own check would pass."""
    spec = service.spec
    if not spec.has_checks:
        return
    reports = world.services.get(service.service, Map())
    unchecked = {name for name, report in reports.items() if report.unsupported_check == NO_CHECK}
    unchecked -= {check.cluster for check in service_checks(world, service)}
    if not unchecked and (reports or spec.targets):
        return
    message = "checks only targets and external load balancers, not the endpoints of agents"
    if unchecked:
        message += f", so nothing identifies the leader in {', '.join(sorted(unchecked))}"
    is_stored = previous and _is_single_active(previous) and previous.spec.checks == spec.checks
    hint = "put it in the Service's annotation gtm.internal/health-check, or in health_check of services.yaml"
    severity = Severity.ERROR if unchecked and not is_stored else Severity.WARNING
    yield finding_on(severity, service, f"spec.{spec.check_path(next(iter(spec.checks)))}", message, hint)


def _is_single_active(service: GlobalService | None) -> bool:
    return service is not None and service.spec.routing.single_active is not None


def _follows_leader(service: GlobalService | None) -> bool:
    return service is not None and service.spec.routing.single_active == "leader"


def _may_serve(world: World, service: GlobalService, cluster: str) -> bool:
    resource, policy = world.clusters().get(cluster), service.spec.routing.policy
    if policy is not None and policy.forbids(cluster, resource.spec.locality.region if resource else ""):
        return False
    has_targets = any(target.cluster == cluster for target in service.spec.targets or ())
    return has_targets or cluster in world.services.get(service.service, ())
