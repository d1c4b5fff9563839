# SPDX-License-Identifier: Apache-2.0
"""Applies `routing.orderByLocality` to the clients of a ClientMap, and to the gateways that they reach.

Invariant: no path through DNS and a gateway leads a client to a site that its order does not list.
"""

from collections.abc import Collection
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


def caller_order(routing: Routing, region: str) -> SiteOrder | None:
    """Return the order of the callers in a region's clusters, or None if they follow the strategy."""
    sites = routing.site_orders.get(region)
    return SiteOrder(sites, (region,)) if sites else None


def public_order(
    routing: Routing, cluster: str, orders_of_clients: Collection[SiteOrder | None]
) -> SiteOrder | None:
    """Return the order of a cluster's public listener, or None if it follows the strategy.

    The listener does not know by which order DNS sent a client, so it uses only the sites that all such
    orders list. DNS has already chosen this cluster, which therefore comes first.
    """
    arriving = sorted({order for order in orders_of_clients if order and cluster in order.sites})
    if not arriving:
        return None
    allowed = set(arriving[0].sites).intersection(*(order.sites for order in arriving))
    if cluster not in routing.reserved_sites and None in orders_of_clients:
        allowed -= routing.reserved_sites
    others = (site for site in arriving[0].sites if site in allowed and site != cluster)
    localities = {locality for order in arriving for locality in order.localities}
    return SiteOrder((cluster, *others), tuple(sorted(localities)))
