# SPDX-License-Identifier: Apache-2.0
"""Limits a TCP filter chain to one calling workload, and vouches for it to the next hop (ADR 0037). Pure."""

import hashlib
import re

from envoy.config.listener.v3.listener_components_pb2 import Filter, FilterChain
from envoy.extensions.filters.network.set_filter_state.v3 import set_filter_state_pb2

from gtm.model.connection_access import OTHER_WORKLOADS
from gtm.xds.ir.port import ServicePortConfig
from gtm.xds.resources.listener.workload_identity import single_workload_filter
from gtm.xds.resources.names import AUTHORIZED_ALPN
from gtm.xds.resources.proto import pack, proto_duration
from gtm.xds.resources.tls import transport_socket

IDENTITY_METADATA = "gtm.needs_identity"
"""Marks an ingress chain whose denied callers must cause no connection. The agent removes the mark."""
_CALLER_FILTER, _CHECKED_FILTER = "gtm.caller", "gtm.checked"


def caller_alpn(caller: str) -> str:
    """A path can be too long for an ALPN value, and the ClientHello is not encrypted."""
    return f"gtm-{hashlib.sha256(caller.encode()).hexdigest()[:32]}"


def checked_alpn(caller: str) -> str:
    """Return the ALPN by which a gateway says that the policies admit this caller's address.

    A caller cannot choose a gateway's upstream ALPN, and only the fleet's gateways pass the handshake.
    """
    return f"{caller_alpn(caller)}-checked"


def require_certificate(chain: FilterChain, server_name: str, caller: str) -> None:
    """Make a chain of the egress listener accept mutual TLS from this caller alone."""
    path = "/ns/[^/]+/sa/[^/]+" if caller == OTHER_WORKLOADS else re.escape(caller)
    chain.filter_chain_match.server_names[:] = [server_name]
    chain.filter_chain_match.transport_protocol = "tls"
    chain.transport_socket.CopyFrom(transport_socket.tcp_workload_downstream_socket(f"spiffe://[^/]+{path}"))
    chain.transport_socket_connect_timeout.CopyFrom(proto_duration(5.0))
    chain.filters.insert(0, single_workload_filter())


def match_caller(chain: FilterChain, caller: str, *, is_checked: bool = False) -> None:
    """Make a chain match the caller's ALPN. A connection without a known one is from the other workloads."""
    if is_checked or caller != OTHER_WORKLOADS:
        alpn = checked_alpn(caller) if is_checked else caller_alpn(caller)
        chain.filter_chain_match.application_protocols.append(alpn)


def relay_caller(chain: FilterChain, port: ServicePortConfig, caller: str, *, is_checked: bool) -> None:
    """Make a chain offer the caller's ALPN to the next gateway or sidecar, which takes the first it knows."""
    # The list replaces the ALPN of every upstream socket. A web server rejects a list without its protocol.
    if caller != OTHER_WORKLOADS:
        is_application_tls = port.backend.tls_modes & {"SIMPLE", "MUTUAL"}
        for_endpoints = ["http/1.1"] if is_application_tls else [AUTHORIZED_ALPN, "istio"]
        checked = [checked_alpn(caller), caller_alpn(caller), checked_alpn(OTHER_WORKLOADS)]
        name, offered = _CALLER_FILTER, [*(checked if is_checked else [caller_alpn(caller)]), *for_endpoints]
    elif is_checked:
        name, offered = _CHECKED_FILTER, [checked_alpn(caller), "istio", "http/1.1"]
    else:
        return
    relay = state_filter(name, "envoy.network.application_protocols", ",".join(offered))
    chain.filters.insert(len(chain.filters) - 1, relay)


def has_named_caller(chain: FilterChain) -> bool:
    return any(network_filter.name == _CALLER_FILTER for network_filter in chain.filters)


def state_filter(name: str, key: str, value_format: str) -> Filter:
    """Build a filter that sets one of Envoy's well-known filter state objects for each connection."""
    config = set_filter_state_pb2.Config()
    state = config.on_new_connection.add(object_key=key)
    state.format_string.text_format_source.inline_string = value_format
    return Filter(name=name, typed_config=pack(config))
