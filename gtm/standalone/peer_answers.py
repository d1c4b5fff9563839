# SPDX-License-Identifier: Apache-2.0
"""Compares this node's answers with those of its peers and of the zones' other name servers.

A peer describes all its answers over the link. Each other server, including a frozen peer, is asked
over DNS, for a limited number of services in each round. The results never change this node's routing.
"""

import asyncio
import secrets
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import ip_address

import msgspec

from gtm.control.manager import Manager, wait_for_state
from gtm.dns.protocol.message import RRType
from gtm.dns.protocol.name import name_from_text, name_to_text
from gtm.dns.supervisor.secondary_poll import read_records
from gtm.dns.tools.client import QueryFailed
from gtm.dns.zone import Zone, ZoneError, zone_from_document
from gtm.incidents.disagreements import disagreement_alert
from gtm.model.document import GlobalServiceSpec
from gtm.model.ids import ServiceKey
from gtm.model.name_servers import Disagreement
from gtm.model.plan import RoutingPlan, ServicePlan
from gtm.model.problem import Problem
from gtm.model.world import World
from gtm.routing.inputs.fleet import fleet_inputs_of
from gtm.settings.address import DialAddress
from gtm.standalone.answer_comparison import (
    ServerConflicts,
    ServiceAnswer,
    delays_failback,
    planned_answer,
    sampled_answer,
)
from gtm.standalone.drain_check.servers import PeerHosts, resolve
from gtm.standalone.peers.link import PeerLink

_INTERVAL_S = 5.0
_DNS_PORT = 53
_SERVICES_PER_ROUND = 50
_SERVICES_PER_ROUND_IN_CONFLICT = 500
_URGENT_PER_ROUND = 20
_SILENT_ROUNDS_TO_FORGET = 3
"""A server that is down sends no client anywhere, but one lost response must not close an incident."""

_Server = tuple[str, int]


class _AnswersRequest(msgspec.Struct):
    known_versions: list[str]


class _Answers(msgspec.Struct, frozen=True):
    version: str = ""
    by_service: dict[str, ServiceAnswer] | None = None
    """None if the caller already has this version."""


@dataclass(frozen=True, slots=True)
class _Names:
    """The services in the zones that gtm itself serves, by `namespace/name`."""

    zones: list[Zone] = field(default_factory=list)
    keys: dict[str, ServiceKey] = field(default_factory=dict)
    specs: dict[str, GlobalServiceSpec] = field(default_factory=dict)
    hosts_by_zone: dict[bytes, dict[str, str]] = field(default_factory=dict)


@dataclass(slots=True)
class _Other:
    """What this node knows of one other server."""

    conflicts: ServerConflicts
    silent_rounds: int = 0
    asked_s: dict[str, float] = field(default_factory=dict)
    """When each service was last queried over DNS."""


@dataclass(slots=True)
class _DnsSource:
    """Where to query one server for one zone, and the host of each service to compare."""

    endpoints: list[_Server]
    hosts: Mapping[str, str]


class PeerAnswers:
    """`listeners` holds this node's DNS addresses. A node on loopback queries only loopback addresses."""

    def __init__(
        self,
        listeners: Sequence[_Server],
        link: PeerLink | None = None,
        get_peers: Callable[[], Sequence[PeerHosts]] = tuple,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._listeners = listeners
        self._link = link
        self._get_peers = get_peers
        self._clock = clock
        self._is_local = all(ip_address(host).is_loopback for host, _ in listeners)
        self._documents: object = None
        self._names = _Names()
        self._plans: Mapping[str, ServicePlan] = {}
        self._own = _Answers()
        self._refreshing = asyncio.Lock()
        self._reported: dict[str, _Answers] = {}
        self._others: dict[str, _Other] = {}
        self.alerts: list[Problem] = []
        """One message for each single-active service in conflict, because each needs its own decision."""
        self.disagreements: list[Disagreement] = []
        """The lasting conflicts of all other services."""

    async def run(self, manager: Manager) -> None:
        async def describe(request: _AnswersRequest) -> _Answers:
            _, own = await self._refresh(manager.world, manager.plan)
            return _Answers(own.version) if own.version in request.known_versions else own

        if self._link:
            self._link.offer("answers", _AnswersRequest, describe)
        while True:
            await self.compare(manager.world, manager.plan)
            if self._names.specs:
                await asyncio.sleep(_INTERVAL_S)
            else:
                await wait_for_state(manager, lambda world: world.documents is not self._documents)

    async def compare(self, world: World, plan: RoutingPlan) -> None:
        """Observe each other server once."""
        names, answers = await self._refresh(world, plan)
        own, now_s = answers.by_service or {}, self._clock()
        reports = await self._ask_peers()
        sources = await self._dns_sources(names, reports)
        peers = {_label(peer.entry) for peer in self._get_peers()}
        self._others = {
            label: self._others.get(label) or _Other(ServerConflicts(label))
            for label in sorted({*peers, *reports, *sources})
        }

        async def observe(label: str, other: _Other) -> None:
            observed: Mapping[str, ServiceAnswer | None] | None
            if label in reports:
                observed = dict.fromkeys(other.conflicts.suspects) | reports[label]
            else:
                observed = await _sample(other, sources.get(label, ()), world, names, own, now_s)
            other.silent_rounds = other.silent_rounds + 1 if observed is None else 0
            if other.silent_rounds >= _SILENT_ROUNDS_TO_FORGET:
                observed = dict.fromkeys(other.conflicts.suspects)
            other.conflicts.update(names.specs, own, observed or {}, now_s)

        await asyncio.gather(*(observe(label, other) for label, other in self._others.items()))
        found = [
            each
            for label, other in self._others.items()
            for each in other.conflicts.lasting(own, is_peer=label in peers)
        ]
        single_active = {each.service for each in found if names.specs[each.service].routing.single_active}
        self.alerts = sorted(disagreement_alert(each) for each in found if each.service in single_active)
        self.disagreements = [each for each in found if each.service not in single_active]

    async def _refresh(self, world: World, plan: RoutingPlan) -> tuple[_Names, _Answers]:
        """Describe this node's answers. Only the services whose plan has changed cost time."""
        async with self._refreshing:
            if world.documents is not self._documents:
                self._names = await asyncio.to_thread(_names_to_compare, world, has_peers=bool(self._link))
                self._documents, self._plans = world.documents, {}
            if plan.services is not self._plans:
                by_service = await asyncio.to_thread(self._planned_answers, world, plan)
                if by_service != self._own.by_service:
                    self._own = _Answers(secrets.token_hex(8), by_service)
                self._plans = plan.services
            return self._names, self._own

    def _planned_answers(self, world: World, plan: RoutingPlan) -> dict[str, ServiceAnswer]:
        fleet, previous, answers = fleet_inputs_of(world), self._own.by_service or {}, {}
        for name, key in self._names.keys.items():
            if (service_plan := plan.services.get(name)) is not None:
                old = self._plans.get(name)
                is_same = old is service_plan or old == service_plan
                answers[name] = (
                    previous[name] if is_same else planned_answer(fleet.service_inputs(key), service_plan)
                )
        return answers

    async def _ask_peers(self) -> dict[str, dict[str, ServiceAnswer]]:
        """Return the answers of each peer that responds and knows this call."""
        request = _AnswersRequest([each.version for each in self._reported.values()])
        known = {each.version: each for each in self._reported.values()}
        reports = {}
        for reply in await self._link.call("answers", request, _Answers) if self._link else ():
            if reply.value:
                latest = self._reported[reply.address] = known.get(reply.value.version, reply.value)
                reports[_label(reply.address)] = latest.by_service or {}
        return reports

    async def _dns_sources(self, names: _Names, reports: Mapping[str, object]) -> dict[str, list[_DnsSource]]:
        """A server that is no peer is asked only for the services on which two nodes may never agree."""
        peers = self._get_peers()
        sources: dict[str, list[_DnsSource]] = {}
        for zone in names.zones:
            endpoints: dict[str, list[_Server]] = {}
            for server in sorted(await self._servers(zone)):
                owner = next((_label(peer.entry) for peer in peers if server[0] in peer.hosts), server[0])
                endpoints.setdefault(owner, []).append(server)
            for label in endpoints.keys() - reports.keys():
                hosts = names.hosts_by_zone[zone.key]
                if not any(_label(peer.entry) == label for peer in peers):
                    hosts = {name: host for name, host in hosts.items() if _has_memory(names.specs[name])}
                sources.setdefault(label, []).append(_DnsSource(endpoints[label], hosts))
        return sources

    async def _servers(self, zone: Zone) -> set[_Server]:
        """NS records have no port. Another node listens on port 53, or on the same port as this node."""
        addresses = set[str]()
        for name in zone.records[zone.key][RRType.NS].rdatas:
            addresses |= await self._addresses(zone, name.lower())
        if len(addresses) < 2:
            return set()
        ports = {port for _, port in self._listeners}
        if self._is_local:
            addresses = {address for address in addresses if ip_address(address).is_loopback}
        else:
            ports.add(_DNS_PORT)
        return {(address, port) for address in addresses for port in ports}.difference(self._listeners)

    async def _addresses(self, zone: Zone, name: bytes) -> set[str]:
        rrsets = zone.records.get(name, {})
        glue = [
            rdata for rtype in (RRType.A, RRType.AAAA) if rtype in rrsets for rdata in rrsets[rtype].rdatas
        ]
        if glue or self._is_local:
            return {str(ip_address(rdata)) for rdata in glue}
        return await resolve(name_to_text(name))


def _label(peer_entry: str) -> str:
    return DialAddress(peer_entry).host


def _has_memory(spec: GlobalServiceSpec) -> bool:
    return bool(spec.routing.single_active) or delays_failback(spec)


def _names_to_compare(world: World, *, has_peers: bool) -> _Names:
    services = {
        key: service.spec
        for key, service in world.global_services().items()
        if service.spec.mode != "observe" and (has_peers or _has_memory(service.spec))
    }
    names = _Names()
    for zone in _served_zones(world) if services else ():
        hosts = {}
        for key, spec in services.items():
            if host := _first_host_in(str(zone), spec.hosts):
                hosts[str(key)], names.keys[str(key)], names.specs[str(key)] = host, key, spec
        if hosts:
            names.zones.append(zone)
            names.hosts_by_zone[zone.key] = hosts
    return names


def _served_zones(world: World) -> Iterator[Zone]:
    published = {publication.spec.zone for publication in world.dns_publications()}
    for resource in world.dns_zones():
        if resource.spec.origin not in published:
            with suppress(ZoneError):  # the DNS output reports it
                yield zone_from_document(resource)


def _first_host_in(origin: str, hosts: Sequence[str]) -> str:
    suffix = f".{origin.lower().removesuffix('.')}"
    return next((host for host in hosts if f".{host}".endswith(suffix)), "")


async def _sample(
    other: _Other,
    sources: Sequence[_DnsSource],
    world: World,
    names: _Names,
    own: Mapping[str, ServiceAnswer],
    now_s: float,
) -> dict[str, ServiceAnswer | None] | None:
    """Query the services that are due. Return None if the server does not respond."""
    source_of = {name: source for source in sources for name in source.hosts if name in own}
    other.asked_s = {name: other.asked_s.get(name, -1.0) for name in source_of}
    fleet, unreachable = fleet_inputs_of(world), set[_Server]()
    observed: dict[str, ServiceAnswer | None] = {}
    for name in _due_services(other, own):
        source = source_of[name]
        for endpoint in (each for each in source.endpoints if each not in unreachable):
            try:
                records = await read_records(endpoint, None, name_from_text(f"{source.hosts[name]}."))
            except QueryFailed:
                unreachable.add(endpoint)
                continue
            other.asked_s[name] = now_s
            observed[name] = sampled_answer(fleet.service_inputs(names.keys[name]), records)
            if records:  # Otherwise another program may have this port.
                break
    return observed or None


def _due_services(other: _Other, own: Mapping[str, ServiceAnswer]) -> list[str]:
    """A few suspects and services with failures go first, so that thousands of names delay no incident."""
    suspects = [name for name in other.conflicts.suspects if name in other.asked_s]
    by_age = sorted(other.asked_s, key=other.asked_s.__getitem__)
    disturbed = [name for name in by_age if own[name].failed_addresses or own[name].waiting_sites]
    count = _SERVICES_PER_ROUND_IN_CONFLICT if suspects else _SERVICES_PER_ROUND
    urgent = (*suspects[:_URGENT_PER_ROUND], *disturbed[:_URGENT_PER_ROUND])
    return list(dict.fromkeys((*urgent, *by_age[:count])))
