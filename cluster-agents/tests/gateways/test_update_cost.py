# SPDX-License-Identifier: Apache-2.0
"""The work between a plan and Envoy's ACK depends on the change, and not on the number of services."""

import sys
from functools import partial

import pytest

from gtm.manager.outputs.xds import build_assignment
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.ids import ServiceKey
from gtm.model.persistent_map import Map
from gtm.xds.assignment.receiver import PartialAssignment
from gtm.xds.gateway.bootstrap_markers import MARKERS
from gtm.xds.gateway.localize import (
    GatewayTlsKeyPairs,
    LocalEndpoint,
    LocalGateway,
    add_local_endpoints,
    build_gateway_snapshot,
)
from gtm.xds.protocol.client_status import stream_client_status
from gtm.xds.protocol.ordering import XdsStreamState, handle_stream_request, next_response
from gtm.xds.protocol.subscription import ParsedXdsRequest, Variant
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, XdsSnapshot, changed_resources
from gtm.xds.resources.names import egress_cluster
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm.xds.snapshot import check_snapshot, prepare_translation
from gtm_agent.gateways.session import GatewaySession
from tests.benchmarks.assignments import reachable_world
from tests.benchmarks.routing_worlds import Size
from tests.support.fleet_records import report
from tests.support.operations import lines_run

SERVICE = ServiceKey("bench", "s0000")
GATEWAY = LocalGateway(name="gw", bind_address="127.0.0.1", egress_port=1, ingress_port=2, public_port=3)
KEYS = GatewayTlsKeyPairs(certificate_chain=b"chain", private_key=b"key")


class UpdatePath:
    """The steps of a manager and of c000's agent, without sockets. The gateway ACKs every response."""

    def __init__(self, size: Size) -> None:
        self.world = reachable_world(size).evolve(vantages=Map())
        self.cycle = Cycle()
        self.translation = self.assembly = self.assignment = self.localized = self.target = None
        self.received = PartialAssignment()
        self.snapshots = SnapshotCache()
        self.session = GatewaySession("gw", partial(self.snapshots.publish, "gw"), lambda: None)
        self.session.set_extensions(MARKERS)
        self.stream = XdsStreamState(variant=Variant.DELTA)
        self.sent_names: list[str] = []
        for type_url in (CLUSTER, ENDPOINT, LISTENER, ROUTE):
            self.stream, _ = handle_stream_request(
                self.stream, ParsedXdsRequest(type_url=type_url, resource_names=("*",))
            )
        self.report_peer_endpoints(1)

    def report_peer_endpoints(self, count: int) -> None:
        reports = self.world.services[SERVICE].set("c001", report("c001", total=1, healthy=count))
        self.world = self.world.evolve(services=self.world.services.set(SERVICE, reports))
        self.cycle = next_cycle(self.cycle, self.world)
        self.translation = prepare_translation(self.cycle.world, self.cycle.plan, self.translation)
        before = self.assembly.snapshot if self.assembly else XdsSnapshot()
        self.assembly, errors = build_assignment(self.translation, "c000", self.assembly)
        assert not errors
        for type_url, resources in self.assembly.snapshot.resources.items():
            if changed := changed_resources(before.of(type_url), resources):
                self.received = self.received.apply(type_url, changed.values(), ())
        self.assignment = self.received.complete()
        self.update_gateway({})

    def set_local_endpoints(self, count: int) -> None:
        self.update_gateway({SERVICE: (LocalEndpoint(address="127.0.0.2", port=80),) * count})

    def update_gateway(self, changed_services) -> None:
        self.localized = add_local_endpoints(
            self.assignment, changed_services, self.localized, changed_services
        )
        target = build_gateway_snapshot(self.localized, GATEWAY, KEYS)
        assert not check_snapshot(target, self.target)
        self.target = target
        self.session.set_target(target)
        self.sent_names = []
        while True:
            snapshot, _ = self.snapshots.get_indexed("gw")
            self.stream, response = next_response(self.stream, snapshot, "1")
            if response is None:
                return
            self.sent_names += response.names
            ack = ParsedXdsRequest(type_url=response.type_url, nonce="1")
            self.stream, _ = handle_stream_request(self.stream, ack)
            self.session.record_status(stream_client_status(self.stream, snapshot, connected=True))


def removal_lines(services: int, set_endpoint_count) -> int:
    path = UpdatePath(Size(services=services, clusters=3, presence=1))
    for count in (1, 0, 1):  # fills the caches
        set_endpoint_count(path, count)
    lines = lines_run(partial(set_endpoint_count, path, 0))
    assert egress_cluster(SERVICE) in path.sent_names
    assert len(path.session.serving.ingress) == services
    return lines


@pytest.mark.parametrize("change", [UpdatePath.report_peer_endpoints, UpdatePath.set_local_endpoints])
async def test_a_removal_runs_no_line_for_each_other_service(change) -> None:
    # The fleet that fills the process-wide caches runs other lines than later fleets, so it is not measured.
    removal_lines(203, change)
    # `changed_keys` caches its results only for large maps, so both fleets are large enough for that.
    assert removal_lines(203, change) - removal_lines(103, change) < 50


async def test_a_report_scans_all_reports_once_and_its_ack_visits_no_service() -> None:
    """These scans run in C, where `lines_run` does not see them."""
    path = UpdatePath(Size(services=103, clusters=3, presence=1))
    scans = []

    def record(frame, event, _argument):
        name = frame.f_code.co_name if event == "call" else ""
        if name == "services_served" or (name == "_scan" and frame.f_locals["after"] is path.world.services):
            scans.append(name)

    sys.setprofile(record)
    try:
        path.report_peer_endpoints(0)
    finally:
        sys.setprofile(None)
    assert egress_cluster(SERVICE) in path.sent_names
    assert scans == ["_scan"]
