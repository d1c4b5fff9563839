# SPDX-License-Identifier: Apache-2.0
"""Publishes hosts to external DNS whenever the plan changes. Only the elected manager writes.

A publication is written shortly after a change, retried with backoff, and rechecked periodically to repair
drift. gtm.dns.publish computes the records. Publishing never delays planning.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from typing import Protocol

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge

from gtm.api.handlers.publications import PublicationView, RunDnsPublication
from gtm.dns.answer_table.service_inputs import service_dns
from gtm.dns.publish.desired import PublicationInputs
from gtm.dns.publish.external_dns_dir import DirectoryPublication
from gtm.dns.publish.lease import FLEET, PublisherIdentity, PublisherLeaseObservations
from gtm.dns.publish.report import Proposal, PublishFault
from gtm.dns.zone import Zone, ZoneError, zone_from_document
from gtm.health.target_quorum import awaits_first_check
from gtm.manager.outputs.publication_view import publication_view
from gtm.manager.planning.cycle import Cycle
from gtm.model.document import DnsPublication, DnsPublicationSpec, DnsZone
from gtm.model.errors import ConfigError
from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.policy.analysis.dns import conflicting_publications
from gtm.retry import Backoff
from gtm.store.leader_election import Election
from gtm.supervision import log_and_suppress
from gtm.waiting import wait_for_event

ROLE = "dns-publication"
DEBOUNCE_S = 0.1
FIRST_CHECKS_TIMEOUT_S = 30.0
RETRY_FIRST_S, RETRY_LAST_S = 0.5, 60.0
_NOT_SYNCED = "this manager is not synced with etcd, so its plan may be stale"

_log = structlog.get_logger()


class PublicationTarget(Protocol):
    def clear_cache(self) -> None:
        """Discard the cached state of the destination."""
        ...

    async def publish(
        self,
        inputs: PublicationInputs,
        *,
        recheck: bool = False,
        dry_run: bool = False,
        allow_mass_deletion: bool = False,
        may_write: Callable[[], bool],
    ) -> Proposal:
        """Update the destination, or with `dry_run` only return the changes. Raises PublishFault."""
        ...


def open_target(
    publication: DnsPublication, zone_leases: PublisherLeaseObservations | None = None
) -> PublicationTarget:
    spec = publication.spec
    if spec.dns_endpoint is not None:
        from gtm.dns.publish.kubernetes import KubernetesPublication

        target_class = DirectoryPublication if spec.dns_endpoint.kubernetes is None else KubernetesPublication
        return target_class(publication.metadata.name, spec, spec.dns_endpoint)
    # dnspython takes 0.1 s to import; most managers never need it.
    if spec.hosted_provider is not None:
        return _open_hosted(spec, zone_leases or PublisherLeaseObservations())
    target: PublicationTarget = import_module("gtm.dns.publish.rfc2136").ServerPublication(spec, spec.rfc2136)
    return target


def _open_hosted(spec: DnsPublicationSpec, zone_leases: PublisherLeaseObservations) -> PublicationTarget:
    from gtm.dns.publish.cloudflare import Cloudflare
    from gtm.dns.publish.hosted import HostedPublication
    from gtm.dns.publish.route53 import Route53

    if spec.route53 is not None:
        return HostedPublication(spec, Route53(spec, spec.route53), zone_leases)
    assert spec.cloudflare is not None
    return HostedPublication(spec, Cloudflare(spec, spec.cloudflare), zone_leases)


def publication_inputs(world: World, plan: RoutingPlan, publication: DnsPublication) -> PublicationInputs:
    services = world.global_services()
    created = {str(key): world.created.get(service.key, 0) for key, service in services.items()}
    client_map = world.client_map()
    zone = _own_zone(world, publication.spec.zone)
    return PublicationInputs(
        plan=plan,
        services=service_dns(services.values(), created),
        zones={zone.key: zone} if zone else {},
        client_map=client_map.spec if client_map else None,
    )


def _own_zone(world: World, zone_origin: str) -> Zone | None:
    """Return the oldest DnsZone with this origin, or None if it is missing or invalid."""
    zones: list[DnsZone] = [zone for zone in world.dns_zones() if zone.spec.origin == zone_origin]
    zones.sort(key=lambda zone: world.created.get(zone.key, 0))
    with suppress(ZoneError):  # the DNS output reports it
        return zone_from_document(zones[0]) if zones else None
    return None


def publications_by_age(world: World) -> list[DnsPublication]:
    """Return all publications, oldest first, with ties broken by name."""
    return sorted(
        world.dns_publications(),
        key=lambda publication: (world.created.get(publication.key, 0), publication.key),
    )


class PublicationOutput:
    """A planner output that runs all publications. `election` is the leader election for ROLE.

    Nothing is written while `is_synced_with_store` is false, such as after a start from the saved state.
    `publisher_identity` identifies this writer in the lease of a hosted zone.
    """

    def __init__(
        self,
        election: Election,
        registry: CollectorRegistry,
        is_synced_with_store: Callable[[], bool] = lambda: True,
        publisher_identity: PublisherIdentity = FLEET,
    ) -> None:
        self.election = election
        self._zone_leases = PublisherLeaseObservations(publisher_identity)
        self._is_synced = is_synced_with_store
        self._metrics = _PublicationMetrics(registry)
        self._cycle: Cycle | None = None
        self._runners: dict[str, _PublicationRunner] = {}
        self._conflicts: dict[str, str] = {}
        self._documents: object = None
        self._has_new_cycle = asyncio.Event()
        self._wake = asyncio.Event()

    def publish(self, cycle: Cycle) -> None:
        """Schedule a write if the plan or the resources have changed."""
        previous_cycle = self._cycle
        self._cycle = cycle
        self._has_new_cycle.set()
        if (
            previous_cycle is None
            or previous_cycle.plan_digest != cycle.plan_digest
            or previous_cycle.world.documents is not cycle.world.documents
        ):
            self._wake.set()

    async def run(self) -> None:
        """Run until cancelled. Joins the election only while there are publications."""
        campaign: asyncio.Task[None] | None = None
        self._documents = None
        self._runners = {}
        self._wake.set()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._follow_election())
            while True:
                await self._wake.wait()
                self._wake.clear()
                if self._cycle is None:
                    continue
                if self._cycle.world.documents is not self._documents:
                    self._documents = self._cycle.world.documents
                    self._reconcile(group, self._cycle.world)
                for runner in self._runners.values():
                    runner.set_cycle(self._cycle)
                if self._runners and campaign is None:
                    campaign = group.create_task(self.election.run())
                elif not self._runners and campaign is not None:
                    campaign.cancel()
                    campaign = None

    async def _run_after_first_checks(self, runner: "_PublicationRunner") -> None:
        """Wait a while for the first health checks, so that a start does not publish a dead target."""
        with suppress(TimeoutError):
            async with asyncio.timeout(FIRST_CHECKS_TIMEOUT_S):
                while self._cycle is None or awaits_first_check(self._cycle.world):
                    self._has_new_cycle.clear()
                    await self._has_new_cycle.wait()
        await runner.run()

    def views(self) -> list[PublicationView]:
        leader = self.election.holder.name if self.election.holder else ""
        views = [runner.view(leader) for runner in self._runners.values()]
        if self._cycle is not None:
            for publication in self._cycle.world.dns_publications():
                name = publication.metadata.name
                if name in self._conflicts:
                    error = f"older publication {self._conflicts[name]} has the same server, zone and owner"
                    views.append(publication_view(publication, leader, state="refused", error=error))
        return sorted(views, key=lambda view: view.name)

    @property
    def faults(self) -> list[str]:
        """Alerts from the manager that publishes."""
        if self.election.leading or self.election.holder is None:
            return self._own_alerts()
        return list(self.election.holder.notes)

    @property
    def findings(self) -> list[str]:
        """Messages about records that cannot be published. Only the elected manager has them."""
        findings = []
        for runner in self._runners.values():
            lines = (*runner.proposal.foreign, *runner.proposal.findings)
            findings += [f"DnsPublication {runner.name}: {line}" for line in lines]
        return findings

    def publish_function(self, publication_name: str) -> RunDnsPublication | None:
        """Return a function that runs the named publication once, or None if it does not exist."""
        cycle = self._cycle
        if cycle is None:
            return None
        for publication in cycle.world.dns_publications():
            if publication.metadata.name == publication_name:
                return _OneShotPublication(
                    publication,
                    cycle,
                    self._conflicts.get(publication_name),
                    self._is_synced(),
                    self._zone_leases,
                )
        return None

    def reconcile_now(self, publication_name: str) -> None:
        if publication_name in self._runners:
            self._runners[publication_name].wake(recheck=True)

    def _own_alerts(self) -> list[str]:
        return [alert for _, runner in sorted(self._runners.items()) for alert in runner.faults()]

    def _reconcile(self, group: asyncio.TaskGroup, world: World) -> None:
        publications = {publication.metadata.name: publication for publication in publications_by_age(world)}
        self._conflicts = conflicting_publications(publications.values())
        for name in self._conflicts:
            del publications[name]
        for name, runner in list(self._runners.items()):
            if publications.get(name) != runner.publication:
                self._runners.pop(name).stop()
                self._metrics.forget(name)
        for name, publication in publications.items():
            if name not in self._runners:
                runner = _PublicationRunner(
                    publication,
                    self.election,
                    self._metrics,
                    self._report_alerts,
                    self._is_synced,
                    self._zone_leases,
                )
                self._runners[name] = runner
                runner.task = group.create_task(self._run_after_first_checks(runner))

    def _report_alerts(self) -> None:
        self.election.publish_notes(*self._own_alerts())

    async def _follow_election(self) -> None:
        while True:
            await self.election.changed.wait()
            self.election.changed.clear()
            for runner in self._runners.values():
                runner.wake(recheck=True)


class _OneShotPublication:
    """Runs one publication on demand, optionally as a dry run."""

    def __init__(
        self,
        publication: DnsPublication,
        cycle: Cycle,
        conflicting_publication_name: str | None,
        is_synced_with_store: bool,
        zone_leases: PublisherLeaseObservations | None = None,
    ) -> None:
        self._zone_leases = zone_leases
        self._publication = publication
        self._cycle = cycle
        self._older_publication = conflicting_publication_name
        self._is_synced = is_synced_with_store

    async def __call__(self, *, dry_run: bool, force: bool) -> Proposal:
        """See gtm.api.handlers.publications.RunDnsPublication."""
        if self._older_publication and not dry_run:
            raise ConfigError(
                [f"older publication {self._older_publication} has the same server, zone and owner"]
            )
        if not self._is_synced and not dry_run:
            raise PublishFault(_NOT_SYNCED)
        world = self._cycle.world
        plan = self._cycle.plan
        inputs = await asyncio.to_thread(publication_inputs, world, plan, self._publication)
        target = open_target(self._publication, self._zone_leases)
        proposal = await target.publish(
            inputs, dry_run=dry_run, allow_mass_deletion=force, may_write=lambda: True
        )
        if proposal.active_node:
            raise ConfigError([f"node {proposal.active_node} publishes this zone; run the command there"])
        return proposal


class _PublicationRunner:
    """Keeps one publication up to date. It is replaced when its resource changes."""

    def __init__(
        self,
        publication: DnsPublication,
        election: Election,
        metrics: "_PublicationMetrics",
        report_alerts: Callable[[], None],
        is_synced_with_store: Callable[[], bool] = lambda: True,
        zone_leases: PublisherLeaseObservations | None = None,
    ) -> None:
        self.publication = publication
        self._zone_leases = zone_leases
        self.name = publication.metadata.name
        self.proposal = Proposal()
        self.error = ""
        self.task: asyncio.Task[None] | None = None
        self._election = election
        self._metrics = metrics
        self._report_alerts = report_alerts
        self._is_synced = is_synced_with_store
        self._target: PublicationTarget | None = None
        self._cycle: Cycle | None = None
        self._wake = asyncio.Event()
        self._recheck = True
        self._published_at_s: float | None = None
        self._consecutive_failures = 0
        self._not_before_s = 0.0
        self._backoff = Backoff(RETRY_FIRST_S, RETRY_LAST_S)

    def set_cycle(self, cycle: Cycle) -> None:
        """Publish this cycle's plan next."""
        self._cycle = cycle
        self.wake()

    def wake(self, *, recheck: bool = False) -> None:
        """Trigger a run. With `recheck`, also reread the destination."""
        self._recheck |= recheck
        self._wake.set()

    def stop(self) -> None:
        """Stop permanently. An update that was already sent may still be applied."""
        if self.task is not None:
            self.task.cancel()

    async def run(self) -> None:
        while True:
            if await wait_for_event(self._wake, self._pause_s()):
                await asyncio.sleep(DEBOUNCE_S)  # batch changes that arrive together
            elif self.publication.spec.hosted_provider is None:
                # A hosted target wakes more often, and schedules its own rechecks.
                self._recheck = True
            if (throttled_s := self._not_before_s - asyncio.get_running_loop().time()) > 0:
                await asyncio.sleep(throttled_s)
            self._wake.clear()
            await self._run_once()

    async def _run_once(self) -> None:
        if not self._election.leading or self._cycle is None:
            self._target = None
            self._recheck = True
            self._consecutive_failures = 0
            self.proposal = Proposal()
            self.error = ""
            self._published_at_s = None
            self._report_alerts()
            return
        recheck = self._recheck
        self._recheck = False
        previous_error = self.error
        with log_and_suppress("publication_failed", publication=self.name) as outcome:
            outcome.error = await self._publish(self._cycle, recheck=recheck)
        self.error = outcome.error
        if self.error:
            self._consecutive_failures += 1
            self._recheck = True
            self._metrics.failures.labels(self.name).inc()
            if self.error != previous_error:
                _log.warning("not_published", publication=self.name, reason=self.error)
        else:
            self._consecutive_failures = 0
            self._published_at_s = time.monotonic()
        self._metrics.record(self.name, self.proposal)
        self._report_alerts()

    async def _publish(self, cycle: Cycle, *, recheck: bool) -> str:
        """Publish the cycle. Returns the reason for an expected failure, or an empty string."""
        if not self._is_synced():
            return _NOT_SYNCED
        if self._target is None:
            self._target = open_target(self.publication, self._zone_leases)
        inputs = await asyncio.to_thread(publication_inputs, cycle.world, cycle.plan, self.publication)
        try:
            self.proposal = await self._target.publish(
                inputs, recheck=recheck, may_write=lambda: self._election.leading
            )
        except PublishFault as error:
            self._not_before_s = asyncio.get_running_loop().time() + (error.retry_after_s or 0.0)
            return str(error)
        if self.proposal.changes:
            count = len(self.proposal.changes)
            self._metrics.changes.labels(self.name).inc(count)
            _log.info("published", publication=self.name, names=count, position=str(cycle.world.position))
        return ""

    def _pause_s(self) -> float:
        spec = self.publication.spec
        pause_s = (
            self._backoff.delay_s(self._consecutive_failures - 1)
            if self._consecutive_failures
            else float(spec.recheck)
        )
        return min(pause_s, spec.hosted_provider.renewal_interval_s) if spec.hosted_provider else pause_s

    def faults(self) -> list[str]:
        prefix = f"DnsPublication {self.name}: "
        if self.error:
            return [f"{prefix}not published; the existing records stay in effect: {self.error}"]
        if stale := self.proposal.stale:
            names = ", ".join(stale[:5]) + ("" if len(stale) <= 5 else ", …")
            advice = f"See `gtm dns publish {self.name} --dry-run`"
            return [f"{prefix}the old records of {names} stay in effect and do not follow the plan. {advice}"]
        if self.proposal.held:
            names = ", ".join(line.name for line in self.proposal.held[:5])
            more = "" if len(self.proposal.held) <= 5 else ", …"
            text = f"deletion of the records of {len(self.proposal.held)} names is pending: {names}{more}"
            advice = f"Review it with `gtm dns publish {self.name} --dry-run`; confirm with --once --force"
            return [f"{prefix}{text}. {advice}"]
        return []

    def view(self, leader_name: str) -> PublicationView:
        if not self._election.leading:
            state = "elsewhere" if leader_name else "waiting"
        elif self.error:
            state = "failing"
        elif self.proposal.active_node:
            return publication_view(self.publication, self.proposal.active_node, state="elsewhere", error="")
        elif self._published_at_s is None:
            state = "waiting"
        else:
            state = "held" if self.proposal.held else "published"
        age_s = None if self._published_at_s is None else round(time.monotonic() - self._published_at_s, 3)
        return publication_view(
            self.publication,
            leader_name,
            state=state,
            error=self.error,
            since_last_success_s=age_s,
            last_publish_result=self.proposal,
        )


class _PublicationMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        label = ["publication"]
        self.changes = Counter(
            "gtm_publication_changes", "Names written to external DNS", label, registry=registry
        )
        self.failures = Counter(
            "gtm_publication_failures", "Failed writes to external DNS", label, registry=registry
        )
        self.names = Gauge(
            "gtm_publication_names", "Names in external DNS, by state", [*label, "state"], registry=registry
        )

    def record(self, publication_name: str, publish_result: Proposal) -> None:
        counts = {
            "owned": publish_result.owned + sum(line.action == "claim" for line in publish_result.changes)
            - sum(line.action == "withdraw" for line in publish_result.changes),
            "held": len(publish_result.held),
            "foreign": len(publish_result.foreign),
        }  # fmt: skip
        for state, count in counts.items():
            self.names.labels(publication_name, state).set(count)

    def forget(self, publication_name: str) -> None:
        for state in ("owned", "held", "foreign"):
            with suppress(KeyError):
                self.names.remove(publication_name, state)
