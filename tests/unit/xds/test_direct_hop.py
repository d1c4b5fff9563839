# SPDX-License-Identifier: Apache-2.0
"""Sessions bypass the gate only with the permission to open, and closing waits for the direct hop."""

import pytest
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment
from msgspec.structs import replace

from gtm.model.ids import ServiceKey
from gtm.model.single_active import ActiveCluster
from gtm.xds.gates.control import GateCounters
from gtm.xds.gates.demotion import demotion_hop
from gtm.xds.gates.direct import direct_hop
from gtm.xds.gates.envoy_gates import EnvoyGates, GateOrder
from gtm.xds.gates.gate import Gate
from gtm.xds.gateway.localize import LocalEndpoint, add_local_endpoints
from gtm.xds.leader.orders import CheckedEndpoint, LeaderChecks
from gtm.xds.leader.roles import service_roles
from gtm.xds.resource import ENDPOINT, XdsSnapshot
from gtm.xds.resources.names import LOCAL_ZONE, egress_cluster
from gtm.xds.snapshot import build_snapshot
from tests.support.gateway_world import Fleet, service_document

DB = ServiceKey("shop", "db")
GATE, DIRECT, DEMOTION = Gate(DB, LOCAL_ZONE).name, direct_hop(DB), demotion_hop(DB)
ENDPOINTS = tuple(LocalEndpoint(address=f"127.0.0.{number}", port=5432) for number in (8, 9))


class Gateway:
    def __init__(self):
        spec = {"routing": {"singleActive": "manual"}}
        service = service_document(str(DB), protocol="TCP", port=5432, spec=spec)
        fleet = Fleet(domains={"eu": "eu.test"}, services=(service,), exports={str(DB): ("eu",)})
        plan, active = fleet.plan(), ActiveCluster(cluster="eu", change_id="1")
        plan = replace(plan, services={str(DB): replace(plan.services[str(DB)], active=active)})
        snapshot = build_snapshot(fleet.world(), plan, "eu")
        endpoints = add_local_endpoints(snapshot, {DB: ENDPOINTS}, None).load_assignments
        self._snapshot = XdsSnapshot(resources={**snapshot.resources, ENDPOINT: endpoints})
        self.gates = EnvoyGates("gw", "nonce")

    def order(self, results=(True, True), destination=LOCAL_ZONE, **fields):
        pairs = zip(ENDPOINTS, results, strict=True)
        checked = tuple(CheckedEndpoint(endpoint=endpoint, passes=passes) for endpoint, passes in pairs)
        checks = LeaderChecks(endpoints=checked)
        self.gates.set_orders(
            {DB: GateOrder(change_id="1", destination=destination, checks=checks, **fields)}
        )
        self._applied = self.gates.apply(self._snapshot)

    def count(self, *, healthy, is_open=True, connections=0):
        flags = {GATE: is_open, DIRECT: healthy > 0}
        while self.gates.record(
            GateCounters(self.gates.version, flags, {DIRECT: connections}, {DIRECT: healthy})
        ):
            self._applied = self.gates.apply(self._snapshot)

    @property
    def hops(self):
        body = self._applied.of(ENDPOINT)[egress_cluster(DB)].body
        return [
            host.endpoint.address.envoy_internal_address.server_listener_name
            for group in ClusterLoadAssignment.FromString(body).endpoints
            for host in group.lb_endpoints
        ]


def test_an_endpoint_uses_the_gate_until_the_direct_hop_has_checked_it():
    gateway = Gateway()
    gateway.order((True, None))
    gateway.count(healthy=0)
    assert (gateway.hops, gateway.gates.needs_counters) == ([DEMOTION, DEMOTION], True)
    gateway.count(healthy=1)
    assert (gateway.hops, gateway.gates.needs_counters) == ([DIRECT, DEMOTION], False)
    gateway.order()
    assert gateway.hops == [DIRECT, DEMOTION]
    gateway.count(healthy=2)
    assert gateway.hops == [DIRECT, DIRECT]


def test_without_permission_the_direct_hop_is_unused_and_does_not_count_as_open():
    gateway = Gateway()
    gateway.order()
    gateway.count(healthy=2)
    gateway.order(may_open=False)
    assert gateway.hops == [DEMOTION, DEMOTION]
    gateway.count(healthy=2, is_open=False)
    assert not gateway.hops
    assert not gateway.gates.state(DB).is_open


@pytest.mark.parametrize(("healthy", "connections", "confirms"), [(1, 0, False), (0, 1, False), (0, 0, True)])
def test_closing_waits_until_the_direct_hop_is_unhealthy_and_idle(healthy, connections, confirms):
    gateway = Gateway()
    gateway.order(destination="")
    gateway.count(healthy=healthy, is_open=False, connections=connections)
    assert gateway.gates.state(DB).is_closed_and_idle == confirms


def test_endpoints_that_share_a_port_have_no_duplicate_role_domain():
    first, second = (
        CheckedEndpoint(
            endpoint=LocalEndpoint(address="127.0.0.8", port=port, target_by_service_port={2: 5433, 3: 9187})
        )
        for port in (5432, 5433)
    )
    hosts, _ = service_roles(DB, LeaderChecks(endpoints=(first, second)), "@roles")
    expected = [[first.host(DB), first.host(DB, 9187)], [second.host(DB)]]
    assert [list(host.domains) for host in hosts] == expected
