# SPDX-License-Identifier: Apache-2.0
"""Finds a zone's other name servers, and samples their answers."""

import asyncio
import secrets
import socket
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_address, ip_network

from gtm.dns.answer_table.table import AnswerTable, ZoneTable
from gtm.dns.exchange import exchange
from gtm.dns.protocol.message import RRType
from gtm.dns.protocol.name import name_to_text
from gtm.dns.tools.client import DnsReply, QueryFailed, build_query, parse_reply
from gtm.standalone.drain_check.questions import Subnet

_DNS_PORT = 53
_CONNECT_TIMEOUT_S = 2.0
_TIMEOUT_S = 5.0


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
    except (OSError, UnicodeError):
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


async def sample(
    endpoint: tuple[str, int], name: str, rtype: str, clients: Sequence[Subnet | None]
) -> list[DnsReply]:
    """Send one query for each client, and return the distinct responses. Raises QueryFailed."""
    first_id = secrets.randbelow(65536 - len(clients))
    bodies = {
        client: build_query(name, rtype, message_id=0, client_subnet=client)[2:] for client in set(clients)
    }
    queries = [(first_id + index).to_bytes(2) + bodies[client] for index, client in enumerate(clients)]
    try:
        try:
            responses = await _over_tcp(endpoint, queries)
        except (OSError, EOFError):
            responses = await _over_udp(endpoint, queries)
    except OSError as error:
        raise QueryFailed("it does not respond") from error
    # Parsing is slow, and most responses differ only in their ID and the client address that they echo.
    distinct = {
        response[2:].removesuffix(client.network_address.packed if client else b""): response
        for response, client in zip(responses, clients, strict=True)
    }
    replies = await asyncio.to_thread(list, map(parse_reply, distinct.values()))
    for reply in replies:
        if reply.rcode not in ("NOERROR", "NXDOMAIN"):
            raise QueryFailed(f"it responds with {reply.rcode}")
        if "aa" not in reply.flags:
            raise QueryFailed("its responses are not authoritative")
    return replies


async def _over_tcp(endpoint: tuple[str, int], queries: Sequence[bytes]) -> list[bytes]:
    """Pipelined queries (RFC 7766) reach one worker, and response rate limits do not apply to them."""
    async with asyncio.timeout(_CONNECT_TIMEOUT_S):
        reader, writer = await asyncio.open_connection(*endpoint)
    try:
        writer.write(b"".join(len(query).to_bytes(2, "big") + query for query in queries))
        async with asyncio.timeout(_TIMEOUT_S):
            return [await reader.readexactly(int.from_bytes(await reader.readexactly(2))) for _ in queries]
    finally:
        writer.close()


async def _over_udp(endpoint: tuple[str, int], queries: Sequence[bytes]) -> list[bytes]:
    tasks = [asyncio.create_task(exchange(endpoint, query)) for query in queries[:1]]
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            await tasks[0]  # A server that is down gets no burst.
            tasks += [asyncio.create_task(exchange(endpoint, query)) for query in queries[1:]]
            return [response for response, _ in await asyncio.gather(*tasks)]
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
