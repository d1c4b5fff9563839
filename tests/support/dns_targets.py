# SPDX-License-Identifier: Apache-2.0
"""Plans of services with targets, for DNS tests."""

import msgspec

from gtm.model.plan import Fallback, ServiceCluster, ServicePlan
from gtm.model.reason import Because, Reason
from gtm.model.syntax.ip_prefix import is_address
from tests.support.dns import route

SITES = {
    "fra": ("192.0.2.11", "192.0.2.12"),
    "nyc": ("192.0.2.21", "2001:db8::21"),
    "six": ("2001:db8::31",),
    "cdn": ("shop.cdn.test",),
}


def targets(*hosts, sites=None, west=None, fallbacks=(), all_down=None, **weights):
    """Return a service's plan. `west` holds other weights for that locality, and `all_down` a CNAME."""
    clusters = {
        name: ServiceCluster(
            total=1, healthy=1, **{"addresses" if is_address(values[0]) else "cnames": values}
        )
        for name, values in (SITES | (sites or {})).items()
        if name in {*weights, *(west or ()), *fallbacks}
    }
    outcome = Because(Reason.ALL_DOWN_FALLBACK) if all_down else None
    standby = tuple(Fallback(cluster=name, because=Because(Reason.WEIGHTED)) for name in fallbacks)
    routes = (route("east", outcome, **weights), route("west", outcome, **(west or weights)))
    return ServicePlan(
        hosts=hosts,
        routes=tuple(msgspec.structs.replace(client_route, fallbacks=standby) for client_route in routes),
        clusters=clusters,
        ttl_s=20,
        fallback_cname=all_down or msgspec.UNSET,
    )


def weighted(service, **weights):
    """Return the plan with these weights for each named cluster's addresses."""
    clusters = {
        name: msgspec.structs.replace(
            service.clusters[name], weights=dict(zip(SITES[name], address_weights, strict=True))
        )
        for name, address_weights in weights.items()
    }
    return msgspec.structs.replace(service, clusters=service.clusters | clusters)


TARGET_SERVICES = {
    "shop/weights": weighted(targets("weights.example.com", fra=75, nyc=25), fra=(3, 1)),
    "shop/cdn": targets("cdn.example.com", cdn=100, west={"fra": 100}),
    "shop/mixed": targets("mixed.example.com", "*.apps.example.com", fra=50, cdn=50),
}
