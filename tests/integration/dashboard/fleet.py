# SPDX-License-Identifier: Apache-2.0
"""Records of a fleet of four clusters in trouble: drained, silent, or with a gateway that refuses."""

import time
from itertools import combinations

import msgspec
from msgspec.structs import replace

from gtm.drill.records import Event, State, state_key
from gtm.model.document import ClientMap, GlobalService, RegionTable, Witness
from gtm.model.ids import ServiceKey
from gtm.model.ledger import ClusterLedger, HeartbeatLoss, Withdrawal
from gtm.model.override import Action, Override
from gtm.model.report import (
    ClusterProfile,
    Gateway,
    GatewayPorts,
    GatewayStatus,
    LoadReport,
    Nack,
    ServiceLoad,
)
from gtm.model.signals import Signal, SignalReport, signal_shard
from gtm.store import codec, keys
from gtm.store.protocol import Delete, Put
from tests.support.gateway_world import cluster_document
from tests.support.records import heartbeat, report

CLUSTERS = ("ap", "br", "eu", "us")
SERVICES = {"checkout": 4, "search": 6, "web": 8}
ROUND_TRIPS_MS = (10, 30, 70, 70, 110, 170)
"""For each pair of clusters. Without distances, the manager warns that names decide the failover order."""
CALLERS = "shop/web from cluster:eu"
CALLS = {"ap": 120.0, "br": 45.0, "eu": 310.0, "us": 240.0}


def steady() -> list[Put]:
    """Everybody is well."""
    documents = [cluster_document(name, f"{name}.test") for name in CLUSTERS]
    puts = [Put(keys.document(document.key), codec.encode(document)) for document in documents]
    witness = Witness.model_validate({"metadata": {"name": "m1"}, "spec": {"site": "m1", "region": "m1"}})
    puts.append(Put(keys.document(witness.key), codec.encode(witness)))
    localities = [
        {"name": name, "locality": {"region": f"{name}-region"}, "cidrs": [f"10.{number}.0.0/16"]}
        for number, name in enumerate(CLUSTERS)
    ]
    clients = ClientMap.model_validate(
        {"metadata": {"name": "clients"}, "spec": {"localities": localities, "default": "eu"}}
    )
    puts.append(Put(keys.document(clients.key), codec.encode(clients)))
    pairs = [
        {"source": f"{source}-region", "destination": f"{destination}-region", "roundTrip": f"{ms}ms"}
        for (source, destination), ms in zip(combinations(CLUSTERS, 2), ROUND_TRIPS_MS, strict=True)
    ]
    regions = RegionTable.model_validate({"metadata": {"name": "regions"}, "spec": {"pairs": pairs}})
    puts.append(Put(keys.document(regions.key), codec.encode(regions)))
    for number, cluster in enumerate(CLUSTERS):
        puts += _of_cluster(cluster, f"127.0.77.{number + 1}")
    return [*puts, *services()]


def services(rps_per_endpoint: float = 60) -> list[Put]:
    puts = []
    for service in SERVICES:
        document = GlobalService.model_validate(
            {
                "metadata": {"namespace": "shop", "name": service},
                "spec": {
                    "hosts": [f"{service}.example.org"],
                    "ports": [{"name": "http", "port": 80, "protocol": "HTTP"}],
                    "capacity": {"requestsPerSecondPerEndpoint": rps_per_endpoint},
                },
            }
        )
        puts.append(Put(keys.document(document.key), codec.encode(document)))
    return puts


def _of_cluster(name: str, address: str) -> list[Put]:
    ports = GatewayPorts(ingress=15443, public=8443)
    loads = [
        ServiceLoad(service=f"shop/{service}", source=source, requests_per_second=CALLS[name] * part)
        for service, part in zip(SERVICES, (0.2, 0.3, 0.5), strict=True)
        for source in (f"cluster:{name}", f"clients:{name}")
    ]
    gateway = Gateway(name="gw-0", addresses=(address,), ports=ports)
    status = GatewayStatus(connected=True, applied_digest="5f1c", wanted_digest="5f1c", since_s=1.7e9)
    return [
        Put(keys.heartbeat(name), codec.encode(replace(heartbeat(), wall_time_s=0.0))),
        Put(keys.profile(name), codec.encode(ClusterProfile(gateways=(gateway,)))),
        Put(keys.load(name, "0"), codec.encode(LoadReport(loads=tuple(loads)))),
        Put(keys.gateway_status(name, "gw-0"), codec.encode(status)),
        *(
            Put(keys.service_report(name, ServiceKey("shop", service)), codec.encode(report(count, count)))
            for service, count in SERVICES.items()
        ),
    ]


def signals(cluster: str, failing: str = "") -> list[Put]:
    """A cluster's measured traffic. The service `failing` is slow there, and fails 35 % of its requests.

    Every service responds 404 to 5 % of its requests, and has all its traffic in the subset v1.
    """
    shards: dict[str, dict[str, Signal]] = {}
    for service, part in zip(SERVICES, (0.2, 0.3, 0.5), strict=True):
        name, attempts = f"shop/{service}", round(2 * 60 * CALLS[cluster] * part)
        errors, fast = (round(0.35 * attempts), 9) if service == failing else (0, 5)
        signal = Signal(attempts=attempts, window_s=60, errors=errors, latency=(0,) * fast + (attempts,))
        signal = replace(signal, by_outcome=True, statuses={404: round(0.05 * attempts)})
        shards.setdefault(signal_shard(name), {})[name] = replace(signal, subsets={"v1": signal})
    return [
        Put(keys.signals(cluster, shard), codec.encode(SignalReport(services=services)))
        for shard, services in shards.items()
    ]


def refusal() -> Put:
    """A gateway of us doesn't take what a document asks for."""
    nack = Nack(
        type_url="type.googleapis.com/envoy.config.listener.v3.Listener",
        message="Proto constraint validation failed: RateLimit.domain must be at least 1 character",
        since_s=1.7e9,
        documents=("EnvoyFilter/shop/limits",),
    )
    status = GatewayStatus(
        connected=True, applied_digest="5f1c", wanted_digest="77ab", nacks=(nack,), since_s=1.7e9
    )
    return Put(keys.gateway_status("us", "gw-0"), codec.encode(status))


def silence() -> Put:
    """The agent of ap has gone silent."""
    return Put(
        keys.cluster_ledger("ap"), codec.encode(ClusterLedger(silent=HeartbeatLoss(at=time.time() - 120)))
    )


def loss(cluster: str) -> list[Put | Delete]:
    """A cluster went silent two minutes ago, and the witnesses cannot reach it."""
    ledger = ClusterLedger(silent=HeartbeatLoss(at=time.time() - 120), lost=Withdrawal(at=time.time() - 110))
    return [Delete(keys.heartbeat(cluster)), Put(keys.cluster_ledger(cluster), codec.encode(ledger))]


def drain() -> list[Put]:
    """Somebody drains br, at once."""
    override = Override(
        cluster="br",
        action=Action.DRAIN,
        owner="ann",
        reason="kernel update",
        created_at=time.time() - 600,
        step=1.0,
    )
    return [Put(keys.override("drain-br"), codec.encode(override)), Put(keys.OVERRIDES_REVISION, b"1")]


def drill() -> Put:
    """A drill that is over, or whose runner went away."""
    state = State(
        id="evacuation",
        title="Evacuate eu",
        owner="ann",
        reason="weekly practice",
        began_at=0.0,
        wall_time_s=1.7e9,
        clusters=("eu",),
        phase="over",
        outcome="passed",
        events=(Event(0.0, "steady state holds"), Event(12.5, "90 % of traffic moved")),
        progress={"requests": 1200, "failed": 0, "shares": {CALLERS: {"us": 61.3, "ap": 38.7}}},
        forecast={"shares": {CALLERS: {"us": 60, "ap": 40}}},
    )
    return Put(state_key(state.id), msgspec.json.encode(state))
