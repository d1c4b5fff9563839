# SPDX-License-Identifier: Apache-2.0
"""Runs the agent's own classes on an assignment, and returns what they publish to one Envoy.

The `LocalGateway` section of a case supplies what an agent discovers. The Envoy is simulated: it ACKs every
update unless the case has `nack`, and its counters show the gates in their ordered positions.
"""

import asyncio
import atexit
import json
from dataclasses import dataclass
from functools import cache
from pathlib import Path, PurePath
from tempfile import TemporaryDirectory

import msgspec
from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment
from envoy.config.route.v3.route_pb2 import RouteConfiguration
from prometheus_client import CollectorRegistry

from gtm.model.document.health_check import HealthCheck
from gtm.model.ids import ServiceKey
from gtm.model.locality import Locality
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import keys
from gtm.store.known_lineages import KnownLineages
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from gtm.xds.gates.control import GateCounters
from gtm.xds.gates.gate import GATE_PREFIX, GatePosition
from gtm.xds.gateway.bootstrap import render_bootstrap
from gtm.xds.gateway.localize import EndpointHealth, LocalEndpoint
from gtm.xds.leader.orders import CheckedEndpoint
from gtm.xds.patches.wasm_placeholders import plugins_in
from gtm.xds.protocol.client_status import ClientStatus
from gtm.xds.protocol.subscription import XdsNack
from gtm.xds.resource import CLUSTER, ENDPOINT, ROUTE, XdsSnapshot
from gtm.xds.resources.cluster.endpoints import GatewayAddress
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm_agent.gateways.assignment_cache import AssignmentCache
from gtm_agent.gateways.config_merger import ConfigMerger
from gtm_agent.gateways.gate_controller import GateController
from gtm_agent.gateways.leader_orders import LeaderOrders
from gtm_agent.gateways.replica_set import GatewayReplicas
from gtm_agent.gateways.session import GatewaySession
from gtm_agent.settings import AgentSettings, GatewaySettings
from gtm_agent.wasm.cache import FetchedPlugin, ModuleCache
from gtm_agent.wasm.modules import WasmModuleProvider
from gtm_agent.wasm_settings import WasmSettings
from tests.support.pki import make_pki
from tests.support.waiting import until

CLUSTER_NAME = "eu"
_MAX_ROUNDS = 20


@dataclass(frozen=True)
class Published:
    snapshot: XdsSnapshot
    gateway_snapshot: XdsSnapshot
    """The snapshot that all replicas of the gateway start from."""
    session: GatewaySession


def publish(assignments, section, active_records):
    """Return the agent's output once the Envoy has carried out each assignment in turn."""
    with TemporaryDirectory() as directory, asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        return runner.run(_run_agent(assignments, section, active_records, Path(directory)))


def extensions_of(section):
    """Return the extensions that the Envoy lists: its own, and those of its bootstrap."""
    bootstrap = render_bootstrap(
        node_id="eu-gw",
        cluster=CLUSTER_NAME,
        trust_domain="eu.test",
        locality=Locality(),
        agent_address="127.0.0.1:1",
        identity_source=PurePath("identity"),
        admin_address="127.0.0.1:2",
    )
    listed = json.loads(bootstrap)["node"]["extensions"] if section["bootstrap"] == "current" else ()
    return frozenset([*section["extensions"], *(extension["name"] for extension in listed)])


def _local_endpoint(entry):
    return LocalEndpoint(
        address=entry["address"],
        port=entry["port"],
        locality=Locality(*entry["locality"]),
        labels=entry.get("labels", {}),
        target_by_service_port=entry.get("targets", {}),
        health=EndpointHealth.HEALTHY if entry.get("leads", True) else EndpointHealth.UNHEALTHY,
    )


class _LeaderCheckResults:
    """The endpoints that have `leads`. Envoy runs the check itself only with `singleActive: leader`."""

    def __init__(self, section):
        self._section = section

    def endpoints(self, key, decision):
        check = HealthCheck(port=8008, path="/primary", host="db") if decision.active.candidates else None
        entries = [entry for entry in self._section["endpoints"].get(str(key), ()) if "leads" in entry]
        checked = (
            CheckedEndpoint(endpoint=_local_endpoint(e), passes=e["leads"], check=check) for e in entries
        )
        return tuple(checked) or None

    def round_s(self, _key):
        return 1.0


class _RecordingReplicas(GatewayReplicas):
    def set_target(self, target_snapshot):
        self.gateway_snapshot = target_snapshot
        super().set_target(target_snapshot)


@cache
def _identity():

    directory = TemporaryDirectory()
    atexit.register(directory.cleanup)
    return make_pki(Path(directory.name), [CLUSTER_NAME]).gateway(CLUSTER_NAME)


def _wasm_modules(assignment, section, directory):
    """Return a provider that has already fetched every module."""
    plugins = plugins_in(assignment)
    if not plugins:
        return None
    module = section["wasm_module"].encode()
    ModuleCache(directory / "wasm").save({key: FetchedPlugin(each, module) for key, each in plugins.items()})
    return WasmModuleProvider(WasmSettings(), [], directory)


async def _run_agent(assignments, section, active_records, directory):
    assignment, *updates = assignments
    gateway, snapshots = GatewaySettings(**section["listen"]), SnapshotCache()
    replicas = _RecordingReplicas(gateway.name, snapshots, lambda: None)
    replicas.set_extensions(gateway.name, extensions_of(section))
    replicas.record_status(gateway.name, ClientStatus(connected=True))
    replicas.set_faults(section["faults"])

    settings = AgentSettings.model_construct(cluster=CLUSTER_NAME, state_dir=directory, gateways=(gateway,))
    leader_orders = LeaderOrders(settings, _LeaderCheckResults(section))
    gates = GateController(
        settings, {gateway.name: replicas}, bool, lambda _: 0, list, leader_orders=leader_orders
    )
    await _verify_records(gates.records, active_records)
    gates.set_assignment(assignment)

    merger = ConfigMerger(
        [gateway],
        {gateway.name: replicas},
        _identity(),
        AssignmentCache(directory),
        CollectorRegistry(),
        _wasm_modules(assignment, section, directory),
        allows_drill_faults=bool(section["faults"]),
    )
    merger.set_assignment(assignment)
    merger.set_services(
        {
            ServiceKey.parse(key): tuple(map(_local_endpoint, found))
            for key, found in section["endpoints"].items()
        }
    )
    merger.set_unreachable_gateways(frozenset(GatewayAddress(*each) for each in section["unreachable"]))
    acked = {}
    snapshot = await _obey(replicas, snapshots, acked)
    assert not replicas.status.nacks
    for update in updates:
        gates.set_assignment(update)
        merger.set_assignment(update)
        snapshot = await _obey(replicas, snapshots, acked, section["nack"])
    replicas.close()
    return Published(snapshot, replicas.gateway_snapshot, replicas.connected_sessions[gateway.name])


async def _verify_records(records, active_records):
    """Let the agent read the records from a store, because an assignment alone opens no gate."""
    local = {key: record for key, record in active_records.items() if record.cluster == CLUSTER_NAME}
    if not local:
        return

    async def ask_peers(addresses):
        return addresses

    store = MemoryStore()
    await store.commit((), [Put(keys.active(key), msgspec.json.encode(each)) for key, each in local.items()])
    task = asyncio.create_task(records.run(store, KnownLineages(), ask_peers))
    await until(lambda: not any(records.obstacle(key, each.change_id) for key, each in local.items()))
    await cancel_and_wait(task)


async def _obey(replicas, snapshots, acked, nack=None):
    """Send ACKs, NACKs and counters until the agent publishes nothing new."""
    merged = asyncio.Event()
    asyncio.get_running_loop().call_soon(merged.set)
    await merged.wait()
    session, previous = replicas.connected_sessions[replicas.name], None
    for _ in range(_MAX_ROUNDS):
        snapshot = snapshots.get(replicas.name)
        if previous is not None and snapshot.digest() == previous.digest():
            assert replicas.status.nacks if nack else replicas.is_synced
            return snapshot
        previous = snapshot
        replicas.record_status(replicas.name, _respond(snapshot, acked, nack))
        if session.gates.needs_counters:
            session.record_gate_counters(_counters(snapshot, session.gates.version))
    raise AssertionError("The agent keeps changing the configuration.")


def _respond(snapshot, acked, nack):
    """Update the ACKed versions, and NACK the resources of `nack`'s type that contain its text."""
    nacks = {}
    for url, resources in snapshot.resources.items():
        versions = {name: resource.version for name, resource in resources.items()}
        is_checked = nack and url.endswith(f".{nack['type']}")
        rejected = {
            name: versions.pop(name)
            for name, resource in resources.items()
            if is_checked and nack["containing"].encode() in resource.body
        }
        acked[url] = versions | {name: old for name, old in acked.get(url, {}).items() if name in rejected}
        if url == ROUTE:  # after a NACK, the server sends them one at a time
            rejected = dict(list(rejected.items())[:1])
        if rejected:
            nacks[url] = XdsNack(
                message=nack["message"], version=snapshot.version(url), rejected_version_by_name=rejected
            )
    return ClientStatus(
        connected=True,
        acked_by_type=dict(acked),
        synced_version_by_type={url: snapshot.version(url) for url in snapshot.resources if url not in nacks},
        nacks_by_type=nacks,
    )


def _counters(snapshot, version):
    routes = RouteConfiguration.FromString(snapshot.of(ROUTE)["gtm-gates"].body).virtual_hosts[0].routes
    open_paths = {route.match.path for route in routes if route.direct_response.status == GatePosition.OPEN}
    healthy_hosts = {}
    for name in (name for name in snapshot.of(CLUSTER) if name.startswith(GATE_PREFIX)):
        if direct_hop := snapshot.of(ENDPOINT).get(name):
            healthy_hosts[name] = len(
                ClusterLoadAssignment.FromString(direct_hop.body).endpoints[0].lb_endpoints
            )
        else:
            check = Cluster.FromString(snapshot.of(CLUSTER)[name].body).health_checks[0]
            healthy_hosts[name] = int(check.http_health_check.path in open_paths)
    return GateCounters(
        version, {name: count > 0 for name, count in healthy_hosts.items()}, {}, healthy_hosts
    )
