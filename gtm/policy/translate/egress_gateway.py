# SPDX-License-Identifier: Apache-2.0
"""Removes the hop through an Istio egress gateway from VirtualServices. Pure.

Every egress listener is already an egress gateway. Routes written for the egress gateway therefore apply to
internal callers directly, and the route that sends callers to the egress gateway is disabled.
"""

from collections.abc import Iterable, Sequence

from gtm.model.document import Gateway, VirtualService
from gtm.model.document.istio.http_route import HttpMatchPart, HttpRoutePart
from gtm.model.document.istio.tcp_route import ConnectionMatchPart, TcpRoutePart
from gtm.policy.index.gateway_sides import listener_for_labels
from gtm.policy.index.hosts import MESH

_EGRESS_HOST_MARKER = "egressgateway"
"""The substring that identifies the host of an Istio egress gateway."""


def inline_egress_gateway_routes(
    documents: Iterable[VirtualService], gateways: Iterable[Gateway]
) -> list[VirtualService]:
    names = egress_gateway_names(gateways)
    return [remove_egress_hop(document, names) for document in documents]


def egress_gateway_names(gateways: Iterable[Gateway]) -> set[str]:
    """Return the `namespace/name` of each Gateway that selects an egress gateway."""
    return {
        f"{gateway.metadata.namespace}/{gateway.metadata.name}"
        for gateway in gateways
        if listener_for_labels(gateway.spec.selector) == "egress"
    }


def remove_egress_hop(document: VirtualService, egress_gateways: set[str]) -> VirtualService:
    """Remove the hop through the Gateways in `egress_gateways` from one VirtualService."""
    if not egress_gateways:
        return document
    namespace = document.metadata.namespace or ""
    spec = document.spec

    def is_egress(gateway_name: str) -> bool:
        return (gateway_name if "/" in gateway_name else f"{namespace}/{gateway_name}") in egress_gateways

    gateway_lists = [match.gateways for route in spec.http for match in route.match]
    gateway_lists += [
        match.gateways for route in (*(spec.tcp or ()), *(spec.tls or ())) for match in route.match
    ]
    if not any(is_egress(name) for gateways in (spec.gateways, *gateway_lists) for name in gateways):
        return document

    def to_mesh(gateways: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(dict.fromkeys(MESH if is_egress(name) else name for name in gateways))

    def rewrite_match[IstioMatchT: (HttpMatchPart, ConnectionMatchPart)](match: IstioMatchT) -> IstioMatchT:
        update: dict[str, object] = {"gateways": to_mesh(match.gateways)}
        if match.gateways and all(map(is_egress, match.gateways)):
            # The port belongs to the removed hop.
            update["port"] = None
        return match.model_copy(update=update)

    def rewrite_routes[
        IstioRouteT: (HttpRoutePart, TcpRoutePart),
        IstioMatchT: (HttpMatchPart, ConnectionMatchPart),
    ](routes: Sequence[IstioRouteT], empty_match: IstioMatchT) -> tuple[IstioRouteT, ...]:
        return tuple(
            _disable_route(route, empty_match)
            if route.route and all(is_egress_gateway(target.destination.host) for target in route.route)
            else route.model_copy(update={"match": tuple(map(rewrite_match, route.match))})
            for route in routes
        )

    update: dict[str, object] = {"gateways": to_mesh(spec.gateways)}
    update["http"] = rewrite_routes(spec.http, HttpMatchPart())
    for name in ("tcp", "tls"):
        if (routes := getattr(spec, name)) is not None:
            update[name] = rewrite_routes(routes, ConnectionMatchPart())
    return document.model_copy(update={"spec": spec.model_copy(update=update)})


def _disable_route[
    IstioRouteT: (HttpRoutePart, TcpRoutePart),
    IstioMatchT: (HttpMatchPart, ConnectionMatchPart),
](route: IstioRouteT, empty_match: IstioMatchT) -> IstioRouteT:
    """Make a route unmatchable. It stays in the list so that other routes keep their indexes."""
    unmatchable_condition = {"source_namespace": "-"}
    matches = tuple(
        match.model_copy(update=unmatchable_condition) for match in (route.match or (empty_match,))
    )
    return route.model_copy(update={"match": matches, "route": ()})


def is_egress_gateway(host: str) -> bool:
    """Return whether a host names an Istio egress gateway, which the egress listener replaces."""
    return _EGRESS_HOST_MARKER in host.partition(".")[0]
