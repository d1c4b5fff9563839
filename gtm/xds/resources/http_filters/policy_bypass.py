# SPDX-License-Identifier: Apache-2.0
"""Rejects tunnels to a service with policies, which could not check the requests inside them."""

import re
from http import HTTPStatus

from envoy.config.route.v3.route_components_pb2 import Route, VirtualHost

from gtm.xds.resources.http_filters.feature import HostContext, HttpFeature
from gtm.xds.resources.http_filters.security import has_security_policy
from gtm.xds.resources.listener.upgrades import TUNNELS
from gtm.xds.resources.multi_port import LOOP_GUARD_ROUTE
from gtm.xds.resources.names import ListenerName

TUNNEL_ROUTE = "tunnel"


def tunnel_rejection() -> Route:
    """Build the route. The listener adds the body (gtm.xds.resources.listener.local_replies)."""
    route = Route(name=TUNNEL_ROUTE)
    route.match.prefix = "/"
    protocols = "|".join(map(re.escape, TUNNELS))
    route.match.headers.add(name="upgrade").string_match.safe_regex.regex = f"(?i){protocols}"
    route.direct_response.status = HTTPStatus.FORBIDDEN
    return route


def _configure_virtual_host(host: VirtualHost, context: HostContext) -> None:
    if has_security_policy(context.service, context.port) or context.service.rate_limits.limits:
        position = int(host.routes[0].name == LOOP_GUARD_ROUTE)
        host.routes.insert(position, tunnel_rejection())


FEATURE = HttpFeature(
    listeners=frozenset({ListenerName.EGRESS, ListenerName.INGRESS}),
    configure_virtual_host=_configure_virtual_host,
)
