# SPDX-License-Identifier: Apache-2.0
"""Compares this node's choice of site with the answers of the zone's other name servers.

The answers are not authenticated, so they only raise an alert and never change this node's choice.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import ip_address

from gtm.control.manager_protocol import Manager, wait_for_state
from gtm.dns.protocol.message import RRType
from gtm.dns.protocol.name import name_from_text, name_to_text
from gtm.dns.supervisor.secondary_poll import read_records
from gtm.dns.tools.client import QueryFailed
from gtm.dns.zone import Zone, ZoneError, zone_from_document
from gtm.incidents.wording import NAME_SERVERS_DIFFER
from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.routing.inputs.fleet import fleet_inputs_of
from gtm.routing.inputs.service import ServiceInputs
from gtm.standalone.drain_check.servers import resolve
from gtm.standalone.site_choice import remembers_site, sites_in

_INTERVAL_S = 5.0
_ROUNDS_BEFORE_ALERT = 3
"""Two nodes notice the same failure a few seconds apart."""
_DNS_PORT = 53

_Server = tuple[str, int]


class PeerAnswers:
    """`listeners` holds this node's DNS addresses. A node on loopback queries only loopback addresses."""

    def __init__(self, listeners: Sequence[_Server]) -> None:
        self._listeners = listeners
        self._is_local = all(ip_address(host).is_loopback for host, _ in listeners)
        self._rounds = Counter[str]()
        self._documents: object = None
        self._zones: list[Zone] = []

    @property
    def alerts(self) -> list[str]:
        return sorted(text for text, rounds in self._rounds.items() if rounds >= _ROUNDS_BEFORE_ALERT)

    async def run(self, manager: Manager) -> None:
        while True:
            await self.compare(manager.world, manager.plan)
            if self._zones:
                await asyncio.sleep(_INTERVAL_S)
            else:
                await wait_for_state(manager, lambda world: world.documents is not self._documents)

    async def compare(self, world: World, plan: RoutingPlan) -> None:
        """Query each name server once for each service that remembers its site."""
        if world.documents is not self._documents:
            self._zones = await asyncio.to_thread(list, _zones_to_compare(world))
            self._documents = world.documents
        differences = set[str]()
        for zone in self._zones:
            fleet = fleet_inputs_of(world)
            services = [
                fleet.service_inputs(key)
                for key, service in fleet.services.items()
                if remembers_site(service)
            ]
            queries = [_differences(server, zone, services, plan) for server in await self._servers(zone)]
            differences.update(*await asyncio.gather(*queries))
        self._rounds = Counter({text: self._rounds[text] + 1 for text in differences})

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


def _zones_to_compare(world: World) -> Iterator[Zone]:
    hosts = [
        host
        for service in world.global_services().values()
        if remembers_site(service)
        for host in service.spec.hosts
    ]
    published = {publication.spec.zone for publication in world.dns_publications()}
    for resource in world.dns_zones():
        if resource.spec.origin not in published and _first_host_in(resource.spec.origin, hosts):
            with suppress(ZoneError):  # the DNS output reports it
                yield zone_from_document(resource)


def _first_host_in(origin: str, hosts: Sequence[str]) -> str:
    suffix = f".{origin.lower().removesuffix('.')}"
    return next((host for host in hosts if f".{host}".endswith(suffix)), "")


async def _differences(
    server: _Server, zone: Zone, services: Sequence[ServiceInputs], plan: RoutingPlan
) -> list[str]:
    differences = []
    for service in services:
        host, service_plan = (
            _first_host_in(str(zone), service.spec.hosts),
            plan.services.get(str(service.key)),
        )
        if not host or service_plan is None:
            continue
        try:
            records = await read_records(server, None, name_from_text(f"{host}."))
        except QueryFailed:
            break  # a server that is down sends no client anywhere
        own = {name for route in service_plan.client_routes() for name in route.weights}
        theirs = sites_in(service, records)
        is_empty = bool(records) and not any(records.values())
        if (theirs and theirs.isdisjoint(own)) or (is_empty and own):
            differences.append(
                f"{service.key}{NAME_SERVERS_DIFFER}{server[0]} answers {_listed(theirs)}, "
                f"and this node answers {_listed(own)}"
            )
    return differences


def _listed(sites: set[str]) -> str:
    return ", ".join(sorted(sites)) or "no site"
