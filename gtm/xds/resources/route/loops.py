# SPDX-License-Identifier: Apache-2.0
"""Ends routing loops by counting how often a request has entered an egress or public listener.

A front end such as nginx forwards the headers that it receives, so a second entry is not yet a loop. Routes
cannot do arithmetic, so each entry appends one character to a header.
"""

from functools import cache
from http import HTTPStatus

from envoy.config.core.v3 import base_pb2
from envoy.config.route.v3 import route_components_pb2

from gtm.xds.resources.multi_port import LOOP_GUARD_ROUTE
from gtm.xds.resources.names import HOPS_HEADER, ListenerName
from gtm.xds.resources.route.route_actions import header_value_option

_HOP = "x"
_MAX_HOPS = {ListenerName.PUBLIC: 4, ListenerName.EGRESS: 16}
"""The public limit is lower, so that a client's forged count cannot fail the calls between services."""


def count_hop() -> base_pb2.HeaderValueOption:
    return header_value_option(HOPS_HEADER, f"%REQ({HOPS_HEADER})%{_HOP}")


def loop_guard(listener: ListenerName) -> route_components_pb2.Route:
    """Build the route that rejects a request with too many hops."""
    limit = _MAX_HOPS[listener]
    route = route_components_pb2.Route(name=LOOP_GUARD_ROUTE)
    route.match.prefix = "/"
    route.match.headers.add(name=HOPS_HEADER).string_match.contains = _HOP * limit
    route.direct_response.status = HTTPStatus.LOOP_DETECTED
    route.direct_response.body.inline_string = f"routing loop detected after {limit} hops\n"
    return route


@cache
def serialised_loop_guard(listener: ListenerName) -> bytes:
    """Serialise a partial virtual host that holds only the loop guard."""
    return bytes(route_components_pb2.VirtualHost(routes=[loop_guard(listener)]).SerializeToString())
