# SPDX-License-Identifier: Apache-2.0
"""RBAC rules that allow only peer gateways and partners to call the ingress listener, by URI SAN.

The peer rule appears twice. The copy in the route configuration applies to the next request on every open
connection, even on a draining one, so a removed cluster is denied at once. The copy in the listener covers
requests without a route. Agents deliver it by ECDS (gtm.xds.resources.listener.peer_discovery).
"""

from collections.abc import Iterable
from functools import lru_cache
from typing import TypedDict

from envoy.config.rbac.v3 import rbac_pb2 as action_pb2
from envoy.config.route.v3 import route_components_pb2, route_pb2
from envoy.extensions.filters.http.rbac.v3 import rbac_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from envoy.extensions.matching.common_inputs.ssl.v3 import ssl_inputs_pb2
from google.protobuf import any_pb2
from xds.core.v3 import extension_pb2
from xds.type.matcher.v3 import matcher_pb2

from gtm.xds.resources.http_filters.feature import (
    HostContext,
    HttpFeature,
    IngressCallerKind,
    SharedChainContext,
)
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.proto import pack, pack_into

CALLERS_FILTER = "envoy.filters.http.rbac"
PARTNERS_FILTER = "gtm.partners"
TCP_STAT_PREFIX = "gateways."
"""Marks the network filter with the peer rule."""
_NOT_LISTED = "nobody-else"
IS_NOT_LISTED = (
    "response.code_details in "
    f"['rbac_access_denied_matched_policy[{_NOT_LISTED}]', 'rbac_access_denied_matched_policy[none]']"
)
"""A CEL expression for the requests that `allow_only_identities` has denied, unlike those of a policy."""


def build_peer_filter(allowed_spiffe_ids: Iterable[str]) -> hcm_pb2.HttpFilter:
    """Build the ingress RBAC filter that allows only these SPIFFE IDs."""
    return hcm_pb2.HttpFilter(name=CALLERS_FILTER, typed_config=_listener_rbac(tuple(allowed_spiffe_ids)))


def allow_peers(routes: route_pb2.RouteConfiguration, allowed_spiffe_ids: Iterable[str]) -> None:
    """Add the same rule to the route configuration, where it also applies to open connections."""
    routes.typed_per_filter_config[CALLERS_FILTER].CopyFrom(_per_route_rbac(tuple(allowed_spiffe_ids)))


# Every ingress listener lists all clusters. Without the cache, the cost is quadratic in the fleet size.
@lru_cache(maxsize=2)
def _listener_rbac(allowed_spiffe_ids: tuple[str, ...]) -> any_pb2.Any:
    return pack(rbac_pb2.RBAC(**allow_only_identities(allowed_spiffe_ids)))


@lru_cache(maxsize=2)
def _per_route_rbac(allowed_spiffe_ids: tuple[str, ...]) -> any_pb2.Any:
    return pack(rbac_pb2.RBACPerRoute(rbac=rbac_pb2.RBAC(**allow_only_identities(allowed_spiffe_ids))))


def build_partner_filter() -> hcm_pb2.HttpFilter:
    """Build the default-deny RBAC filter for the filter chains of federation partners."""
    return hcm_pb2.HttpFilter(
        name=PARTNERS_FILTER, typed_config=pack(rbac_pb2.RBAC(**allow_only_identities(())))
    )


def allow_partners(host: route_components_pb2.VirtualHost, allowed_spiffe_ids: Iterable[str]) -> None:
    rules = rbac_pb2.RBACPerRoute(rbac=rbac_pb2.RBAC(**allow_only_identities(allowed_spiffe_ids)))
    host.typed_per_filter_config[PARTNERS_FILTER].CopyFrom(pack(rules))


class _RbacFields(TypedDict, total=False):
    rules: action_pb2.RBAC
    matcher: matcher_pb2.Matcher


def allow_only_identities(allowed_spiffe_ids: Iterable[str]) -> _RbacFields:
    """Return the fields of an HTTP or network RBAC filter that allows only these SPIFFE IDs."""
    # Match the whole list of URI SANs, so that a certificate with a second name is denied. An RBAC principal
    # would accept it.
    unique_ids = sorted(set(allowed_spiffe_ids))
    if not unique_ids:
        # Envoy rejects an empty matcher. An ALLOW rule set without policies denies everyone.
        return {"rules": action_pb2.RBAC(action=action_pb2.RBAC.ALLOW)}
    allow = _action("gateway", action_pb2.RBAC.ALLOW)
    deny = _action(_NOT_LISTED, action_pb2.RBAC.DENY)
    matcher = matcher_pb2.Matcher(on_no_match=matcher_pb2.Matcher.OnMatch(action=deny))
    tree = matcher.matcher_tree
    tree.input.name = "envoy.matching.inputs.uri_san"
    pack_into(tree.input.typed_config, ssl_inputs_pb2.UriSanInput())
    for caller in unique_ids:
        tree.exact_match_map.map[caller].action.CopyFrom(allow)
    return {"matcher": matcher}


def _action(
    action_name: str, rbac_action: action_pb2.RBAC.Action.ValueType
) -> extension_pb2.TypedExtensionConfig:
    return extension_pb2.TypedExtensionConfig(
        name=action_name, typed_config=pack(action_pb2.Action(name=action_name, action=rbac_action))
    )


def _build_filters(context: SharedChainContext) -> list[hcm_pb2.HttpFilter]:
    if context.ingress_chain is IngressCallerKind.PLAINTEXT:
        return []  # these callers have no identity; the security feature denies them by default
    if context.ingress_chain is IngressCallerKind.PARTNER:
        return [build_partner_filter()]
    return [build_peer_filter(context.gateway_spiffe_ids)]


def _configure_virtual_host(host: route_components_pb2.VirtualHost, context: HostContext) -> None:
    if context.service.callers.partner_ids:
        # A port without partners needs its own rule too, or it would inherit that of the first port.
        allow_partners(host, context.service.partner_ids_of(context.port))


FEATURE = HttpFeature(
    listeners=frozenset({ListenerName.INGRESS}),
    build_filters=_build_filters,
    configure_virtual_host=_configure_virtual_host,
)
