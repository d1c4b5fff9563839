# SPDX-License-Identifier: Apache-2.0
"""Rejects the requests that internal listeners accept, but that a service's policies could not check."""

import re
from http import HTTPStatus

from envoy.config.route.v3.route_components_pb2 import Route, VirtualHost

from gtm.xds.resources.http_filters.feature import HostContext, HttpFeature
from gtm.xds.resources.http_filters.security import has_security_policy
from gtm.xds.resources.listener.upgrades import TUNNELS
from gtm.xds.resources.multi_port import LOOP_GUARD_ROUTE
from gtm.xds.resources.names import ListenerName

TUNNEL_ROUTE, METHOD_ROUTE = "tunnel", "lowercase-method"


def rejection_routes() -> list[Route]:
    # The listener adds the body (gtm.xds.resources.listener.local_replies).
    tunnel = _rejection(
        TUNNEL_ROUTE, "upgrade", f"(?i){'|'.join(map(re.escape, TUNNELS))}", HTTPStatus.FORBIDDEN
    )
    # Some servers read `delete` as DELETE, but a policy does not.
    method = _rejection(METHOD_ROUTE, ":method", ".*[a-z].*", HTTPStatus.BAD_REQUEST)
    method.direct_response.body.inline_string = "this service has policies, so the method must be uppercase\n"
    return [tunnel, method]


def _rejection(name: str, header: str, regex: str, status: HTTPStatus) -> Route:
    route = Route(name=name)
    route.match.prefix = "/"
    route.match.headers.add(name=header).string_match.safe_regex.regex = regex
    route.direct_response.status = status
    return route


def _configure_virtual_host(host: VirtualHost, context: HostContext) -> None:
    if has_security_policy(context.service, context.port) or context.service.rate_limits.limits:
        position = int(host.routes[0].name == LOOP_GUARD_ROUTE)
        for route in reversed(rejection_routes()):
            host.routes.insert(position, route)


FEATURE = HttpFeature(
    listeners=frozenset({ListenerName.EGRESS, ListenerName.INGRESS}),
    configure_virtual_host=_configure_virtual_host,
)
