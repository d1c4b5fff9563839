# SPDX-License-Identifier: Apache-2.0
"""Checks that running servers serve a zone correctly and consistently, including key RFC 8906 tests.

Only the given servers are queried, and a query without a response is not retried.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address

from gtm.dns.tools.check_dnssec import check_signed
from gtm.dns.tools.check_zone import ZoneFinding, ZoneFindingLevel
from gtm.dns.tools.client import DnsReply, QueryFailed, query
from gtm.dns.tools.parent_ds import ParentDsRecords
from gtm.model.ids import HostOrIp, PortNumber

_SUBNET = ip_address("198.51.100.1")
_NONEXISTENT_LABEL = "gtm-check-does-not-exist"
_SOA_ROUNDS = 4
_SOA_PAUSE_S = 0.5
"""A server's workers do not all get a new version of the zone at the same moment."""
_SERIAL_MODULUS = 2**32


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerCheckResult:
    """One server's results for one zone. `soa` and `ns_targets` are empty if it gave no answer."""

    server: str
    soa: str
    ns_targets: tuple[str, ...]
    """The targets of the zone's NS records."""
    findings: tuple[ZoneFinding, ...]


@dataclass(slots=True)
class _ServerCheck:
    """Queries one server about one zone and collects findings."""

    server: tuple[HostOrIp, PortNumber]
    origin: str
    timeout_s: float
    findings: list[ZoneFinding] = field(default_factory=list)

    @property
    def address(self) -> str:
        return f"{self.server[0]}:{self.server[1]}"

    def report(self, level: ZoneFindingLevel, message: str) -> None:
        self.findings.append(
            ZoneFinding(level=level, where=self.address, message=f"{self.origin}: {message}")
        )

    async def send_query(
        self, rtype: str, *, subdomain: str = "", transport: str = "udp", with_ecs: bool = False
    ) -> DnsReply | None:
        name = f"{subdomain}.{self.origin.removeprefix('.')}" if subdomain else self.origin
        client = _SUBNET if with_ecs else None
        try:
            return await query(
                self.server, name, rtype, client_subnet=client, transport=transport, timeout_s=self.timeout_s
            )
        except QueryFailed as error:
            self.report(ZoneFindingLevel.FAULT, f"{name} {rtype} over {transport}: {error}")
            return None

    async def check_apex(self) -> tuple[str, ...]:
        """Return the SOA records, and check that UDP and TCP agree."""
        over_udp = await self.send_query("SOA")
        soa = _answer_values(over_udp, "SOA")
        if over_udp is not None and not soa:
            self.report(ZoneFindingLevel.FAULT, f"isn't served: {over_udp.rcode}")
        if over_udp is None or not soa:
            return ()
        if "aa" not in over_udp.flags:
            self.report(ZoneFindingLevel.WARNING, "the answer for the SOA isn't authoritative (no AA)")
        if "ra" in over_udp.flags:
            self.report(ZoneFindingLevel.WARNING, "offers recursion (RA); an authoritative server shouldn't")
        if await self._differs_over_tcp(soa):
            self.report(
                ZoneFindingLevel.WARNING, "TCP and UDP give different SOA records (RFC 7766 section 5)"
            )
        return soa

    async def _differs_over_tcp(self, udp_soa: tuple[str, ...]) -> bool:
        """Return whether TCP gives another SOA record. A serial that changes meanwhile does not count."""
        for round_number in range(_SOA_ROUNDS):
            await asyncio.sleep(_SOA_PAUSE_S if round_number else 0)
            over_tcp = await self.send_query("SOA", transport="tcp")
            tcp_soa = _answer_values(over_tcp, "SOA")
            if over_tcp is None or tcp_soa == udp_soa:
                return False
            if list(map(_without_serial, tcp_soa)) != list(map(_without_serial, udp_soa)):
                return True
            later_soa = _answer_values(await self.send_query("SOA"), "SOA") or udp_soa
            if _is_serial_between(udp_soa[0], tcp_soa[0], later_soa[0]):
                return False
            udp_soa = later_soa
        return True

    async def check_denials(self) -> None:
        """Check negative answers and the ECS scope of static data."""
        missing = await self.send_query("A", subdomain=_NONEXISTENT_LABEL)
        if missing is not None and missing.rcode == "NXDOMAIN" and not missing.authority:
            self.report(
                ZoneFindingLevel.WARNING,
                "a negative answer has no SOA, so it isn't cached (RFC 2308 section 3)",
            )
        unknown_type = await self.send_query("TYPE1000")
        if unknown_type is not None and (unknown_type.rcode != "NOERROR" or unknown_type.answer):
            self.report(
                ZoneFindingLevel.WARNING,
                f"an unknown type gives {unknown_type.rcode}, not NODATA (RFC 8906 section 8.1.2)",
            )
        with_ecs = await self.send_query("SOA", with_ecs=True)
        if with_ecs is not None and with_ecs.scope:
            self.report(
                ZoneFindingLevel.WARNING, f"the SOA's scope is {with_ecs.scope}, not 0 (RFC 7871 section 7.4)"
            )


def _answer_values(reply: DnsReply | None, rtype: str) -> tuple[str, ...]:
    return tuple(sorted(record.data for record in reply.answer if record.type == rtype)) if reply else ()


async def check_server(
    server: tuple[str, int], origin: str, timeout_s: float = 2.0, parent_ds: ParentDsRecords | None = None
) -> ServerCheckResult:
    """Check one zone on one server. No response or failed validation is a fault, and an unusual response is a
    warning. `parent_ds` holds the parent's DS records, if known.
    """
    check = _ServerCheck(server, origin, timeout_s)
    soa = await check.check_apex()
    name_servers: tuple[str, ...] = ()
    if soa:
        name_servers = _answer_values(await check.send_query("NS"), "NS")
        if not name_servers:
            check.report(ZoneFindingLevel.WARNING, "has no NS records")
        await check.check_denials()
        try:
            await check_signed(server, origin, parent_ds, check.report)
        except QueryFailed as error:
            check.report(ZoneFindingLevel.FAULT, str(error))
    return ServerCheckResult(
        server=check.address,
        soa=soa[0] if soa else "",
        ns_targets=name_servers,
        findings=tuple(check.findings),
    )


def check_servers_agree(origin: str, server_results: Sequence[ServerCheckResult]) -> tuple[ZoneFinding, ...]:
    """Check that all servers of a zone return the same SOA and NS records (RFC 2182).

    Different serials are only a note, because independent nodes count their changes separately.
    """
    findings = []
    server_results = [view for view in server_results if view.soa]
    for rtype, values in (
        ("SOA", {view.server: _without_serial(view.soa) for view in server_results}),
        ("NS", {view.server: " ".join(view.ns_targets) for view in server_results}),
    ):
        if len(set(values.values())) > 1:
            details = "; ".join(f"{server} has {value}" for server, value in values.items())
            message = f"{origin}: servers differ in {rtype}: {details}"
            findings.append(ZoneFinding(level=ZoneFindingLevel.WARNING, where="all servers", message=message))
    if not findings and len({view.soa for view in server_results}) > 1:
        serials = "; ".join(f"{view.server} has {_serial(view.soa)}" for view in server_results)
        message = f"{origin}: serials differ, which is normal for independent nodes: {serials}"
        findings.append(ZoneFinding(level=ZoneFindingLevel.NOTE, where="all servers", message=message))
    return tuple(findings)


def _serial(soa: str) -> int:
    return int(soa.split()[2])


def _is_serial_between(earlier_soa: str, soa: str, later_soa: str) -> bool:
    """Return whether a serial lies on the way from an earlier to a later one. Serials wrap (RFC 1982)."""
    step, span = ((_serial(each) - _serial(earlier_soa)) % _SERIAL_MODULUS for each in (soa, later_soa))
    return step <= span < _SERIAL_MODULUS // 2


def _without_serial(soa: str) -> str:
    fields = soa.split()
    return " ".join(fields[:2] + fields[3:])
