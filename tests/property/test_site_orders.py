# SPDX-License-Identifier: Apache-2.0
"""In any state, no path through DNS and a gateway takes a client to a site that its order does not list.

The clients' orders never restrict a cluster's own callers.
"""

from hypothesis import given
from hypothesis import strategies as st

from gtm.model.plan import Source, SourceKind
from gtm.routing.compute import replan
from tests.property.test_plan import MANY, NAMES, worlds
from tests.property.test_residency import destinations
from tests.support.fleet_records import WEB
from tests.unit.routing.worlds import client_map_of_regions

CLIENTS = ("a", "office", "other")
orders = st.dictionaries(
    st.sampled_from((*CLIENTS, "b")),
    st.lists(st.sampled_from(NAMES), min_size=1, unique=True).map(tuple),
    min_size=1,
)


def plans(world, later, orders, *, is_public=True):
    """Return a full plan, and then the partial one of a fast failover."""
    service, clients = world.global_services()[WEB], client_map_of_regions(*CLIENTS)
    routing = service.spec.routing.model_copy(update={"order_by_locality": orders})
    changes = {"routing": routing, "hosts": ("web.example.com",) if is_public else ()}
    service = service.model_copy(update={"spec": service.spec.model_copy(update=changes)})
    documents = world.documents.update({clients.key: clients, service.key: service})
    if (other_map := world.client_map()) and other_map.key != clients.key:
        documents = documents.delete(other_map.key)
    world = world.evolve(documents=documents)
    first = replan(None, world)
    second = replan(first.plan_cache, world.evolve(services=later.services), removals_only=True)
    return routing, [result.plan.services[str(WEB)] for result in (first, second)]


def public_destinations(plan, gateway):
    route = (plan.public_routes or {}).get(gateway) or plan.route(Source(SourceKind.CLUSTER, gateway))
    return {entry.cluster for entry in (*route.targets, *route.fallbacks)}


@MANY
@given(worlds(), worlds(), orders)
def test_clients_and_callers_reach_only_their_listed_sites_and_callers_lose_none(world, later, orders):
    routing, public_plans = plans(world, later, orders)
    _, private_plans = plans(world, later, orders, is_public=False)
    regions = {name: cluster.spec.locality.region for name, cluster in world.clusters().items()}
    unreserved = set(NAMES) - routing.reserved_sites
    for plan, private_plan in zip(public_plans, private_plans, strict=True):
        callers = [name for name in regions if plan.route(Source(SourceKind.CLUSTER, name))]
        for client in CLIENTS:
            reached = destinations(plan, SourceKind.CLIENTS, client)
            for gateway in reached.intersection(callers):
                reached = reached | public_destinations(plan, gateway)
            assert reached <= set(orders.get(client, unreserved)), client
        for caller in callers:
            reached = destinations(plan, SourceKind.CLUSTER, caller)
            assert reached <= set(orders.get(regions[caller], unreserved))
            if not (routing.policy and routing.policy.residency):  # Clients' residency binds the callers too.
                assert reached == destinations(private_plan, SourceKind.CLUSTER, caller)
