# SPDX-License-Identifier: Apache-2.0
"""Hash policies of routes, arranged so that the first gateway and a remote ingress hash the same key.

Headers, query parameters and existing cookies travel with the request. The caller's address and a newly
generated cookie do not, so the first gateway passes those on in a header.
"""

import re
from collections.abc import Iterator

from envoy.config.core.v3 import base_pb2
from envoy.config.route.v3 import route_components_pb2 as parts

from gtm.model.document.istio.traffic_policy import ConsistentHashPart
from gtm.model.traffic import HeaderOrQueryMatch, TextMatch
from gtm.xds.ir.port import ServicePortConfig
from gtm.xds.ir.service import Service
from gtm.xds.resources import names
from gtm.xds.resources.cluster.destination_rule import hash_policies
from gtm.xds.resources.http_filters.feature import ALL_LISTENERS, HostContext, HttpFeature
from gtm.xds.resources.names import AFFINITY_HEADER
from gtm.xds.resources.route import route_actions

_Hash = parts.RouteAction.HashPolicy
_Append = base_pb2.HeaderValueOption
type _Target = parts.Route | parts.WeightedCluster.ClusterWeight
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_REQUEST_ID = "x-request-id"
"""The value of a new cookie. Envoy can generate one itself, but does not pass it upstream."""


def configure_virtual_host(host: parts.VirtualHost, context: HostContext) -> None:
    """Add hash policies to the routes whose destinations use consistent hashing."""
    service, port = context.service, context.port
    subsets = ("", *port.backend.subset_names)
    if not service.destinations.consistent_hashes and not any(map(port.backend.consistent_hash, subsets)):
        return
    if context.listener is names.ListenerName.INGRESS:
        _hash_inbound(host, service, port)
    else:
        routes = [
            variant for route in host.routes for variant in _hashed_route_variants(route, service, port)
        ]
        del host.routes[:]
        host.routes.extend(routes)


def _hash_inbound(host: parts.VirtualHost, service: Service, port: ServicePortConfig) -> None:
    """Hash the first gateway's header if there is one. Other callers get Envoy's own hash policy."""
    for route in host.routes:
        for _, policy in _hashed_targets(route, service, port):
            if policy.HasField("connection_properties") or policy.cookie.HasField("ttl"):
                route.route.hash_policy.add(header=_Hash.Header(header_name=AFFINITY_HEADER), terminal=True)
            route.route.hash_policy.append(policy)


def consistent_hash_of(
    service: Service, port: ServicePortConfig, envoy_cluster_name: str
) -> ConsistentHashPart | None:
    """Return the consistent hash settings of an Envoy cluster that a port routes to."""
    if names.service_of(envoy_cluster_name) == service.key:
        return port.backend.consistent_hash(names.subset_of(envoy_cluster_name))
    return next(
        (settings for name, settings in service.destinations.consistent_hashes if name == envoy_cluster_name),
        None,
    )


def _hashed_targets(
    route: parts.Route, service: Service, port: ServicePortConfig
) -> Iterator[tuple[_Target, _Hash]]:
    """Yield each destination of a route that uses consistent hashing, with its hash policy."""
    weighted: list[tuple[_Target, str]] = [
        (cluster, cluster.name) for cluster in route.route.weighted_clusters.clusters
    ]
    for target, cluster in weighted or [(route, route.route.cluster)]:
        if cluster and (settings := consistent_hash_of(service, port, cluster)) is not None:
            yield target, hash_policies(settings)[0]


def _hashed_route_variants(
    route: parts.Route, service: Service, port: ServicePortConfig
) -> Iterator[parts.Route]:
    """Yield a copy of the route for requests that lack a generated cookie, and then the route itself."""
    cookies = {
        policy.cookie.name: policy.cookie
        for _, policy in _hashed_targets(route, service, port)
        if policy.cookie.HasField("ttl")
    }
    for name, cookie in cookies.items():
        first_request = _with_hash_policies(route, service, port, new_cookie_name=name)
        cookie_match = TextMatch("regex", rf"(?:.*[;,])?\s*{re.escape(name)}=[^;].*")
        first_request.match.headers.append(
            route_actions.header_matcher(HeaderOrQueryMatch("cookie", cookie_match, invert=True))
        )
        first_request.response_headers_to_add.append(
            route_actions.header_value_option(
                "set-cookie", _set_cookie_value(cookie), _Append.APPEND_IF_EXISTS_OR_ADD
            )
        )
        yield first_request
    yield _with_hash_policies(route, service, port)


def _with_hash_policies(
    original: parts.Route, service: Service, port: ServicePortConfig, new_cookie_name: str = ""
) -> parts.Route:
    route = parts.Route()
    route.CopyFrom(original)
    for target, policy in _hashed_targets(route, service, port):
        key = "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%" if policy.HasField("connection_properties") else ""
        if new_cookie_name and policy.cookie.name == new_cookie_name:
            policy, key = _Hash(header=_Hash.Header(header_name=_REQUEST_ID)), f"%REQ({_REQUEST_ID})%"
        elif policy.HasField("cookie"):
            policy = _Hash(cookie=_Hash.Cookie(name=policy.cookie.name))
        target.request_headers_to_remove.append(AFFINITY_HEADER)
        if key:
            target.request_headers_to_add.append(route_actions.header_value_option(AFFINITY_HEADER, key))
        if policy not in route.route.hash_policy:
            route.route.hash_policy.append(policy)
    return route


def _set_cookie_value(cookie: parts.RouteAction.HashPolicy.Cookie) -> str:
    """Format a Set-Cookie value as Envoy does for the cookies that it generates."""
    attributes = [
        *([f"Max-Age={cookie.ttl.seconds}"] if cookie.ttl.seconds else []),
        *([f"Path={cookie.path}"] if cookie.path else []),
        *(f"{item.name}={item.value}" if item.value else item.name for item in cookie.attributes),
        "HttpOnly",
    ]
    name, rest = (_CONTROL.sub("", text).replace("%", "%%") for text in (cookie.name, "; ".join(attributes)))
    return f'{name}="%REQ({_REQUEST_ID})%"; {rest}'


FEATURE = HttpFeature(listeners=ALL_LISTENERS, configure_virtual_host=configure_virtual_host)
