# SPDX-License-Identifier: Apache-2.0
"""The DNS client: sends one query to one server over UDP or TCP and parses the response.

It does not retry, cache or resolve recursively.
"""

import asyncio
import secrets
import struct
import time
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network

import dnslib

from gtm.dns.exchange import exchange
from gtm.dns.geo.ranges import IPAddress
from gtm.dns.protocol.edns import ECS, EDE, NSID, UDP_SIZE, subnet_from_wire
from gtm.dns.protocol.message import CLASS_IN, HEADER, RD, Rcode, RRType
from gtm.dns.protocol.name import InvalidNameError, name_from_text
from gtm.dns.rdata.parser import TYPE_NUMBERS, type_name
from gtm.model.errors import ConfigError, GtmError

Subnet = IPv4Address | IPv6Address | IPv4Network | IPv6Network

_FLAGS = ((0x8000, "qr"), (0x0400, "aa"), (0x0200, "tc"), (0x0100, "rd"), (0x0080, "ra"), (0x0020, "ad"))

EcsScopePrefixLength = int
"""The scope prefix length of an EDNS Client Subnet option (RFC 7871)."""


class QueryFailed(GtmError):
    """No usable response was received. The message names the server and the reason."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplyRecord:
    """One record in presentation format."""

    name: str
    type: str
    ttl_s: int
    data: str


@dataclass(frozen=True, slots=True, kw_only=True)
class DnsReply:
    """A parsed response. `scope` is the ECS scope prefix length, or None without an ECS option."""

    rcode: str
    flags: tuple[str, ...]
    answer: tuple[ReplyRecord, ...]
    authority: tuple[ReplyRecord, ...]
    additional: tuple[ReplyRecord, ...]
    scope: EcsScopePrefixLength | None = None
    extended_errors: tuple[int, ...] = ()
    nsid: str | None = None
    size: int
    """The size of the response, in bytes."""
    elapsed_s: float
    transport: str


def build_query(
    name: str,
    rtype: str,
    *,
    message_id: int,
    client_subnet: Subnet | None = None,
    dnssec_ok: bool = False,
    use_edns: bool = True,
    recursion_desired: bool = False,
) -> bytes:
    """Build an EDNS(0) query. `client_subnet` sets the client subnet; a bare address becomes a /24 or /56.

    Raises ConfigError for an invalid name or type.
    """
    upper = rtype.upper()
    generic_number = int(upper[4:]) if upper[:4] == "TYPE" and upper[4:].isdigit() else -1
    qtype = TYPE_NUMBERS.get(upper, generic_number)
    if not 0 <= qtype <= 65535:
        raise ConfigError([f"{rtype}: is not a record type; write TYPEnnn for an unnamed type"])
    try:
        wire = name_from_text(name if name.endswith(".") else name + ".")
    except InvalidNameError as error:
        raise ConfigError([f"name: {error}"]) from None
    options = _subnet_option(client_subnet) if client_subnet is not None else b""
    opt = struct.pack("!BHHIH", 0, RRType.OPT, UDP_SIZE, 0x8000 if dnssec_ok else 0, len(options)) + options
    header = HEADER.pack(message_id, RD if recursion_desired else 0, 1, 0, 0, 1 if use_edns else 0)
    return header + wire + struct.pack("!HH", qtype, CLASS_IN) + (opt if use_edns else b"")


def _subnet_option(client_subnet: Subnet) -> bytes:
    if isinstance(client_subnet, IPv4Address | IPv6Address):
        length = 24 if client_subnet.version == 4 else 56
        client_subnet = (IPv4Network if client_subnet.version == 4 else IPv6Network)(
            (int(client_subnet), length), strict=False
        )
    address = client_subnet.network_address.packed[: (client_subnet.prefixlen + 7) // 8]
    data = struct.pack("!HBB", 1 if client_subnet.version == 4 else 2, client_subnet.prefixlen, 0) + address
    return struct.pack("!HH", ECS, len(data)) + data


def parse_reply(wire: bytes, *, elapsed_s: float = 0.0, transport: str = "udp") -> DnsReply:
    """Parse a response. Raises QueryFailed if it is malformed."""
    try:
        message = dnslib.DNSRecord.parse(wire)
    except (dnslib.DNSError, struct.error, ValueError, LookupError) as error:
        raise QueryFailed(f"the response is not a DNS message: {error}") from error
    flags = HEADER.unpack_from(wire)[1]
    rcode = flags & 0xF
    scope: int | None = None
    nsid: str | None = None
    errors: list[int] = []
    for record in message.ar:
        if record.rtype != RRType.OPT:
            continue
        rcode |= (record.ttl >> 24) << 4
        for option in record.rdata:
            data = bytes(option.data)
            if option.code == ECS and not isinstance(subnet_from_wire(data[:3] + b"\0" + data[4:]), str):
                scope = data[3]
            elif option.code == NSID:
                nsid = data.decode("ascii", "backslashreplace")
            elif option.code == EDE and len(data) >= 2:
                errors.append(int.from_bytes(data[:2], "big"))
    return DnsReply(
        rcode=Rcode(rcode).name if rcode in set(Rcode) else f"RCODE{rcode}",
        flags=tuple(name for bit, name in _FLAGS if flags & bit),
        answer=_records(message.rr),
        authority=_records(message.auth),
        additional=_records(message.ar),
        scope=scope,
        extended_errors=tuple(errors),
        nsid=nsid,
        size=len(wire),
        elapsed_s=elapsed_s,
        transport=transport,
    )


def _records(section: list[dnslib.RR]) -> tuple[ReplyRecord, ...]:
    return tuple(
        ReplyRecord(
            name=str(record.rname), type=type_name(record.rtype), ttl_s=record.ttl, data=str(record.rdata)
        )
        for record in section
        if record.rtype != RRType.OPT
    )


async def query(
    server: tuple[str, int],
    name: str,
    rtype: str = "A",
    *,
    client_subnet: Subnet | None = None,
    transport: str = "auto",
    dnssec_ok: bool = False,
    timeout_s: float = 2.0,
    recursion_desired: bool = False,
    source_address: str | None = None,
) -> DnsReply:
    """Query one server.

    `recursion_desired` sets the RD flag. `transport` is udp, tcp or auto, which falls back to TCP if the
    response is truncated. `source_address` is the local address to send from.

    Raises ConfigError for an invalid query, and QueryFailed if no response arrives within `timeout_s`.
    """
    wire = build_query(
        name,
        rtype,
        message_id=secrets.randbelow(65536),
        client_subnet=client_subnet,
        dnssec_ok=dnssec_ok,
        recursion_desired=recursion_desired,
    )
    started_at = time.monotonic()
    try:
        async with asyncio.timeout(timeout_s):
            reply, used_transport = await exchange(
                server, wire, transport=transport, source_address=source_address
            )
    except TimeoutError:
        raise QueryFailed(f"{server[0]}:{server[1]}: no response within {timeout_s:g} s") from None
    except OSError as error:
        raise QueryFailed(f"{server[0]}:{server[1]}: {error}") from error
    return parse_reply(reply, elapsed_s=time.monotonic() - started_at, transport=used_transport)


__all__ = ["DnsReply", "IPAddress", "QueryFailed", "ReplyRecord", "build_query", "parse_reply", "query"]
