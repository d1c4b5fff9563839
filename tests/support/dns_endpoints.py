# SPDX-License-Identifier: Apache-2.0
"""Plans for tests of DNSEndpoint publications."""

from gtm.dns.publish.desired import PublicationInputs
from gtm.model.ids import Position
from gtm.model.plan import RoutingPlan, ServiceCluster, ServicePlan
from tests.support.dns import gateways, route

DUAL_STACK = {
    "eu": ("203.0.113.1", "2001:db8::1"),
    "us": ("203.0.113.2", "2001:db8::2"),
    "ap": ("203.0.113.3", "2001:db8::3"),
}


def fleet(weights, *, addresses=None, fallback=(), services=("web",)):
    """Return a plan in which each service is at `NAME.example.com`. A cluster of weight 0 is down."""
    cluster_addresses = DUAL_STACK | (addresses or {})
    clusters = {
        name: ServiceCluster(total=1, healthy=int(weight > 0), public_gateways=("gateway",) if weight else ())
        for name, weight in weights.items()
    }
    routes = (route("", **{name: weight for name, weight in weights.items() if weight}),)
    plans = {
        f"shop/{name}": ServicePlan(
            hosts=(f"{name}.example.com",), routes=routes, clusters=clusters, fallback_addresses=fallback
        )
        for name in services
    }
    verdicts = {name: gateways(("gateway", cluster_addresses[name])) for name in weights}
    return PublicationInputs(
        plan=RoutingPlan(position=Position(1, 5), plan_time=1.0, services=plans, clusters=verdicts)
    )
