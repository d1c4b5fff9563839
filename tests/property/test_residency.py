# SPDX-License-Identifier: Apache-2.0
"""For any residency table, no path through DNS and a gateway takes a client out of its allowed regions."""

from hypothesis import given
from hypothesis import strategies as st

from gtm.model.plan import Source, SourceKind
from gtm.routing.compute import compute_plan
from gtm.routing.simulation.scenarios import settle_ledgers
from tests.support.gateway_world import service_document
from tests.unit.routing.worlds import client_map_of_regions, world

REGION_BY_CLUSTER = {"ap": "ap", "eu": "eu", "eu-2": "eu", "us": "us"}
CLIENT_REGIONS = ("ap", "ch", "eu", "us")


def destinations(plan, kind, name):
    route = plan.route(Source(kind, name))
    return {entry.cluster for entry in (*route.targets, *route.fallbacks)}


@given(
    residency=st.dictionaries(
        st.sampled_from(CLIENT_REGIONS),
        st.lists(st.sampled_from(("ap", "eu", "us")), min_size=1, unique=True),
    ),
    healthy=st.fixed_dictionaries(dict.fromkeys(REGION_BY_CLUSTER, st.sampled_from((0, 2, 10)))),
    strategy=st.sampled_from(("nearest", "failover")),
)
def test_a_client_is_served_only_where_its_rule_allows(residency, healthy, strategy):
    order = {"order": list(REGION_BY_CLUSTER)} if strategy == "failover" else {}
    routing = {"strategy": strategy, **order, "policy": {"residency": residency}}
    service = service_document("shop/web", ["web.example.com"], spec={"routing": routing})
    state, clients = world(healthy=healthy, regions=REGION_BY_CLUSTER), client_map_of_regions(*CLIENT_REGIONS)
    state = state.evolve(documents=state.documents.update({clients.key: clients, service.key: service}))
    plan = compute_plan(settle_ledgers(state))[0].services["shop/web"]
    for client, allowed in residency.items():
        for gateway in destinations(plan, SourceKind.CLIENTS, client):
            for server in {gateway, *destinations(plan, SourceKind.CLUSTER, gateway)}:
                assert REGION_BY_CLUSTER[server] in allowed, (client, gateway, server)
    for gateway, region in REGION_BY_CLUSTER.items():
        rules = [allowed for client, allowed in residency.items() if client == region or region in allowed]
        permitted = {
            server
            for server, server_region in REGION_BY_CLUSTER.items()
            if healthy[server] == 10 and all(server_region in allowed for allowed in rules)
        }
        assert destinations(plan, SourceKind.CLUSTER, gateway) >= permitted, "no other failover closes"
