# SPDX-License-Identifier: Apache-2.0
"""Builds the public routes that turn away the requests which a host's Gateway does not admit."""

from collections.abc import Iterable, Iterator

from envoy.config.route.v3.route_components_pb2 import Route, VirtualHost

from gtm.model.document.gateway_restrictions import ClientRestriction

_FORBIDDEN = 403


def restrict_clients(host: VirtualHost, restrictions: Iterable[tuple[str, ClientRestriction]]) -> None:
    """Put the routes for the virtual host's restricted domains before all its other routes."""
    for domain, restriction in restrictions:
        if domain in host.domains:
            for route in _routes(domain, restriction):
                host.routes.insert(0, route)


def _routes(domain: str, restriction: ClientRestriction) -> Iterator[Route]:
    if "*" in domain:  # A wildcard has a virtual host of its own.
        yield _route(restriction)
        return
    for kind, authority in (("exact", domain), ("prefix", f"{domain}:")):
        route = _route(restriction)
        route.match.headers.add(name=":authority", string_match={kind: authority, "ignore_case": True})
        yield route


def _route(restriction: ClientRestriction) -> Route:
    route = Route(name="restricted")
    route.match.prefix = "/"
    if restriction is not ClientRestriction.DENY_ALL:
        # Envoy sets this header from the connection, unless a trusted load balancer has set it.
        route.match.headers.add(name="x-forwarded-proto", string_match={"exact": "https"}, invert_match=True)
    if restriction is ClientRestriction.REDIRECT_PLAINTEXT:
        route.redirect.https_redirect = True
        return route
    route.direct_response.status = _FORBIDDEN
    route.direct_response.body.inline_string = (
        "this host requires HTTPS\n"
        if restriction is ClientRestriction.DENY_PLAINTEXT
        else "this host's Gateway has a restriction that gtm cannot enforce\n"
    )
    return route
