# SPDX-License-Identifier: Apache-2.0
"""Translates the matches of a port's TCP and TLS routes into filter chain matches. Pure."""

from collections.abc import Iterator, Sequence
from ipaddress import IPv4Network, IPv6Network, ip_network

from envoy.config.listener.v3.listener_components_pb2 import FilterChainMatch

from gtm.model.traffic import ConnectionRule, Destination, DestinationPort
from gtm.xds.ir.port import ServicePortConfig
from gtm.xds.ir.service import Service


def route_matches(
    service: Service, port: ServicePortConfig, sni_names: Sequence[str], *, is_public_listener: bool
) -> Iterator[tuple[FilterChainMatch, ConnectionRule]]:
    """Yield the matches for these server names ("" means no SNI), ending with the default route.

    Envoy matches the destination CIDR first and never backtracks, so each CIDR needs chains for every rule
    that can apply to it. Envoy rejects two chains with the same match, so only the first rule is kept.
    """
    default_rule = ConnectionRule(
        destinations=(Destination(service=service.key, port=DestinationPort(port.id)),)
    )
    listener_rules = [
        rule
        for rule in port.tcp_routes
        if (rule.on_public_listener if is_public_listener else rule.on_egress_listener)
    ]
    for cidr in dict.fromkeys([*(cidr for rule in listener_rules for cidr in rule.destination_cidrs), ""]):
        seen: set[tuple[str, str]] = set()
        for rule in (*listener_rules, default_rule):
            if rule.destination_cidrs and not (
                cidr and any(_is_within(cidr, rule_cidr) for rule_cidr in rule.destination_cidrs)
            ):
                continue
            matched = [name for name in sni_names if _matches_server_name(name, rule.server_names)]
            new_names = [name for name in matched if seen.isdisjoint({(name, rule.source_cidr), (name, "")})]
            seen |= {(name, rule.source_cidr) for name in new_names}
            if new_names:
                yield _filter_chain_match([name for name in new_names if name], cidr, rule.source_cidr), rule


def _is_within(inner_cidr: str, outer_cidr: str) -> bool:
    inner, outer = ip_network(inner_cidr), ip_network(outer_cidr)
    if isinstance(inner, IPv4Network) and isinstance(outer, IPv4Network):
        return inner.subnet_of(outer)
    return isinstance(inner, IPv6Network) and isinstance(outer, IPv6Network) and inner.subnet_of(outer)


def _matches_server_name(name: str, rule_sni_patterns: Sequence[str]) -> bool:
    return not rule_sni_patterns or any(
        name == pattern or (pattern.startswith("*") and name.endswith(pattern.removeprefix("*")))
        for pattern in rule_sni_patterns
    )


def _filter_chain_match(
    server_names: Sequence[str], destination_cidr: str, source_cidr: str
) -> FilterChainMatch:
    match = FilterChainMatch(server_names=server_names, transport_protocol="tls" if server_names else "")
    for cidr, ranges in ((destination_cidr, match.prefix_ranges), (source_cidr, match.source_prefix_ranges)):
        if cidr:
            address, _, length = cidr.partition("/")
            ranges.add(address_prefix=address).prefix_len.value = int(length)
    return match
