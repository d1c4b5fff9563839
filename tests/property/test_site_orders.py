# SPDX-License-Identifier: Apache-2.0
"""In any state, no path through DNS and a gateway takes a client to a site that its order does not list."""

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


@MANY
@given(worlds(), worlds(), orders)
def test_a_client_or_caller_reaches_only_its_listed_sites(world, later, orders):
    """The second plan is the partial one of a fast failover."""
    service, clients = world.global_services()[WEB], client_map_of_regions(*CLIENTS)
    routing = service.spec.routing.model_copy(update={"order_by_locality": orders})
    service = service.model_copy(update={"spec": service.spec.model_copy(update={"routing": routing})})
    documents = world.documents.update({clients.key: clients, service.key: service})
    if (other_map := world.client_map()) and other_map.key != clients.key:
        documents = documents.delete(other_map.key)
    world = world.evolve(documents=documents)
    first = replan(None, world)
    second = replan(first.plan_cache, world.evolve(services=later.services), removals_only=True)
    regions = {name: cluster.spec.locality.region for name, cluster in world.clusters().items()}
    unreserved = set(NAMES) - routing.reserved_sites
    for result in (first, second):
        plan = result.plan.services[str(WEB)]
        callers = [name for name in regions if plan.route(Source(SourceKind.CLUSTER, name))]
        for client in CLIENTS:
            reached = destinations(plan, SourceKind.CLIENTS, client)
            for gateway in reached.intersection(callers):
                reached = reached | destinations(plan, SourceKind.CLUSTER, gateway)
            assert reached <= set(orders.get(client, unreserved)), client
        for caller in callers:
            assert destinations(plan, SourceKind.CLUSTER, caller) <= set(orders.get(regions[caller], NAMES))
