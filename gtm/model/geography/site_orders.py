# SPDX-License-Identifier: Apache-2.0
"""Applies `routing.orderByLocality` to the clients of a ClientMap, and to the gateways that they reach.

Invariant: no path through DNS and a gateway leads a client to a site that its order does not list.
"""

from collections.abc import Iterable
from typing import NamedTuple

from gtm.model.document import Routing
from gtm.model.document.dns.client_map import ClientMapSpec

DEFAULT_CLIENTS = "default"
"""The only client locality when there is no ClientMap. Its location is unknown."""


class SiteOrder(NamedTuple):
    """The only sites that may serve a source, best first, and the keys of `orderByLocality` that say so."""

    sites: tuple[str, ...]
    localities: tuple[str, ...]


def regions_by_client_locality(client_map: ClientMapSpec | None) -> dict[str, str]:
    if client_map is None:
        return {DEFAULT_CLIENTS: ""}
    return {part.name: part.locality.region for part in client_map.all_localities}


def client_orders(routing: Routing, client_map: ClientMapSpec | None) -> dict[str, SiteOrder | None]:
    """Return the order of each client locality, or None if it follows the strategy."""
    orders = routing.site_orders
    keys = {
        name: name if name in orders else region
        for name, region in regions_by_client_locality(client_map).items()
    }
    return {name: SiteOrder(orders[key], (key,)) if key in orders else None for name, key in keys.items()}


def gateway_order(
    routing: Routing, cluster: str, region: str, orders_of_clients: Iterable[SiteOrder | None]
) -> SiteOrder | None:
    """Return the order of a cluster's gateways, or None if they follow the strategy.

    A gateway has one route for all requests, so it uses only the sites that its own callers and every client
    that DNS may send to it allow. `orders_of_clients` is empty if DNS sends it none.
    """
    distinct = set(orders_of_clients)
    arriving = sorted(order for order in distinct if order is not None and cluster in order.sites)
    if own := routing.site_orders.get(region):
        ranked, binding = list(own), [SiteOrder(own, (region,)), *arriving]
    elif arriving:
        ranked, binding = [cluster, *(site for site in arriving[0].sites if site != cluster)], arriving
    else:
        return None
    allowed = set(ranked).intersection(*(order.sites for order in binding))
    reserved = routing.reserved_sites
    if cluster not in reserved and (None in distinct or not own):
        allowed -= reserved
    localities = {locality for order in binding for locality in order.localities}
    return SiteOrder(tuple(site for site in ranked if site in allowed), tuple(sorted(localities)))
