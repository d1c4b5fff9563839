# SPDX-License-Identifier: Apache-2.0
"""Finds the servers of a zone's parent and fetches the zone's DS records from each one."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.rdataclass
import dns.rdatatype
import dns.rrset

from gtm.dns.exchange import exchange
from gtm.dns.tools.client import QueryFailed

DnsServerAddress = tuple[str, int]
_IN = dns.rdataclass.IN


async def query_with_dnssec(
    server: DnsServerAddress,
    name: dns.name.Name,
    rtype: dns.rdatatype.RdataType,
    *,
    recurse_without_validation: bool = False,
) -> dns.message.Message:
    """Send a query with the DO bit, and use TCP if the response is truncated.

    `recurse_without_validation` sets RD and CD, so that a resolver recurses without validating. Raises
    QueryFailed.
    """
    query = dns.message.make_query(name, rtype, want_dnssec=True)
    query.flags = dns.flags.Flag(dns.flags.RD | dns.flags.CD if recurse_without_validation else 0)
    host, port = server
    try:
        async with asyncio.timeout(3.0):
            wire, _ = await exchange(server, query.to_wire())
        response = dns.message.from_wire(wire)
        if not query.is_response(response):  # an empty response without a question is no proof of absence
            raise ConnectionError("the response does not match the query")
    except (dns.exception.DNSException, OSError) as error:
        reason = "no response within 3 s" if isinstance(error, TimeoutError) else str(error)
        raise QueryFailed(f"{host}:{port}: {name} {dns.rdatatype.to_text(rtype)}: {reason}") from error
    return response


def answer_rrset(
    message: dns.message.Message, name: dns.name.Name, rtype: dns.rdatatype.RdataType
) -> dns.rrset.RRset | None:
    return message.get_rrset(message.answer, name, _IN, rtype)


@dataclass(frozen=True, slots=True)
class ParentDsRecords:
    """Wire-format DS RDATA by server, and the longest DS TTL."""

    ds_by_server: dict[str, frozenset[bytes]]
    ttl_s: int


async def fetch_parent_ds(
    zone: str, parent_servers: Sequence[DnsServerAddress], resolver: DnsServerAddress | None
) -> ParentDsRecords:
    """Fetch the DS records from each parent server. Without `parent_servers`, find them through `resolver`.

    Raises QueryFailed if one does not respond, because a rollover must not advance on partial results.
    """
    name = dns.name.from_text(zone)
    if not parent_servers and resolver is not None:
        parent_servers = await _parent_servers(name, resolver)
    if not parent_servers:
        raise QueryFailed(f"{zone}: no server of its parent is known; give --parent or --resolver HOST:PORT")
    replies = await asyncio.gather(
        *(query_with_dnssec(server, name, dns.rdatatype.DS) for server in parent_servers)
    )
    records, ttl = {}, 0
    for (host, port), reply in zip(parent_servers, replies, strict=True):
        ds_rrset = answer_rrset(reply, name, dns.rdatatype.DS)
        records[f"{host}:{port}"] = frozenset(rdata.to_wire() or b"" for rdata in ds_rrset or ())
        ttl = max(ttl, ds_rrset.ttl if ds_rrset is not None else 0)
    return ParentDsRecords(records, ttl)


async def _parent_servers(name: dns.name.Name, resolver: DnsServerAddress) -> list[DnsServerAddress]:
    """Return the IPv4 addresses of the parent zone's name servers."""
    while name != dns.name.root:
        name = name.parent()
        ns_rrset = answer_rrset(
            await query_with_dnssec(resolver, name, dns.rdatatype.NS, recurse_without_validation=True),
            name,
            dns.rdatatype.NS,
        )
        if ns_rrset is None:
            continue
        servers: list[DnsServerAddress] = []
        for rdata in ns_rrset:
            host = dns.name.from_text(rdata.to_text())
            reply = await query_with_dnssec(resolver, host, dns.rdatatype.A, recurse_without_validation=True)
            servers += [
                (address.to_text(), 53) for address in answer_rrset(reply, host, dns.rdatatype.A) or ()
            ]
        return servers
    return []
