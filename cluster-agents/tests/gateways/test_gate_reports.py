# SPDX-License-Identifier: Apache-2.0
"""Which evidence makes an agent confirm that its cluster is closed, and which lets it open gateways."""

import asyncio

import pytest
from msgspec.structs import replace

from gtm.model.ids import ServiceKey
from gtm.model.lineage import Lineage, Takeover
from gtm.model.single_active import ActiveCluster, ActiveRecord
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.known_lineages import KnownLineages
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from gtm.xds.gates.control import GateCounters
from gtm.xds.gates.gate import Gate
from gtm.xds.gateway.bootstrap_markers import MARKERS
from gtm.xds.gateway.localize import LocalEndpoint, add_local_endpoints
from gtm.xds.protocol.client_status import ClientStatus
from gtm.xds.resources.names import LOCAL_ZONE
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm.xds.snapshot import build_snapshot
from gtm_agent.gateways.gate_controller import GateController
from gtm_agent.gateways.replica_set import GatewayReplicas
from gtm_agent.settings import AgentSettings, GatewaySettings
from tests.support.gateway_world import Fleet, service_document
from tests.support.waiting import until

DB = ServiceKey("shop", "db")
GATE = Gate(DB, LOCAL_ZONE).name


def assignment(active_cluster, **fields):
    service = service_document(str(DB), spec={"routing": {"singleActive": "manual"}})
    fleet = Fleet(domains={"eu": "eu.test"}, services=(service,), exports={str(DB): ("eu",)})
    plan, active = fleet.plan(), ActiveCluster(cluster=active_cluster, change_id=f"to {active_cluster}")
    services = {str(DB): replace(plan.services[str(DB)], active=replace(active, **fields))}
    return build_snapshot(fleet.world(), replace(plan, services=services), "eu")


class Agent:
    def __init__(self, state_dir, *node_ids, pods=0, pod_names=(), extensions=MARKERS):
        gateways = (GatewaySettings.model_construct(name="gw", service="gtm/gateway"),)
        settings = AgentSettings.model_construct(cluster="eu", state_dir=state_dir, gateways=gateways)
        self.replicas = GatewayReplicas("gw", SnapshotCache(), lambda: None)
        self.gates = GateController(
            settings, {"gw": self.replicas}, bool, lambda _: pods, list, list_pods=lambda _: pod_names
        )
        for node_id in node_ids:
            self.replicas.set_extensions(node_id, frozenset(extensions))
            self.replicas.record_status(node_id, ClientStatus(connected=True))

    def activate(self, cluster, **fields):
        self.gates.set_assignment(assignment(cluster, **fields))
        self.replicas.set_target(assignment(cluster, **fields))

    async def learn(self, *takeovers):
        lineages = KnownLineages()
        for site, *lost in takeovers:
            takeover = Takeover(id=site, site=site, lost_sites=tuple(lost))
            lineages.follow(Lineage(id=site, epoch=9, takeover=takeover))
        self.gates.records.get_world = Fleet(domains={"eu": "eu.test"}, services=(), exports={}).world
        store, other = MemoryStore(), ServiceKey("shop", "other")
        await store.commit((), [Put(keys.active(other), b'{"cluster": "us", "change_id": "1"}')])
        task = asyncio.create_task(self.gates.records.run(store, lineages, None))
        await until(lambda: self.gates.records.get(other) is not None)
        await cancel_and_wait(task)

    async def opens_a_new_gateway(self):
        self.count()  # The agent starts a new version when it sees the closed gate.
        self.count()
        await self.unconfirmed()
        return self.gates.reports[DB].is_open

    def count(self, *, is_open=False, connections=0, version=None):
        for session in self.replicas.connected_sessions.values():
            counters = GateCounters(version or session.gates.version, {GATE: is_open}, {GATE: connections})
            session.record_gate_counters(counters)

    async def unconfirmed(self):
        self.gates.reports = {}
        task = asyncio.create_task(self.gates.run())
        await until(lambda: bool(self.gates.reports))
        await cancel_and_wait(task)
        return self.gates.reports[DB].unconfirmed


@pytest.mark.parametrize("counters", [{"is_open": True}, {"connections": 1}, {"version": "earlier"}])
async def test_only_current_counters_of_a_closed_and_idle_gate_confirm(tmp_path, counters):
    agent = Agent(tmp_path, "gw")
    agent.activate("")
    agent.count(**counters)
    assert await agent.unconfirmed() == ("gw",)
    agent.count()
    assert await agent.unconfirmed() == ()


@pytest.mark.parametrize(
    ("gateway", "unconfirmed"), [({"pods": 1}, ()), ({"pods": 2}, ("gw",)), ({"extensions": ()}, ("gw",))]
)
async def test_every_pod_must_be_connected_and_have_gates(tmp_path, gateway, unconfirmed):
    agent = Agent(tmp_path, "gw.1", **gateway)
    agent.activate("")
    agent.count()
    assert await agent.unconfirmed() == unconfirmed


async def test_a_restarted_agent_misses_a_replica_until_another_cluster_opens(tmp_path):
    agent = Agent(tmp_path, "gw.1", "gw.2")
    agent.activate("eu")
    await agent.unconfirmed()
    saving = asyncio.create_task(agent.gates.open_replicas.run())
    await until((tmp_path / "open-replicas.json").exists)
    await cancel_and_wait(saving)

    agent = Agent(tmp_path, "gw.1")
    for cluster, unconfirmed in (("", ("gw",)), ("us", ())):
        agent.activate(cluster)
        agent.count()
        assert await agent.unconfirmed() == unconfirmed


@pytest.mark.parametrize(
    ("node_id", "missing"), [("gw.gateway-new", ("gw.gateway-old",)), ("gw.gateway-old", ()), ("gw.7d9f", ())]
)
async def test_a_replacement_does_not_confirm_for_a_disconnected_pod(tmp_path, node_id, missing):
    agent = Agent(tmp_path, node_id, pods=1, pod_names=["gateway-old"])
    agent.activate("eu")
    agent.count(is_open=True)
    await agent.unconfirmed()
    assert agent.gates.reports[DB].disconnected_replicas == missing
    agent.activate("")
    agent.count()
    assert await agent.unconfirmed() == (("gw",) if missing else ())


@pytest.mark.parametrize("is_confirmed", [True, False])
@pytest.mark.parametrize("is_open", [True, False])
@pytest.mark.parametrize(
    ("takeovers", "survives"),
    [
        ([], True),
        ([("eu", "us")], True),
        ([("ap", "us")], True),
        ([("us", "eu")], False),
        ([("us",)], False),
        ([("eu", "us"), ("us", "eu")], False),
    ],
)
async def test_only_an_open_survivor_keeps_the_permission(
    tmp_path, takeovers, survives, is_open, is_confirmed
):
    agent = Agent(tmp_path, "gw")
    agent.activate("eu", is_confirmed=is_confirmed)
    agent.count(is_open=is_open)
    agent.gates.update_orders()
    await agent.learn(*takeovers)
    assert await agent.opens_a_new_gateway() == (is_open and survives)


@pytest.mark.parametrize(
    ("recorded", "own", "is_serving", "obstacle"),
    [
        ({"kubernetes_uid": "old"}, "new", False, "was rebuilt"),
        ({"kubernetes_uid": "old"}, "", False, "has not read the namespace kube-system"),
        ({"kubernetes_uid": "old"}, "old", False, ""),
        ({"kubernetes_uid": "old"}, "", True, ""),
        ({"kubernetes_uid": "old"}, "new", True, ""),
        ({}, "new", False, ""),
    ],
)
async def test_a_rebuilt_cluster_stays_closed(tmp_path, recorded, own, is_serving, obstacle):
    async def ask_peers(addresses):
        return addresses

    agent, store = Agent(tmp_path, "gw"), MemoryStore()
    records = agent.gates.records
    agent.activate("eu")
    agent.count(is_open=is_serving)
    agent.gates.update_orders()
    record = ActiveRecord(cluster="eu", change_id="to eu", **recorded)
    await store.commit((), [Put(keys.active(DB), encode(record))])
    records.kubernetes_uid = "old"
    task = asyncio.create_task(records.run(store, KnownLineages(), ask_peers))
    await until(lambda: not records.obstacle(DB, "to eu"))
    await cancel_and_wait(task)
    records.kubernetes_uid = own
    agent.gates.update_orders()
    assert await agent.opens_a_new_gateway() == (not obstacle)
    assert obstacle in agent.gates.reports[DB].reason


async def test_a_newer_record_ends_the_permission(tmp_path):
    agent = Agent(tmp_path, "gw")
    for cluster in ("eu", "us"):
        agent.activate(cluster)
        agent.count(is_open=True)
    agent.activate("eu")
    assert not await agent.opens_a_new_gateway()


def test_only_the_active_cluster_gets_its_endpoints():
    endpoints, localized = {DB: (LocalEndpoint(address="127.0.0.9", port=80),)}, None
    for cluster in ("eu", "", "eu", "us"):
        localized = add_local_endpoints(assignment(cluster), endpoints, localized)
        has_endpoint = {b"127.0.0.9" in resource.body for resource in localized.load_assignments.values()}
        assert has_endpoint == {cluster == "eu"}
