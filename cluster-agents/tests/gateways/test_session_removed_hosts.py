# SPDX-License-Identifier: Apache-2.0
"""A session publishes the removed hosts, but does not take them for hosts that the gateway serves."""

import pytest
from envoy.config.route.v3.route_pb2 import RouteConfiguration

from gtm.model.ids import Position
from gtm.xds.phased_updates.route_tables import read_hosts
from gtm.xds.protocol.client_status import ClientStatus
from gtm.xds.resource import ROUTE, make_resource, make_snapshot
from gtm.xds.resources.names import LOAD_REPORT_MARKERS, SIGNALS
from gtm_agent.gateways.session import GatewaySession

LOGGERS = {"envoy.access_loggers.stats", "envoy.access_loggers.extension_filters.cel"}


def snapshot_of(*services):
    hosts = [{"name": f"shop/{name}", "domains": [name]} for name in services]
    routes = make_resource(ROUTE, "egress", RouteConfiguration(name="egress", virtual_hosts=hosts))
    return make_snapshot(Position(0, 0), [routes])


@pytest.mark.parametrize(("counts", "added"), [(LOAD_REPORT_MARKERS, ["removed:shop:web"]), (set(), [])])
async def test_only_an_envoy_that_counts_responses_gets_the_removed_hosts(counts, added):
    published = []
    session = GatewaySession("gw", published.append, lambda: None)
    session.set_extensions(frozenset({SIGNALS, *LOGGERS, *counts}))
    for target in (snapshot_of("cart", "web"), snapshot_of("cart")):
        session.set_target(target)
        routes = published[-1].of(ROUTE)["egress"]
        session.record_status(ClientStatus(connected=True, acked_by_type={ROUTE: {"egress": routes.version}}))
    session.close()
    assert [host.name for host in read_hosts(routes)] == ["shop/cart", *added]
    assert session.egress_hosts == {"cart"}
