# SPDX-License-Identifier: Apache-2.0
"""Finds the routes that write a header which a WSGI, CGI or PHP server reads as one of gtm's own.

Validation rejects only the usual spelling, so that a stored route with another spelling still loads.
"""

import re
from collections.abc import Iterator

from gtm.model.document import GRPCRoute, HTTPRoute, VirtualService
from gtm.model.document.istio.http_route_fields import RESERVED_HEADER_PREFIX
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet


def reserved_headers(resources: DocumentSet) -> Iterator[Finding]:
    """Reports a route that writes another spelling of an `x-gtm-` header, such as one with underscores."""
    routes: list[VirtualService | HTTPRoute | GRPCRoute]
    routes = [*resources.virtual_services, *resources.gateway_routes]
    for route in routes:
        for name in sorted(set(_written_request_headers(route))):
            usual = re.sub("[^a-z0-9]", "-", name)
            if usual.startswith(RESERVED_HEADER_PREFIX):
                yield finding_on(
                    Severity.ERROR,
                    route,
                    "spec.http" if isinstance(route, VirtualService) else "spec.rules",
                    f"writes the header {name}, which some servers read as the gateways' {usual}",
                    "rename the header",
                )


def _written_request_headers(route: VirtualService | HTTPRoute | GRPCRoute) -> Iterator[str]:
    if isinstance(route, VirtualService):
        for rule in route.spec.http:
            for headers in (rule.headers, *(target.headers for target in rule.route)):
                yield from (*headers.request.set, *headers.request.add)
        return
    for gateway_rule in route.spec.rules:
        backend_filters = (each for backend in gateway_rule.backend_refs for each in backend.filters)
        for route_filter in (*gateway_rule.filters, *backend_filters):
            if modifier := route_filter.request_header_modifier:
                yield from (header.name for header in (*modifier.set, *modifier.add))
