# SPDX-License-Identifier: Apache-2.0
"""Compiles each planning cycle into the DNS answer table and publishes it to the workers.

Failed attempts are retried. An invalid zone does not delay other zones, and a large zone delays no failover.
"""

import asyncio
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

import msgspec
import structlog
from prometheus_client import CollectorRegistry, Counter, Histogram

from gtm.dns.answer_table.provenance import Outside
from gtm.dns.answer_table.service_inputs import ServiceDns, service_dns
from gtm.dns.answer_table.table import ChallengesByZone
from gtm.dns.challenges.permissions import served_challenges
from gtm.dns.compiler.alias import external_alias_targets
from gtm.dns.dnssec.key_store import ZoneKeyStore
from gtm.dns.geo.background import BackgroundGeography
from gtm.dns.geo.client_map import Geography, locality_names
from gtm.dns.geo.maxmind import GeographyCache
from gtm.dns.protocol.name import name_from_text
from gtm.dns.responder.lookup import is_denied
from gtm.dns.supervisor.address_changes import address_changes
from gtm.dns.supervisor.alias_resolver import AliasResolver
from gtm.dns.supervisor.last_known import LastKnownRecords
from gtm.dns.supervisor.secondaries import SecondaryMonitor
from gtm.dns.supervisor.standalone import WorkerPool
from gtm.dns.table import AnswerTable, compile_table
from gtm.dns.zone import Zone, ZoneError, zone_from_document
from gtm.manager.outputs.expired_answers import ExpiredCycle, closed_plans, restricted_table
from gtm.manager.outputs.local_answers import NO_FAILURES, LocalCheckResults, LocalCheckTracker, narrow_plan
from gtm.manager.outputs.zone_loader import ZoneLoader, without_later_changes
from gtm.manager.planning.cycle import Cycle, is_small_step
from gtm.manager.runtime.offload import Offloader
from gtm.model.document import ClientMapSpec, DnsZone
from gtm.model.errors import ConfigError
from gtm.model.geography.areas import area_of_locality
from gtm.model.plan import RoutingPlan, ServicePlan
from gtm.model.vote import DroppedDnsAddresses
from gtm.model.world import World
from gtm.runtime.retry import Backoff
from gtm.runtime.supervision import Task, TaskSupervisor, log_and_suppress
from gtm.runtime.waiting import wait_for_event

RETRY_FIRST_S, RETRY_LAST_S = 0.5, 30.0
REFRESH_INTERVAL_S = 60.0
_CHALLENGE_BATCH_S = 1.0
"""Each new table empties the workers' caches."""
STALE_AFTER_S = 60.0
"""State age after which steered answers are marked as stale (RFC 8914 section 4.4)."""

ParsedZones = dict[str, tuple[DnsZone, Zone | ZoneError]]
"""Each DnsZone by name, with the result of parsing it."""

_log = structlog.get_logger()


class AnswerOutput:
    """Compiles the answer table and publishes the latest one to the workers.

    `state_age_s` returns the age of the state; the saved table is never marked as newer than that. Zones are
    signed with the keys in `dnssec_key_dir`. `local_answers` supplies the node's own health check results.
    `secondaries` assigns the serials of zones that allow transfers.
    """

    def __init__(
        self,
        pool: WorkerPool,
        registry: CollectorRegistry,
        *,
        state_age_s: Callable[[], float],
        alias_resolvers: Sequence[tuple[str, int]] = (),
        geography_cache: GeographyCache | None = None,
        dnssec_key_dir: Path | None = None,
        local_answers: LocalCheckTracker | None = None,
        secondaries: SecondaryMonitor | None = None,
    ) -> None:
        self._pool = pool
        self._secondaries = secondaries
        self._last_known = secondaries.last_known if secondaries else LastKnownRecords()
        self._local_answers = local_answers
        self._plan_deviations: tuple[DroppedDnsAddresses, ...] = ()
        self._state_age_s = state_age_s
        self._cycle: Cycle | None = None
        self._compiled_resources: object = None
        self._zones: list[Zone] = []
        self._zone_findings: tuple[str, ...] = ()
        self._creation_revisions: object = None
        self._parsed_zones: ParsedZones = {}
        self._key_by_origin: Mapping[str, bytes] = {}
        self._zone_loader = ZoneLoader()
        self._awaits_zones = False
        self._expected_origins = self._origins_in_parent = frozenset[str]()
        self._alias_targets = frozenset[bytes]()
        self._table: AnswerTable | None = None
        self._wake = asyncio.Event()
        self._offloader = Offloader[AnswerTable]("answers")
        self._compiled_cycle: Cycle | None = None
        """The cycle of the latest table, unless that table has the zones of an earlier one."""
        self._edited_tables = asyncio.Queue[AnswerTable](maxsize=2)
        self._compared_table: AnswerTable | None = None
        self._is_idle = True
        self._challenges: ChallengesByZone | None = None
        self._are_challenges_due = asyncio.Event()
        self._aliases = AliasResolver(alias_resolvers)
        self._keys = ZoneKeyStore(dnssec_key_dir, registry)
        self._geography_file = geography_cache or GeographyCache()
        self._geography: Geography | None = None
        self._background = geography_cache if isinstance(geography_cache, BackgroundGeography) else None
        self._inherited_geography: Geography | None = None
        self._has_served_first_read = False
        self.is_held = False
        """While this is set, only answers that depend on no health check are published."""
        self.withhold: Callable[[World, RoutingPlan], Mapping[str, ServicePlan]] = lambda _world, _plan: {}
        """Returns plans that replace those of the services that this node must not answer for."""
        self._should_publish_unchecked = False
        self._expired: ExpiredCycle | None = None
        self.published = asyncio.Event()
        """Set when the workers get different answers."""
        self.geography_error = ""
        """The error from reading the client map's GeoIP file, or empty."""
        self.digest = ""
        self.published_digest = ""
        self.error = ""
        """The error that keeps the latest table from reaching all workers, or empty."""
        self._compile_seconds = Histogram(
            "gtm_answer_table_compile_seconds", "Time to compile the answer table", registry=registry
        )
        self._failures = Counter(
            "gtm_answer_table_failures", "Answer tables that failed to compile or publish", registry=registry
        )

    @property
    def settled(self) -> bool:
        """Whether all workers serve the table of the latest cycle."""
        is_compiled = self._is_idle and not self._awaits_zones
        return is_compiled and not self.error and self.published_digest == self.digest

    @property
    def awaits_first_geoip_read(self) -> bool:
        """Whether this process started with a GeoIP file, and serves no result of its first read yet.

        A file that is added later does not count, or all nodes would report unready at once.
        """
        spec = _client_map_of(self._cycle.world) if self._cycle else None
        return spec is not None and spec.maxmind is not None and not self._has_served_first_read

    @property
    def unsigned_origins(self) -> tuple[str, ...]:
        """The zones that enable DNSSEC, but are served without signatures."""
        return self._keys.unsigned_origins

    @property
    def findings(self) -> tuple[str, ...]:
        """Messages about zone and service settings that cannot be applied."""
        geography_findings = (f"ClientMap: {self.geography_error}",) if self.geography_error else ()
        table_findings = self._table.findings + self._table.warnings if self._table else ()
        return (
            self._zone_findings
            + self._keys.findings
            + geography_findings
            + self._provisional_findings()
            + self._aliases.errors
            + self._last_known.findings
            + table_findings
        )

    def _provisional_findings(self) -> tuple[str, ...]:
        spec = _client_map_of(self._cycle.world) if self._cycle else None
        if spec is None or self._background is None or not self._background.is_provisional(spec):
            return ()
        if self._background.has_read_failed:
            return ()  # Its alert says the same, and why.
        effect = "clients keep their previous localities"
        if self._geography is None:
            effect = f"clients that match no prefix count as {spec.fallback_locality}"
        return (f"ClientMap: {spec.maxmind} has not been read yet, so {effect}, with the short TTL",)

    def publish_unchecked(self) -> None:
        """Publish the answers that need not wait for `release`. The latest cycle must have the resources."""
        self._should_publish_unchecked = self._pool.is_withholding
        self._wake.set()

    def publish_expired(self, expired: ExpiredCycle) -> None:
        """Answer from a state that is older than `max_state_age`, until `release`."""
        self._expired = expired
        self._wake.set()

    def release(self) -> None:
        """Publish the latest cycle, and all that follow."""
        self.is_held, self._expired = False, None
        self._request_compile()

    def refresh(self) -> None:
        """Schedule a recompile, because the GeoIP data has changed."""
        self._request_compile()

    def expect_zones(self, origins: Collection[str], in_parent: Collection[str]) -> None:
        """Respond SERVFAIL for those of these zones that have no resource.

        In the zones `in_parent`, the parent keeps answering for the names that it has.
        """
        expected = frozenset(origins), frozenset(in_parent)
        if expected != (self._expected_origins, self._origins_in_parent):
            self._expected_origins, self._origins_in_parent = expected
            self._request_compile()

    def publish(self, cycle: Cycle) -> None:
        """Schedule a recompile if the plan, resources or endpoints have changed."""
        previous_cycle = self._cycle
        self._cycle = cycle
        if self._local_answers:
            self._local_answers.observe(cycle.world)
        if previous_cycle is not None and (
            previous_cycle.world.key_challenges is not cycle.world.key_challenges
            or previous_cycle.world.agent_challenges is not cycle.world.agent_challenges
        ):
            self._are_challenges_due.set()
        if (
            previous_cycle is not None
            and previous_cycle.plan_digest == cycle.plan_digest
            and previous_cycle.world.documents is cycle.world.documents
            and previous_cycle.world.created is cycle.world.created
            and previous_cycle.world.endpoints is cycle.world.endpoints
        ):
            return
        self._request_compile()

    def tasks(self) -> Iterator[Task]:
        """Yield the tasks that publish each new table, and those that supply its inputs."""
        yield Task("answers", self._publish_all, is_essential=True)
        yield Task("parsing zones", partial(self._zone_loader.run, self._request_compile))
        yield Task("alias lookups", partial(self._aliases.run, self._request_compile))
        yield Task("removed names", self._find_removed_names)
        yield Task("challenges", self._follow_challenges)
        if self._local_answers:
            yield Task("local answers", partial(self._local_answers.run, self._request_compile))
        if self._secondaries:
            yield Task("secondaries", partial(self._secondaries.run, self._request_compile))

    async def run(self) -> None:
        """Run `tasks` until cancelled, under a supervisor of their own."""
        await TaskSupervisor(CollectorRegistry()).run(self.tasks())

    async def _find_removed_names(self) -> None:
        """Compare the tables before and after each change of resources. This never delays a table."""
        while True:
            table = await self._edited_tables.get()
            changes = await asyncio.to_thread(address_changes, self._compared_table, table)
            self._compared_table = table
            self._pool.removed_names.compare(changes, time.monotonic())
            self._pool.new_names.compare(changes, time.monotonic())
            await self._pool.sync_watched_names()

    async def _follow_challenges(self) -> None:
        """Select the ACME challenges to serve. They need no compile, and no table waits for them."""
        while True:
            await wait_for_event(self._are_challenges_due, REFRESH_INTERVAL_S)
            self._are_challenges_due.clear()
            if (cycle := self._cycle) is None or (table := self._table) is None:
                continue
            challenges: ChallengesByZone = {}
            if cycle.world.key_challenges or cycle.world.agent_challenges:
                select = partial(served_challenges, cycle.world, cycle.plan, table, time.time())
                challenges = await asyncio.to_thread(select)
            if challenges != self._current_challenges():
                self._wake.set()
            self._challenges = challenges
            await asyncio.sleep(_CHALLENGE_BATCH_S)

    def _current_challenges(self) -> ChallengesByZone:
        """Until the first selection, these are the challenges of the saved table."""
        if self._challenges is None:
            self._challenges = self._pool.table.challenges if self._pool.table else {}
        return self._challenges

    def _queue_edited_table(self, cycle: Cycle, table: AnswerTable) -> None:
        if self._compiled_cycle is None or self._compiled_cycle.world.documents is not cycle.world.documents:
            if self._edited_tables.full():
                self._edited_tables.get_nowait()
            self._edited_tables.put_nowait(table)

    def _request_compile(self) -> None:
        self._is_idle = False
        self._wake.set()

    async def _publish_all(self) -> None:
        backoff = Backoff(RETRY_FIRST_S, RETRY_LAST_S)
        pause_s = REFRESH_INTERVAL_S
        if not self._is_idle:
            self._wake.set()  # a previous run was interrupted mid-compile
        while True:
            await wait_for_event(self._wake, pause_s)
            self._wake.clear()
            if self._expired is not None:
                with log_and_suppress("answer_table_not_published") as outcome:
                    await self._publish_expired(self._expired)
                pause_s = backoff.next_s() if outcome.error else REFRESH_INTERVAL_S
                continue
            if self._cycle is None:
                continue
            if self.is_held:
                await self._publish_unchecked(self._cycle)
                continue
            with log_and_suppress("answer_table_not_published") as outcome:
                await self._compile_and_publish(self._cycle)
            self.error = outcome.error
            if outcome.error:
                # The workers keep serving their current table.
                pause_s = backoff.next_s()
                self._failures.inc()
            else:
                backoff.reset()
                pause_s = REFRESH_INTERVAL_S
                self._is_idle = not self._wake.is_set()

    async def _publish_unchecked(self, cycle: Cycle) -> None:
        if not self._should_publish_unchecked:
            return
        self._should_publish_unchecked = False
        with log_and_suppress("answer_table_not_published"):
            withheld = self.withhold(cycle.world, cycle.plan)
            compile_cycle = partial(self._compile, cycle, self._aliases.addresses, NO_FAILURES, withheld)
            table = await self._offloader.run(compile_cycle, may_run_inline=False)
            table = table.with_challenges(self._current_challenges())
            await self._pool.publish_unchecked(table, _unchecked_names(cycle.world, table))

    async def _publish_expired(self, expired: ExpiredCycle) -> None:
        own_results = self._local_answers.results if self._local_answers else NO_FAILURES
        aliases = self._aliases.addresses

        def compile_expired() -> AnswerTable:
            plan = _with_short_ttls(expired.cycle.plan, expired.cycle.world)
            table = self._compile(replace(expired.cycle, plan=plan), aliases, own_results, closed_plans(plan))
            self._alias_targets |= table.external_targets
            return restricted_table(table, plan, expired.withheld_zones)

        table = await self._offloader.run(compile_expired, may_run_inline=False)
        self._aliases.set_targets(self._alias_targets)
        await self._pool.serve_expired(table)

    async def _compile_and_publish(self, cycle: Cycle) -> None:
        table = self._table
        is_first_read_pending = self._background is not None and self._background.is_first_read_pending
        is_outdated = table is not None and (table.stale != self._is_stale() or self._keys.is_due())
        if table is None or not self._is_idle or self._geography is not None or is_outdated:
            own_results = self._local_answers.results if self._local_answers else NO_FAILURES
            withheld = self.withhold(cycle.world, cycle.plan)
            follows_shared_plan = own_results == NO_FAILURES and not self._plan_deviations
            parsed_cycle = self._zone_loader.newest_parsed(cycle)
            self._awaits_zones = parsed_cycle is not cycle
            table = await self._offloader.run(
                partial(self._compile, cycle, self._aliases.addresses, own_results, withheld, parsed_cycle),
                may_run_inline=follows_shared_plan
                and not is_outdated
                and is_small_step(self._compiled_cycle, cycle),
            )
            self._queue_edited_table(cycle, table)
            self._compiled_cycle = None if self._awaits_zones else cycle
            self._table = table
            self.digest = table.digest
            self._are_challenges_due.set()
            self._aliases.set_targets(self._alias_targets | table.external_targets)
        served_table = self._last_known.apply(table, self._pool.table, time.monotonic())
        served_table = served_table.with_challenges(self._current_challenges())
        if self._secondaries:
            served_table = await self._secondaries.assign_serials(served_table)
        await self._pool.publish(served_table, source_data_age_s=self._state_age_s())
        if self._secondaries:
            self._secondaries.on_table_published(served_table, self._zones)
        if self.published_digest != table.digest:
            self.published.set()
        self.published_digest = table.digest
        self._has_served_first_read |= not is_first_read_pending
        if self._local_answers:
            self._local_answers.report(self._plan_deviations)

    def _is_stale(self) -> bool:
        return self._state_age_s() > STALE_AFTER_S

    def _compile(
        self,
        cycle: Cycle,
        alias_results_by_wire_name: Mapping[bytes, Outside],
        own_results: LocalCheckResults,
        withheld: Mapping[str, ServicePlan],
        parsed_cycle: Cycle | None = None,
    ) -> AnswerTable:
        """Compile a cycle with the zones of `parsed_cycle`, or else with its own."""
        world, parsed_cycle = cycle.world, parsed_cycle or cycle
        zones = self._signed_zones(parsed_cycle.world)
        spec = _client_map_of(world)
        with self._compile_seconds.time():
            plan, self._plan_deviations = narrow_plan(cycle, own_results)
            services = self._services_of(world)
            if parsed_cycle is not cycle:
                served = self._table.inputs if self._table else None
                plan, services = without_later_changes(
                    plan, services, parsed_cycle.plan, self._services_of(parsed_cycle.world), served
                )
            if withheld:
                plan = msgspec.structs.replace(plan, services={**plan.services, **withheld})
            # Ask before taking the geography, which another thread may replace in between.
            if self._background and self._background.is_provisional(spec):
                plan = _with_short_ttls(plan, world)
            compile_with = partial(
                compile_table,
                zones,
                plan,
                spec,
                services=services,
                geography=self._geography_of(spec),
                stale=self._is_stale(),
                outside=alias_results_by_wire_name,
            )
            loaded = {zone.key for zone in zones}
            missing = [origin for origin, key in self._key_by_origin.items() if key not in loaded]
            incomplete = self._origins_in_parent.difference(self._key_by_origin)
            missing += self._expected_origins.difference(self._key_by_origin, incomplete)
            table = compile_with(previous=self._table, missing=missing, incomplete=incomplete)
            if denied := {each for each in incomplete if is_denied(table, name_from_text(each + "."))}:
                return compile_with(
                    previous=table, missing=[*missing, *denied], incomplete=incomplete - denied
                )
            return table

    def _signed_zones(self, world: World) -> Sequence[Zone]:
        if self._compiled_resources is not world.documents or self._creation_revisions is not world.created:
            self._zones, self._zone_findings = compile_zones(world, self._zones, self._parsed_zones)
            self._compiled_resources = world.documents
            self._creation_revisions = world.created
            self._alias_targets = external_alias_targets(self._zones)
            self._key_by_origin = {
                origin: self._key_by_origin.get(origin) or name_from_text(origin + ".").lower()
                for origin in (resource.spec.origin for resource in world.dns_zones())
            }
        return self._keys.sign(self._zones)

    def _services_of(self, world: World) -> Mapping[str, ServiceDns]:
        """Return the DNS settings of each service, reusing the last table's if only health has changed."""
        previous_sources = self._table.inputs if self._table else None
        if previous_sources and self._compiled_cycle:
            previous_world = self._compiled_cycle.world
            if all(
                getattr(previous_world, field_name) is getattr(world, field_name)
                for field_name in ("documents", "created", "endpoints")
            ):
                return previous_sources.services
        services = world.global_services()
        created = {str(key): world.created.get(document.key, 0) for key, document in services.items()}
        return service_dns(
            services.values(),
            created,
            world.endpoints,
            previous_sources.services if previous_sources else None,
        )

    def _geography_of(self, spec: ClientMapSpec | None) -> Geography | None:
        """Load the GeoIP file. If it is unreadable, the prefixes and the last good copy stay in effect."""
        try:
            self._geography = self._geography_file.read(spec) or self._geography_of_saved_answers(spec)
        except ConfigError as error:
            if self.geography_error != str(error):
                _log.error("client_map_file_unreadable", reason=str(error))
            self.geography_error = str(error)
        else:
            self.geography_error = ""
        return self._geography if spec is not None and spec.maxmind is not None else None

    def _geography_of_saved_answers(self, spec: ClientMapSpec | None) -> Geography | None:
        """Keep the localities of the answers that this process started with, during its first read.

        Earlier releases saved no GeoIP table, and an upgrade must not move clients.
        """
        if self._table is None and (saved := self._pool.table) and spec and spec.maxmind:
            localities = saved.localities
            is_located = len(localities.v4.starts) > 1 or len(localities.v6.starts) > 1
            if is_located and _without_sub_areas(localities.names) == _without_sub_areas(
                locality_names(spec)
            ):
                self._inherited_geography = Geography(localities.v4, localities.v6, (), localities.names)
        if self._background is None or not self._background.is_first_read_pending:
            self._inherited_geography = None
        return self._inherited_geography


def _unchecked_names(world: World, table: AnswerTable) -> list[bytes]:
    """Return the steered names of the services whose answers no health check can change."""
    names_by_service = table.inputs.layout.names_by_service if table.inputs and table.inputs.layout else {}
    return [
        name
        for key, service in world.global_services().items()
        if not (service.spec.has_checks or service.spec.group)
        and service.spec.targets
        and all(target.address and target.is_ip for target in service.spec.targets)
        for name in names_by_service.get(str(key), ())
    ]


def _without_sub_areas(names: tuple[str, ...]) -> set[str]:
    return {area_of_locality(name) or name for name in names}


def _client_map_of(world: World) -> ClientMapSpec | None:
    client_map = world.client_map()
    return client_map.spec if client_map else None


def _with_short_ttls(plan: RoutingPlan, world: World) -> RoutingPlan:
    """Give every service its `dns.ttl.min`, so that resolvers soon replace answers that may be wrong."""
    services = dict(plan.services)
    for key, service in world.global_services().items():
        ttl_s = round(service.spec.dns.ttl.min)
        if (service_plan := services.get(str(key))) and service_plan.ttl_s > ttl_s:
            services[str(key)] = msgspec.structs.replace(service_plan, ttl_s=ttl_s)
    return msgspec.structs.replace(plan, services=services)


def compile_zones(
    world: World, previous_zones: Sequence[Zone] = (), parsed_zones: ParsedZones | None = None
) -> tuple[list[Zone], tuple[str, ...]]:
    """Return the compiled zones and a finding for each rejected one. Zones fail independently.

    If two zones share an origin, the older wins, with ties broken by name. An invalid zone keeps its version
    from `previous_zones`. `parsed_zones` is a cache that this call updates, so that only changed zones are
    parsed.
    """
    parsed_zones = {} if parsed_zones is None else parsed_zones
    _parse_changed(world.dns_zones(), parsed_zones)
    zones: dict[bytes, Zone] = {}
    rejected_origins: list[bytes] = []
    findings = []
    for document in sorted(world.dns_zones(), key=lambda dns_zone: world.created.get(dns_zone.key, 0)):
        name = document.metadata.name
        zone = parsed_zones[name][1]
        if isinstance(zone, ZoneError):
            findings.append(f"DnsZone {name}: {zone}")
            _log.error("zone_refused", zone=name, reason=str(zone))
            rejected_origins.append(name_from_text(document.spec.origin + ".").lower())
            continue
        if zone.key in zones:
            findings.append(
                f"DnsZone {name}: ignored, because an older zone has the origin {document.spec.origin}"
            )
            _log.error("zone_refused", zone=name, reason="an older zone has this origin")
            continue
        zones[zone.key] = zone
        findings += [f"DnsZone {name}: {warning}" for warning in zone.warnings]
    last_good = {zone.key: zone for zone in previous_zones}
    for key in rejected_origins:
        if key in last_good:
            zones.setdefault(key, last_good[key])
    return list(zones.values()), tuple(findings)


def _parse_changed(zone_resources: Sequence[DnsZone], parsed_zones: ParsedZones) -> None:
    current = {document.metadata.name: document for document in zone_resources}
    for name in [name for name, (document, _) in parsed_zones.items() if current.get(name) is not document]:
        del parsed_zones[name]
    for name in current.keys() - parsed_zones.keys():
        try:
            parsed_zones[name] = current[name], zone_from_document(current[name])
        except ZoneError as error:
            parsed_zones[name] = (
                current[name],
                ZoneError(error.faults),
            )  # without the traceback and its records
