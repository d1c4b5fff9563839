# SPDX-License-Identifier: Apache-2.0
"""Finds the name servers of a zone from its NS records, and tells this node from the others."""

import asyncio
import socket
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_address, ip_network
from typing import NamedTuple

from gtm.dns.answer_table.table import AnswerTable, ZoneTable
from gtm.dns.protocol.message import RRType
from gtm.dns.protocol.name import name_to_text

_DNS_PORT = 53


@dataclass(frozen=True, slots=True, kw_only=True)
class NameServer:
    name: str
    endpoints: tuple[tuple[str, int], ...]
    """Alternative ways to reach the server. Empty if its name does not resolve."""
    is_secondary: bool = False
    may_be_this_node: bool = False
    """If no NS record has this node's address, any of them may reach it through NAT."""

    def __str__(self) -> str:
        return f"{self.name} ({self.endpoints[0][0]})" if self.endpoints else self.name


class PeerHosts(NamedTuple):
    """A peer's entry in the settings, and the addresses that it is known by."""

    entry: str
    hosts: frozenset[str]
    may_be_behind_nat: bool

    def runs(self, server: NameServer) -> bool:
        return not self.hosts.isdisjoint((server.name, *(host for host, _ in server.endpoints)))


async def other_servers(
    table: AnswerTable, zone: ZoneTable, listeners: Sequence[tuple[str, int]]
) -> list[NameServer]:
    """A node on loopback is a trial. It resolves no names, and ignores servers that are not on loopback."""
    is_local = all(ip_address(host).is_loopback for host, _ in listeners)
    # NS records have no port. Another node listens on port 53, or on the same port as this node.
    ports = sorted({port for _, port in listeners} | (set() if is_local else {_DNS_PORT}))
    notify_ports = {host: port for host, port, _ in zone.transfer.notify} if zone.transfer else {}
    servers: dict[str, NameServer] = {}
    is_listed = False
    for wire in zone.nodes[zone.origin.lower()].sets[RRType.NS].rdatas:
        name = name_to_text(wire).lower().removesuffix(".")
        addresses = _glue(table, wire.lower())
        if is_local:
            addresses = {address for address in addresses if ip_address(address).is_loopback}
        elif not addresses and not (addresses := await resolve(f"{name}.")):
            servers[name] = NameServer(name=name, endpoints=())
        for hosts in _machines(addresses):
            if any(_listens_on(listener, host) for listener, _ in listeners for host in hosts):
                is_listed = True
                continue
            notified = tuple((host, notify_ports[host]) for host in hosts if host in notify_ports)
            server = NameServer(
                name=name,
                endpoints=notified or tuple((host, port) for host in hosts for port in ports),
                is_secondary=bool(notified) or any(_may_transfer(zone, host) for host in hosts),
            )
            servers.setdefault(hosts[0], server)
    return [
        replace(server, may_be_this_node=not (is_listed or server.is_secondary))
        for server in servers.values()
    ]


def own_addresses(table: AnswerTable | None, listeners: Sequence[tuple[str, int]]) -> set[str]:
    """Return this node's DNS addresses. For a wildcard, those are the ones that its zones give for it."""
    addresses = {host for host, _ in listeners if not ip_address(host).is_unspecified}
    for zone in table.zones.values() if table else ():
        for wire in zone.nodes[zone.origin.lower()].sets[RRType.NS].rdatas:
            hosts = _glue(table, wire.lower()) if table else ()
            addresses.update(host for host in hosts if any(_listens_on(own, host) for own, _ in listeners))
    return addresses


def _listens_on(listener: str, host: str) -> bool:
    """The route to one of this machine's addresses has that address as its source. No packet is sent."""
    if not ip_address(listener).is_unspecified:
        return listener == host
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as route:
            route.connect((host, _DNS_PORT))
            return bool(route.getsockname()[0] == host)
    except OSError:
        return False


async def resolve(name: str) -> set[str]:
    """Return a name's addresses from the system's resolver, or none if the lookup fails."""
    try:
        found = await asyncio.get_running_loop().getaddrinfo(name, None, type=socket.SOCK_DGRAM)
    except OSError, UnicodeError:
        return set()
    return {str(address[0]) for *_, address in found}


def _glue(table: AnswerTable, name: bytes) -> set[str]:
    zone = table.find_zone(name)
    node = zone.nodes.get(name) if zone else None
    rrsets = [node.sets[rtype] for rtype in (RRType.A, RRType.AAAA) if node and rtype in node.sets]
    return {str(ip_address(rdata)) for rrset in rrsets for rdata in rrset.rdatas}


def _machines(addresses: set[str]) -> Iterator[list[str]]:
    """One address of each family is one machine, which this node may reach over only one of them."""
    ordered = sorted(addresses, key=lambda address: (":" in address, address))
    if [":" in address for address in ordered] == [False, True]:
        yield ordered
    else:
        yield from ([address] for address in ordered)


def _may_transfer(zone: ZoneTable, host: str) -> bool:
    """Only a rule for this one address counts, because a network may also contain `gtm up` nodes."""
    rules = zone.transfer.allow if zone.transfer else ()
    return any(network and ip_network(network) == ip_network(host) for network, _ in rules)
