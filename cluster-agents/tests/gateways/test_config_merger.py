# SPDX-License-Identifier: Apache-2.0
import asyncio
from dataclasses import replace
from pathlib import Path

import pytest
from envoy.config.endpoint.v3 import endpoint_pb2
from envoy.config.listener.v3 import listener_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry

from gtm.identity.sources.svid_files import IdentityFiles
from gtm.model.ids import Position, ServiceKey, Side
from gtm.model.locality import Locality
from gtm.xds.gateway.localize import (
    EndpointHealth,
    LocalEndpoint,
    LocalGateway,
    add_local_endpoints,
    build_gateway_snapshot,
)
from gtm.xds.gateway.unreachable_peers import first_priority_peers
from gtm.xds.protocol.client_status import ClientStatus
from gtm.xds.protocol.subscription import XdsNack
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, XdsSnapshot, changed_resources, make_resource
from gtm.xds.resources.names import egress_cluster
from gtm.xds.snapshot import build_snapshot
from gtm_agent.gateways.assignment_cache import AssignmentCache
from gtm_agent.gateways.config_merger import ConfigMerger, read_keys
from gtm_agent.gateways.session import GatewaySession, ServicesByListener
from gtm_agent.settings import GatewaySettings
from tests.support.effort import tries
from tests.support.gateway_world import Fleet, gateway, policy_document, route, service_document
from tests.support.pki import cluster_trust_domain, make_pki

SERVICES = tuple(ServiceKey("shop", name) for name in ("api", "cart", "web"))
WEB = SERVICES[2]
EU = GatewaySettings(name="eu-1", address="127.0.0.1", egress=1, ingress=2, public=3)


class Parts:
    """An assignment for eu and the keys of its gateways, made once."""

    def __init__(self, folder: Path) -> None:
        pki = make_pki(folder, ["eu", "us"])
        self.identity: IdentityFiles = pki.gateway("eu")
        fleet = Fleet(
            domains={name: cluster_trust_domain(name) for name in ("eu", "us")},
            bundles=pki.bundles(),
            gateways={"eu": (gateway("eu-1", "127.0.0.1"),), "us": (gateway("us-1", "127.0.0.2"),)},
            services=tuple(service_document(str(key), [f"{key.name}.example.com"]) for key in SERVICES),
            exports={str(key): ("eu", "us") for key in SERVICES},
            routes={str(key): (route("eu", {"eu": 80, "us": 20}),) for key in SERVICES},
        )
        self.assignment = build_snapshot(fleet.world(), fleet.plan(), "eu")
        patched = replace(fleet, policies=(policy_document(PATCH),))
        self.patched = build_snapshot(patched.world(), fleet.plan(), "eu")


PATCH = """
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {namespace: istio-system, name: backlog}
spec: {configPatches: [{applyTo: LISTENER, patch: {operation: MERGE, value: {tcp_backlog_size: 9}}}]}
"""


@pytest.fixture(scope="module")
def parts(tmp_path_factory: pytest.TempPathFactory) -> Parts:
    return Parts(tmp_path_factory.mktemp("parts"))


class Desk(GatewaySession):
    """A desk that shows its target."""

    def __init__(self) -> None:
        super().__init__("eu-1", lambda _: None, lambda: None)
        self.targets: list[XdsSnapshot] = []

    def set_target(self, target_snapshot: XdsSnapshot) -> None:
        self.targets.append(target_snapshot)


def relay(
    parts: Parts, desk: GatewaySession, folder: Path, registry: CollectorRegistry | None = None
) -> ConfigMerger:
    cache = AssignmentCache(folder)
    return ConfigMerger([EU], {"eu-1": desk}, parts.identity, cache, registry or CollectorRegistry())


async def turn() -> None:
    """What is called soon is called."""
    await asyncio.sleep(0)


endpoints = st.lists(
    st.builds(
        LocalEndpoint,
        address=st.sampled_from(["10.0.0.1", "10.0.0.2", "10.0.0.3"]),
        port=st.just(80),
        locality=st.sampled_from([Locality("r", "a"), Locality("r", "b")]),
        health=st.sampled_from(EndpointHealth),
    ),
    max_size=4,
).map(tuple)
changes = st.dictionaries(st.sampled_from(SERVICES), st.none() | endpoints, max_size=3)


@settings(max_examples=tries(40), deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.lists(changes, min_size=1, max_size=5))
async def test_an_incremental_merge_equals_a_full_merge(
    parts: Parts, tmp_path: Path, steps: list[dict[ServiceKey, tuple[LocalEndpoint, ...] | None]]
) -> None:
    desk = Desk()
    made = relay(parts, desk, tmp_path / "none")
    made.assignment = parts.assignment
    held: dict[ServiceKey, tuple[LocalEndpoint, ...]] = {}
    local = LocalGateway(name="eu-1", bind_address="127.0.0.1", egress_port=1, ingress_port=2, public_port=3)
    keys = read_keys(parts.identity)
    for step in steps:
        made.set_services(step)
        await turn()
        held = {key: value for key, value in {**held, **step}.items() if value is not None}
        whole = build_gateway_snapshot(add_local_endpoints(parts.assignment, held), local, keys)
        assert desk.targets[-1].digest() == whole.digest()


async def test_an_unreachable_peer_is_avoided_only_by_services_with_a_healthy_alternative(
    parts: Parts, tmp_path: Path
) -> None:
    session = Desk()
    merger = relay(parts, session, tmp_path)
    merger.set_assignment(parts.assignment)
    healthy = LocalEndpoint(address="10.0.0.1", port=80)
    merger.set_services({WEB: (healthy,), SERVICES[0]: (replace(healthy, health=EndpointHealth.UNHEALTHY),)})
    us = first_priority_peers(parts.assignment.of(ENDPOINT)[egress_cluster(WEB)])["us"]
    for unreachable in (frozenset(), us, frozenset()):
        merger.set_unreachable_gateways(unreachable)
        await turn()
    before, during, after = (target.of(ENDPOINT) for target in session.targets)
    assert list(changed_resources(before, during)) == [egress_cluster(WEB)]
    assert list(changed_resources(during, after)) == [egress_cluster(WEB)]
    assert after == before


async def test_a_burst_is_merged_once_and_nothing_before_endpoints_are_known(
    parts: Parts, tmp_path: Path
) -> None:
    desk = Desk()
    made = relay(parts, desk, tmp_path)
    made.set_assignment(parts.assignment)
    await turn()
    assert desk.targets == []
    for number in range(5):
        made.set_services({WEB: (LocalEndpoint(address=f"10.0.0.{number}", port=80),)})
    await turn()
    assert len(desk.targets) == 1


def test_the_cache_returns_the_saved_assignment(parts: Parts, tmp_path: Path) -> None:
    cache = AssignmentCache(tmp_path / "state")
    assert cache.load() is None
    cache.save(parts.assignment, "r")
    found = cache.load()
    assert found is not None
    assert (found[0].position, found[1]) == (parts.assignment.position, "r")
    assert found[0].resources == {kind: named for kind, named in parts.assignment.resources.items() if named}
    file = tmp_path / "state" / "assignment.bin"
    assert file.stat().st_mode & 0o777 == 0o600
    whole = file.read_bytes()
    for broken in (b"", whole[:100], whole[:-1], whole[:40] + b"x" + whole[41:]):
        file.write_bytes(broken)
        assert cache.load() is None


async def test_a_cached_assignment_is_in_force_at_the_start(parts: Parts, tmp_path: Path) -> None:
    AssignmentCache(tmp_path).save(parts.assignment, "eu-region")
    desk = Desk()
    made = relay(parts, desk, tmp_path)
    assert (made.position(), made.region) == (parts.assignment.position, "eu-region")
    made.set_services({})
    await turn()
    assert len(desk.targets) == 1


def without_cluster(assignment: XdsSnapshot, name: str) -> XdsSnapshot:
    """An assignment whose routes lead to an EnvoyCluster that isn't there."""
    left = {key: one for key, one in assignment.of(CLUSTER).items() if key != name}
    return XdsSnapshot(
        position=Position(1, assignment.position.revision + 1),
        resources={**assignment.resources, CLUSTER: left},
    )


async def test_an_unsound_assignment_is_held_back_and_endpoints_go_on(parts: Parts, tmp_path: Path) -> None:
    desk, registry = Desk(), CollectorRegistry()
    made = relay(parts, desk, tmp_path, registry)
    unsound = without_cluster(parts.assignment, "shop/web|egress")

    async def holding() -> tuple[int | None, str]:
        """How many endpoints of shop/web the gateway was given last, None = nothing new; and the refusal."""
        before = len(desk.targets)
        await turn()
        refused = desk.status.nacks[0].message if desk.status.nacks else ""
        faults = registry.get_sample_value("gtm_relay_faults")
        assert (faults is not None and faults > 0) == bool(refused)
        if len(desk.targets) == before:
            return None, refused
        assert "shop/web|egress" in desk.targets[-1].of(CLUSTER)
        body = desk.targets[-1].of(ENDPOINT)["shop/web|local"].body
        found = endpoint_pb2.ClusterLoadAssignment.FromString(body).endpoints
        return sum(len(group.lb_endpoints) for group in found), refused

    some = tuple(LocalEndpoint(address=f"10.0.0.{number}", port=80) for number in range(3))
    made.set_assignment(parts.assignment)
    made.set_services({WEB: some[:1]})
    assert await holding() == (1, "")
    made.set_assignment(unsound)
    count, refused = await holding()
    assert count == 1
    assert refused.startswith("held back by the agent: ")
    assert "shop/web|egress" in refused
    made.set_services({WEB: some})
    assert await holding() == (3, refused)
    made.set_assignment(parts.assignment)
    assert await holding() == (3, "")


async def test_without_a_last_known_good_config_a_gateway_gets_the_current_one(
    parts: Parts, tmp_path: Path
) -> None:
    desk = Desk()
    made = relay(parts, desk, tmp_path)
    made.set_assignment(without_cluster(parts.assignment, "shop/web|egress"))
    for number in range(1, 3):
        made.set_services({WEB: (LocalEndpoint(address=f"10.0.0.{number}", port=80),)})
        await turn()
        assert len(desk.targets) == number
        assert "shop/web|egress" in desk.status.nacks[0].message


class Stage:
    """A desk and what an obedient gateway would acknowledge."""

    def __init__(self, parts: Parts) -> None:
        self.published: list[XdsSnapshot] = []
        self.turns = 0
        self.desk = GatewaySession("eu-1", self.published.append, self._turn)
        self._keys = read_keys(parts.identity)
        self.target = self.target_of(parts.assignment)

    def target_of(self, assignment: XdsSnapshot) -> XdsSnapshot:
        local = LocalGateway(
            name="eu-1", bind_address="127.0.0.1", egress_port=1, ingress_port=2, public_port=3
        )
        found = {key: (LocalEndpoint(address="10.0.0.1", port=80),) for key in SERVICES}
        return build_gateway_snapshot(add_local_endpoints(assignment, found), local, self._keys)

    def _turn(self) -> None:
        self.turns += 1

    def acknowledge(self) -> None:
        held = {
            type_url: {name: resource.version for name, resource in self.published[-1].of(type_url).items()}
            for type_url in (CLUSTER, ENDPOINT, LISTENER, ROUTE)
        }
        versions = {type_url: self.published[-1].version(type_url) for type_url in held}
        self.desk.record_status(
            ClientStatus(connected=True, acked_by_type=held, synced_version_by_type=versions)
        )


ALL = frozenset(SERVICES)


async def test_services_count_as_served_once_acked(parts: Parts) -> None:
    stage = Stage(parts)
    stage.desk.set_target(stage.target)
    assert stage.desk.serving == ServicesByListener()
    stage.acknowledge()
    assert stage.desk.serving == ServicesByListener(ingress=ALL, public=ALL)
    status = stage.desk.status
    assert status.connected
    assert status.applied_digest == status.wanted_digest == stage.target.digest()
    # It goes away and comes back with nothing yet: that takes nothing away.
    stage.desk.record_status(ClientStatus(connected=False))
    stage.desk.record_status(ClientStatus(connected=True))
    assert stage.desk.serving == ServicesByListener(ingress=ALL, public=ALL)
    stage.desk.close()


async def test_a_restart_inherits_until_the_gateway_is_heard(parts: Parts) -> None:
    stage = Stage(parts)
    before = ServicesByListener(ingress=frozenset({WEB}), public=frozenset({WEB}))
    stage.desk.restore_serving(before)
    stage.desk.set_target(stage.target)
    # The gateway holds routes of the earlier run.
    old = {type_url: {"ingress": "old", "public": "old"} for type_url in (LISTENER, ROUTE)}
    stage.desk.record_status(ClientStatus(connected=True, acked_by_type=old))
    assert stage.desk.serving == before
    stage.acknowledge()
    stage.acknowledge()
    assert stage.desk.serving.of(Side.INGRESS) == ALL
    stage.desk.restore_serving(before)
    assert stage.desk.serving.of(Side.INGRESS) == ALL
    stage.desk.close()


async def test_a_nack_is_reported_with_the_time_it_first_occurred(parts: Parts) -> None:
    stage = Stage(parts)
    stage.desk.set_target(stage.target)
    refusal = XdsNack(message="no such filter", version="1", rejected_version_by_name={})
    stage.desk.record_status(ClientStatus(connected=True, nacks_by_type={LISTENER: refusal}))
    first = stage.desk.status
    assert [(nack.type_url, nack.message) for nack in first.nacks] == [(LISTENER, "no such filter")]
    stage.desk.record_status(ClientStatus(connected=True, nacks_by_type={LISTENER: refusal}))
    assert stage.desk.status == first
    stage.desk.record_status(ClientStatus(connected=True))
    assert stage.desk.status.nacks == ()
    stage.desk.close()


async def test_a_nacked_patch_is_reported_with_its_resource_and_reverted(parts: Parts) -> None:
    stage = Stage(parts)
    stage.desk.set_target(stage.target)
    stage.acknowledge()
    stage.desk.set_target(stage.target_of(parts.patched))
    bad = stage.published[-1].of(LISTENER)
    assert bad["public"] != stage.target.of(LISTENER)["public"]
    refused = XdsNack(
        message="no", version="", rejected_version_by_name={name: one.version for name, one in bad.items()}
    )
    stage.desk.record_status(ClientStatus(connected=True, nacks_by_type={LISTENER: refused}))
    assert stage.published[-1].of(LISTENER) == stage.target.of(LISTENER)
    stage.acknowledge()
    (nack,) = stage.desk.status.nacks
    assert (nack.message, nack.documents) == ("no", ("EnvoyFilter/istio-system/backlog",))
    stage.desk.set_target(stage.target)
    assert stage.desk.status.nacks == ()
    stage.desk.close()


async def test_an_older_envoy_gets_only_supported_extensions_and_counts_as_synced(parts: Parts) -> None:
    stage = Stage(parts)
    egress = listener_pb2.Listener.FromString(stage.target.of(LISTENER)["egress"].body)
    manager = http_connection_manager_pb2.HttpConnectionManager()
    assert egress.filter_chains[0].filters[0].typed_config.Unpack(manager)
    manager.access_log.add(name="envoy.access_loggers.stats")
    egress.filter_chains[0].filters[0].typed_config.Pack(manager)
    counted = make_resource(LISTENER, "egress", egress)
    known = {**stage.target.resources, LISTENER: {**stage.target.of(LISTENER), "egress": counted}}
    stage.desk.set_target(XdsSnapshot(position=stage.target.position, resources=known))
    assert stage.published[-1].of(LISTENER)["egress"] == counted
    stage.desk.set_extensions(frozenset({"envoy.access_loggers.file"}))
    assert b"access_loggers.stats" not in stage.published[-1].of(LISTENER)["egress"].body
    stage.acknowledge()
    assert stage.desk.status.applied_digest == stage.desk.status.wanted_digest != ""
    stage.desk.set_extensions(frozenset({"envoy.access_loggers.stats"}))
    assert b"access_loggers.stats" in stage.published[-1].of(LISTENER)["egress"].body
    stage.desk.close()
