# SPDX-License-Identifier: Apache-2.0
"""`gtm dns query`: sends one non-recursive query and explains the answer."""

from collections.abc import Sequence
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from socket import AF_INET, AF_INET6, SOCK_DGRAM, socket
from typing import TYPE_CHECKING, Annotated

import msgspec
import typer
from rich.console import Console

from gtm.api.client import ApiClient, ApiUnreachable
from gtm.api.decoding import decode
from gtm.api.schemas.responses import ClientLocation
from gtm.cli.output import (
    EXIT_FAILED,
    EXIT_UNREACHABLE,
    ApiAccess,
    Output,
    OutputOption,
    api_command,
    dial_address,
    fail,
    local_dns_servers,
    make_grid,
    make_table,
    print_stderr,
    show,
    split_addresses,
)
from gtm.dns.geo.ranges import IPAddress
from gtm.dns.geo.record_layouts import GeoIpCodes
from gtm.dns.protocol.name import InvalidNameError, name_from_text
from gtm.dns.rdata.parser import RdataError
from gtm.dns.tools.client import DnsReply, QueryFailed, Subnet
from gtm.dns.tools.client import query as ask
from gtm.model.client_answer import ClientAnswer
from gtm.model.errors import ConfigError, GtmError
from gtm.settings.address import DialAddress
lazy from gtm.cli.commands.dns.fetch import fetch_fleet
lazy from gtm.dns.tools.trace import trace

if TYPE_CHECKING:
    from gtm.cli.commands.dns.fetch import FleetDns
    from gtm.dns.tools.trace import QueryTrace


@api_command
async def query(
    access: ApiAccess,
    name: Annotated[str, typer.Argument(metavar="NAME", help="A host name.")],
    rtype: Annotated[str, typer.Argument(metavar="TYPE", help="A, AAAA, SOA, TXT, …")] = "A",
    client: Annotated[
        str | None,
        typer.Option("--client", metavar="IP", help="Query as this client or subnet (EDNS Client Subnet)."),
    ] = None,
    server: Annotated[
        list[str] | None,
        typer.Option("--server", metavar="HOST:PORT", help="The DNS server. Repeat it to list fallbacks."),
    ] = None,
    tcp: Annotated[bool, typer.Option("--tcp", help="Use TCP instead of trying UDP first.")] = False,
    dnssec: Annotated[bool, typer.Option("--dnssec", help="Request DNSSEC records (the DO bit).")] = False,
    explain: Annotated[
        bool | None,
        typer.Option("--trace/--no-trace", help="Explain the answer. On by default with --client."),
    ] = None,
    timeout: Annotated[
        float, typer.Option("--timeout", min=0.1, metavar="SECONDS", help=("The timeout for each server."))
    ] = 2.0,
    output: OutputOption = Output.TABLE,
) -> None:
    """Query a DNS node. Exits with 1 unless the result is NOERROR, and with 6 if no server responds.

    Without --server, the query goes to `gtm up` or the lab. With --client or --trace, the command also
    fetches the plan and resources from a manager and explains the answer.

    Examples:

    gtm dns query web.shop.example.com

    gtm dns query web.shop.example.com --client 198.51.100.7

    gtm dns query shop.example.com SOA --server 127.0.0.1:5300 --tcp -o json

    gtm dns query none.shop.example.com --dnssec
    """
    servers = _dns_servers(server)
    subnet = _parse_client_subnet(client)
    responder, reply = await _first_reply(
        servers, name, rtype, subnet, use_tcp=tcp, dnssec_ok=dnssec, timeout_s=timeout
    )
    answer_trace = None
    if explain or (explain is None and subnet is not None):
        try:
            async with access.connect() as manager:
                answer_trace = await _trace(
                    manager, name, rtype, reply, _subnet_address(subnet), _source_address(responder)
                )
        except GtmError as error:
            if explain:
                raise
            print_stderr(f"no trace: {error}")
    result = {"server": str(responder), **msgspec.to_builtins(reply)}
    if answer_trace:
        result["trace"] = msgspec.to_builtins(answer_trace)

    def print_table(console: Console) -> None:
        _print_reply(responder, reply, console)
        if answer_trace:
            _print_trace(answer_trace, reply, console)

    show(result, output, print_table)
    if reply.rcode != "NOERROR":
        raise typer.Exit(EXIT_FAILED)


def _dns_servers(server_flags: Sequence[str] | None) -> list[DialAddress]:
    addresses = split_addresses(server_flags)
    if not addresses:
        addresses = list(local_dns_servers())
    if not addresses:
        raise ConfigError(["--server: no server is set, and no `gtm up` or lab is running; pass HOST:PORT"])
    return [dial_address("--server", text if _has_port(text) else f"{text}:53") for text in addresses]


def _has_port(text: str) -> bool:
    return ":" in text.rpartition("]")[2]


def _parse_client_subnet(text: str | None) -> IPv4Network | IPv6Network | None:
    """Return the client subnet to send. An address is cut to a /24 or /56, as resolvers do."""
    if text is None:
        return None
    try:
        if "/" in text:
            return ip_network(text, strict=False)
        prefix_length = 24 if ip_address(text).version == 4 else 56
        return ip_network(f"{text}/{prefix_length}", strict=False)
    except ValueError as error:
        raise ConfigError([f"--client: {error}; expected an address or a subnet"]) from error


def _subnet_address(subnet: IPv4Network | IPv6Network | None) -> IPv4Address | IPv6Address | None:
    """Return the address that the server locates, or None if the query has no usable client subnet."""
    return subnet.network_address if subnet is not None and subnet.prefixlen else None


async def _first_reply(
    servers: Sequence[DialAddress],
    query_name: str,
    rtype: str,
    client_subnet: Subnet | None,
    *,
    use_tcp: bool,
    dnssec_ok: bool,
    timeout_s: float,
) -> tuple[DialAddress, DnsReply]:
    """Return the first reply. If no server responds, exit with each server's error."""
    reasons = []
    for server in servers:
        try:
            transport = "tcp" if use_tcp else "auto"
            return server, await ask(
                server.pair,
                query_name,
                rtype,
                client_subnet=client_subnet,
                transport=transport,
                dnssec_ok=dnssec_ok,
                timeout_s=timeout_s,
            )
        except QueryFailed as error:
            reasons.append(str(error))
    return fail(EXIT_UNREACHABLE, *reasons)


def _source_address(server: DialAddress) -> IPv4Address | IPv6Address:
    """Return the source address that this machine uses to reach the server. No packet is sent."""
    with socket(AF_INET6 if ":" in server.host else AF_INET, SOCK_DGRAM) as probe:
        probe.connect(server.pair)
        return ip_address(probe.getsockname()[0])


async def _trace(
    manager: ApiClient,
    query_name: str,
    rtype: str,
    reply: DnsReply,
    ecs_address: IPAddress | None,
    source_address: IPAddress,
) -> QueryTrace:
    """Explain the answer for the address that the server located: the subnet's, or else the source."""
    try:
        client = ecs_address or source_address
        fleet, geoip_error = await _fetch_fleet_for_client(manager, client)
        uses_ecs = fleet.table.uses_ecs(name_from_text(query_name.removesuffix(".") + ".").lower())
        is_private = uses_ecs and fleet.table.localities.is_located_by_resolver(client)
        if client != source_address and (is_private or not uses_ecs):
            client = source_address
            fleet, geoip_error = await _fetch_fleet_for_client(manager, client)
        answer_trace = trace(fleet.table, query_name, rtype, client, fleet.trace_inputs)
    except (InvalidNameError, RdataError) as error:
        raise ConfigError([f"{query_name} {rtype}: {error}"]) from error
    client_map, notes = fleet.trace_inputs.client_map, []
    if is_private and ecs_address not in (None, client):
        notes.append(f"{ecs_address} is private and matches no prefix, so the source address is used")
    if client_map is not None and client_map.maxmind is not None:
        answer_trace = await _as_served(manager, answer_trace, client)
        if geoip_error:
            notes.append(
                "warning: the GeoIP lookup failed, so the DNS node may have used another locality: "
                f"{geoip_error}"
            )
    elif not notes:
        return answer_trace
    # Neither one database entry nor the source address tells how far the subnet's answer extends.
    scope = answer_trace.scope if reply.scope is None else reply.scope
    return replace(answer_trace, scope=scope, steps=(*notes, *answer_trace.steps))


async def _as_served(manager: ApiClient, answer_trace: QueryTrace, client: IPAddress) -> QueryTrace:
    """Correct the locality and the TTL while DNS uses an earlier GeoIP table than the file, or none."""
    if answer_trace.service is None:
        return answer_trace
    response = await manager.get(f"services/{answer_trace.service}/answer", address=str(client))
    served = decode(ClientAnswer, response)
    if not served.is_served:
        return answer_trace
    locality, rule = served.source.removeprefix("clients:"), served.rule
    if locality != answer_trace.locality:
        steps = (f"{client} is in client locality {locality}: {rule}", *answer_trace.steps[1:])
        answer_trace = replace(answer_trace, locality=locality, rule=rule, steps=steps, shares=())
    ttl_s = max((answer.ttl_s or 0 for answer in served.answers), default=0)
    if 0 < ttl_s < (answer_trace.ttl_s or 0):
        reason = f"below the planned {answer_trace.ttl_s} s, as while a GeoIP file has not been read"
        answer_trace = replace(answer_trace, ttl_s=ttl_s, ttl_reason=reason)
    return answer_trace


async def _fetch_fleet_for_client(manager: ApiClient, client_address: IPAddress) -> tuple[FleetDns, str]:
    """Return the fleet's DNS data with the client's GeoIP location, and the error if that is unavailable."""
    try:
        location = decode(ClientLocation, await manager.get("client-location", address=str(client_address)))
    except ApiUnreachable:
        raise
    except GtmError as error:
        return await fetch_fleet(manager), str(error)
    place = GeoIpCodes(
        location.continent, location.country, location.subdivisions, location.area, location.sub_area
    )
    return await fetch_fleet(manager, client_location=place), ""


def _print_reply(server: DialAddress, reply: DnsReply, console: Console) -> None:
    scope = "" if reply.scope is None else f"  client subnet scope /{reply.scope}"
    errors = "".join(f"  extended error {number}" for number in reply.extended_errors)
    console.print(
        f"{reply.rcode} {' '.join(reply.flags)}  from {server} ({reply.transport}, {reply.size} bytes, "
        f"{reply.elapsed_s * 1000:.1f} ms){scope}{errors}"
    )
    sections = (("answer", reply.answer), ("authority", reply.authority), ("additional", reply.additional))
    for title, records in sections:
        if records:
            table = make_table(title, "ttl", "type", "data")
            for record in records:
                table.add_row(record.name, str(record.ttl_s), record.type, record.data)
            console.print(table)


def _print_trace(recomputed_trace: QueryTrace, reply: DnsReply, console: Console) -> None:
    console.print()
    console.print(make_grid(*(("-", step) for step in recomputed_trace.steps)))
    facts = [("zone", recomputed_trace.zone or "-"), ("client subnet scope", f"/{recomputed_trace.scope}")]
    if recomputed_trace.ttl_s is not None:
        facts.append(("TTL", f"{recomputed_trace.ttl_s} s, {recomputed_trace.ttl_reason}"))
    if recomputed_trace.caveat:
        facts.append(("note", recomputed_trace.caveat))
    console.print(make_grid(*facts))
    if recomputed_trace.shares:
        _print_shares(recomputed_trace, reply, console)


def _print_shares(recomputed_trace: QueryTrace, reply: DnsReply, console: Console) -> None:
    """Print the clusters that an answer can contain, and mark those in this reply."""
    answered_addresses = {record.data for record in reply.answer if record.type in ("A", "AAAA")}
    if reply.answer and not answered_addresses:
        answered_addresses = set([record.data for record in reply.answer if record.type == "CNAME"][-1:])
    in_answer_label = (
        "yes, always"
        if recomputed_trace.variants == 1
        else f"yes, one of {recomputed_trace.variants} variants"
    )
    total = sum(share.weight for share in recomputed_trace.shares)
    table = make_table("cluster", "weight", "addresses", "reason", "in this answer")
    for share in recomputed_trace.shares:
        is_in_answer = not answered_addresses.isdisjoint(share.addresses)
        table.add_row(
            share.cluster,
            f"{share.weight} of {total}",
            ", ".join(share.addresses) or "-",
            share.because or "-",
            in_answer_label if is_in_answer else "",
        )
    console.print(table)
    source = f"clients:{recomputed_trace.locality}" if recomputed_trace.locality else ""
    console.print(f"why: gtm explain {recomputed_trace.service}" + (f" --from {source}" if source else ""))
    planned_addresses = {address for share in recomputed_trace.shares for address in share.addresses}
    if answered_addresses - planned_addresses:
        unplanned = ", ".join(sorted(answered_addresses - planned_addresses))
        console.print(f"{unplanned}: not in the manager's current plan; the DNS node has a different plan")
