# SPDX-License-Identifier: Apache-2.0
"""Makes a private listener close the connections from outside the private ranges. Pure.

Envoy selects a filter chain by destination, server name, protocols and then the peer's address, and never
backtracks. So each combination of the earlier criteria gets one more chain, which matches the outside ranges
and closes the connection. An outside caller reaches no handshake, HTTP parser or endpoint. The other chains
stay as they are, so admitted callers run no further filter, and new ranges drain none of their connections.
"""

from collections.abc import Iterator
from ipaddress import ip_address, ip_network
from itertools import product
from typing import NamedTuple

from envoy.config.core.v3.address_pb2 import CidrRange
from envoy.config.listener.v3.listener_components_pb2 import Filter, FilterChain
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.extensions.filters.network.tcp_proxy.v3.tcp_proxy_pb2 import TcpProxy

from gtm.model.private_ranges import Network, outside_ranges
from gtm.xds.resources.listener.tcp_proxy import BLACKHOLE_CLUSTER
from gtm.xds.resources.proto import pack, uint32
from gtm.xds.resources.telemetry._istio_labels import SETTINGS_CHAIN

OUTSIDE_FILTER = "outside-private-ranges"
"""The name of the filter that closes the connections, and the prefix of Envoy's statistics for it."""


class _Criteria(NamedTuple):
    """One value of each criterion that Envoy tests before the peer's address, in its order."""

    port: int = 0
    destination: str = ""
    server_name: str = ""
    transport_protocol: str = ""
    application_protocol: str = ""


def deny_outside_callers(listener: Listener, further_ranges: tuple[Network, ...]) -> None:
    """Add the closing filter chains to a bound listener."""
    version = ip_address(listener.address.socket_address.address).version
    # Envoy reports an IPv4 caller of a dual-stack socket as IPv4.
    outside = [_cidr(network) for network in outside_ranges(further_ranges) if network.version <= version]
    if not outside:
        return
    names_by_rest: dict[tuple[_Criteria, bool], list[str]] = {}
    for criteria in sorted(set(_selectable_criteria(listener))):
        key = criteria._replace(server_name=""), bool(criteria.server_name)
        names_by_rest.setdefault(key, []).extend(filter(None, [criteria.server_name]))
    for index, ((criteria, _), server_names) in enumerate(names_by_rest.items()):
        chain = _closing_chain(criteria, server_names, outside)
        chain.name = f"{OUTSIDE_FILTER} {index}"
        listener.filter_chains.append(chain)


def _selectable_criteria(listener: Listener) -> Iterator[_Criteria]:
    if has_default := listener.HasField("default_filter_chain"):
        yield _Criteria()
    for chain in listener.filter_chains:
        if SETTINGS_CHAIN in chain.metadata.filter_metadata:
            continue  # It matches no connection.
        match = chain.filter_chain_match
        destinations = [
            str(ip_network((cidr.address_prefix, cidr.prefix_len.value), strict=False))
            for cidr in match.prefix_ranges
        ]
        for destination, server_name, protocol in product(
            destinations or [""], match.server_names or [""], match.application_protocols or [""]
        ):
            port = match.destination_port.value
            criteria = _Criteria(port, destination, server_name, match.transport_protocol, protocol)
            yield criteria
            if has_default:
                # The default chain gets the connections that match only the first criteria.
                yield _Criteria(port)
                yield _Criteria(port, destination)
                yield _Criteria(port, destination, server_name)
                yield criteria._replace(application_protocol="")


def _closing_chain(criteria: _Criteria, server_names: list[str], outside: list[CidrRange]) -> FilterChain:
    proxy = TcpProxy(stat_prefix=OUTSIDE_FILTER, cluster=BLACKHOLE_CLUSTER)
    chain = FilterChain(filters=[Filter(name=OUTSIDE_FILTER, typed_config=pack(proxy))])
    match = chain.filter_chain_match
    if criteria.port:
        match.destination_port.value = criteria.port
    if criteria.destination:
        match.prefix_ranges.append(_cidr(ip_network(criteria.destination)))
    match.server_names.extend(server_names)
    match.transport_protocol = criteria.transport_protocol
    match.application_protocols.extend(filter(None, [criteria.application_protocol]))
    match.direct_source_prefix_ranges.extend(outside)
    return chain


def _cidr(network: Network) -> CidrRange:
    return CidrRange(address_prefix=str(network.network_address), prefix_len=uint32(network.prefixlen))
