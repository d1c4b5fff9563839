# SPDX-License-Identifier: Apache-2.0
from collections.abc import Iterator

import pytest
from envoy.config.core.v3.base_pb2 import Node

from gtm.model.ids import Position, ServiceKey
from gtm.model.report import SideTraffic
from gtm.xds.gateway.localize import (
    GatewayTlsKeyPairs,
    LocalEndpoint,
    LocalGateway,
    add_local_endpoints,
    build_gateway_snapshot,
)
from gtm.xds.gateway.overload_manager import memory_limit_marker
from gtm.xds.protocol.client_status import ClientStatus
from gtm.xds.protocol.messages import read_node
from gtm.xds.protocol.subscription import XdsNack
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, XdsSnapshot, make_snapshot
from gtm.xds.resources.names import WASM_CAN_CRASH
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm.xds.snapshot import build_snapshot
from gtm_agent.gateways.replica_set import GatewayReplicas, gateway_of
from gtm_agent.gateways.session import ServicesByListener
from tests.support.gateway_world import Fleet, gateway, route, service_document
from tests.support.pki import LabPki, cluster_trust_domain, make_pki

WEB, CART = ServiceKey("shop", "web"), ServiceKey("shop", "cart")
TYPES = (CLUSTER, ENDPOINT, LISTENER, ROUTE)
GONE = ClientStatus(connected=False)


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> LabPki:
    return make_pki(tmp_path_factory.mktemp("pki"), ["eu"])


def target_with(pki: LabPki, *services: ServiceKey, drained: bool = False) -> XdsSnapshot:
    fleet = Fleet(
        domains={"eu": cluster_trust_domain("eu")},
        bundles=pki.bundles(),
        gateways={"eu": (gateway("eu-gw", "127.0.0.1"),)},
        services=tuple(service_document(str(key), [f"{key.name}.example.com"]) for key in services),
        exports={str(key): ("eu",) for key in services},
        routes={str(key): (route("eu", {"eu": 100}),) for key in services},
        drained=("eu",) if drained else (),
    )
    local = {key: (LocalEndpoint(address="10.0.0.1", port=80),) for key in services}
    bound = LocalGateway(name="eu-gw", bind_address="0.0.0.0", egress_port=1, ingress_port=2, public_port=3)
    keys = GatewayTlsKeyPairs(certificate_chain=b"chain", private_key=b"key")
    return build_gateway_snapshot(
        add_local_endpoints(build_snapshot(fleet.world(), fleet.plan(), "eu"), local), bound, keys
    )


class Stage:
    """One gateway of the settings, and obedient Envoys."""

    def __init__(self) -> None:
        self.board = SnapshotCache()
        self.turns = 0
        self.gateway = GatewayReplicas("eu-gw", self.board, self._turn)

    def _turn(self) -> None:
        self.turns += 1

    def obey(self, node_id: str) -> None:
        """The Envoy takes all it was given, until there is nothing new."""
        for _ in range(3):
            given = self.board.get(node_id)
            assert given, f"{node_id} was given nothing"
            held = {url: {name: one.version for name, one in given.of(url).items()} for url in TYPES}
            versions = {url: given.version(url) for url in TYPES}
            self.gateway.record_status(
                node_id,
                ClientStatus(connected=True, acked_by_type=held, synced_version_by_type=versions),
            )


@pytest.fixture
def stage() -> Iterator[Stage]:
    made = Stage()
    yield made
    made.gateway.close()


def serves(*services: ServiceKey) -> ServicesByListener:
    return ServicesByListener(ingress=frozenset(services), public=frozenset(services))


async def test_a_gateway_serves_only_services_that_all_replicas_serve(stage: Stage, pki: LabPki) -> None:
    stage.gateway.set_target(target_with(pki, WEB))
    for node in ("eu-gw.a", "eu-gw.b"):
        stage.gateway.record_status(node, ClientStatus(connected=True))
        stage.obey(node)
    assert stage.gateway.serving == serves(WEB)
    stage.gateway.set_target(target_with(pki, WEB, CART))
    stage.obey("eu-gw.a")
    assert stage.gateway.serving == serves(WEB)
    assert stage.gateway.status.applied_digest != stage.gateway.status.wanted_digest
    stage.obey("eu-gw.b")
    assert stage.gateway.serving == serves(WEB, CART)
    assert stage.gateway.status.applied_digest == stage.gateway.status.wanted_digest


async def test_one_that_is_added_or_goes_takes_nothing_away(stage: Stage, pki: LabPki) -> None:
    stage.gateway.set_target(target_with(pki, WEB))
    stage.gateway.record_status("eu-gw.a", ClientStatus(connected=True))
    stage.obey("eu-gw.a")
    stage.gateway.set_extensions("eu-gw.b", frozenset({"envoy.filters.http.router"}))
    stage.gateway.record_status("eu-gw.b", ClientStatus(connected=True))
    assert stage.gateway.serving == serves(WEB)
    stage.gateway.record_status("eu-gw.a", GONE)
    assert not stage.gateway.has_replica("eu-gw.a")
    assert stage.board.get("eu-gw.a") is None
    assert stage.gateway.serving == serves(WEB)
    stage.obey("eu-gw.b")
    stage.gateway.record_status("eu-gw.b", GONE)
    # The last one's standing is kept: whether its sides answer, probes say.
    assert stage.gateway.serving == serves(WEB)
    assert not stage.gateway.status.connected
    stage.gateway.record_status("eu-gw.c", ClientStatus(connected=True))
    assert stage.gateway.serving == serves(WEB)
    assert stage.gateway.status.connected


async def test_a_nack_from_one_replica_shows_in_the_gateway_status(stage: Stage, pki: LabPki) -> None:
    stage.gateway.set_target(target_with(pki, WEB))
    for node in ("eu-gw.a", "eu-gw.b", "eu-gw.c"):
        stage.gateway.record_status(node, ClientStatus(connected=True))
        stage.obey(node)
    refusal = XdsNack(message="no such filter", version="1", rejected_version_by_name={})
    stage.gateway.record_status("eu-gw.b", ClientStatus(connected=True, nacks_by_type={LISTENER: refusal}))
    assert [nack.message for nack in stage.gateway.status.nacks] == ["no such filter"]
    assert stage.gateway.serving == serves(WEB)


async def test_a_replica_that_disconnects_before_it_registers_is_unknown(stage: Stage) -> None:
    stage.gateway.set_target(make_snapshot(Position(1, 1), ()))
    stage.gateway.record_status("eu-gw.a", GONE)
    assert not stage.gateway.has_replica("eu-gw.a")


def test_a_dot_parts_gateway_and_envoy() -> None:
    assert gateway_of("eu-gw") == gateway_of("eu-gw.7d9f-x2kq") == "eu-gw"


async def test_remaining_traffic_is_reported_during_a_drain_once_all_replicas_have_sent_it(
    stage: Stage, pki: LabPki
) -> None:
    some = SideTraffic(connections=2, streams=1, requests_per_second=2.5)
    stage.gateway.set_target(target_with(pki, WEB))
    for node in ("eu-gw.a", "eu-gw.b"):
        stage.gateway.record_status(node, ClientStatus(connected=True))
    stage.gateway.record_traffic("eu-gw.a", {"public": some})
    assert stage.gateway.status.remaining == {}, "nobody is to leave"
    stage.gateway.set_target(target_with(pki, WEB, drained=True))
    assert stage.gateway.status.remaining == {}, "the other one hasn't said"
    stage.gateway.record_traffic("eu-gw.b", {"public": some, "ingress": some})
    assert stage.gateway.status.remaining == {
        "ingress": some,
        "public": SideTraffic(connections=4, streams=2, requests_per_second=5.0),
    }


async def test_the_status_has_the_most_workers_of_a_connected_replica() -> None:
    replicas = GatewayReplicas("eu-gw", SnapshotCache(), lambda: None)
    for node_id, workers in (("eu-gw.old", 16), ("eu-gw.new", 2)):
        replicas.record_status(node_id, ClientStatus(connected=True))
        replicas.record_workers(node_id, workers)
    assert replicas.status.workers == 16
    replicas.record_status("eu-gw.old", GONE)
    assert replicas.status.workers == 2


async def test_the_status_has_the_lowest_memory_limit_that_a_replica_reports() -> None:
    replicas = GatewayReplicas("eu-gw", SnapshotCache(), lambda: None)
    markers = ("gtm.memory_limit_mib.lots", memory_limit_marker(2 << 30), memory_limit_marker(512 << 20))
    for number, (marker, lowest) in enumerate(zip(markers, (0, 2048, 512), strict=True)):
        replicas.set_extensions(f"eu-gw.{number}", frozenset({marker}))
        replicas.record_status(f"eu-gw.{number}", ClientStatus(connected=True))
        assert replicas.status.memory_limit_mib == lowest


async def test_a_gateway_reports_the_envoy_release_of_each_replica() -> None:
    gateway = Stage().gateway
    for number, patch in enumerate((3, 2, 3)):
        version = {"major_number": 1, "minor_number": 40, "patch": patch}
        node = Node(
            extensions=[{"name": "envoy.filters.http.rbac"}], user_agent_build_version={"version": version}
        )
        gateway.set_extensions(f"eu-gw.{number}", read_node(node).extensions)
        gateway.record_status(f"eu-gw.{number}", ClientStatus(connected=True))
    assert gateway.status.envoy_releases == ((1, 40, 2), (1, 40, 3))
    gateway.close()


async def test_a_gateway_reports_that_wasm_can_crash_any_of_its_replicas() -> None:
    gateway = Stage().gateway
    for replica, limitations in (("eu-gw.new", ()), ("eu-gw.old", (WASM_CAN_CRASH,))):
        gateway.set_extensions(replica, frozenset({"envoy.filters.http.wasm", *limitations}))
        gateway.record_status(replica, ClientStatus(connected=True))
        assert gateway.status.wasm_can_crash == bool(limitations)
    gateway.close()
