# SPDX-License-Identifier: Apache-2.0
"""Clusters with their own ingress, without IO: from Kubernetes objects to reports and the plan."""

from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from gtm.kubernetes.objects import ObjectChange
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.document import DnsZone, Document, GlobalService
from gtm.model.ids import Position, ServiceKey
from gtm.model.persistent_map import Map
from gtm.model.report import ClusterProfile, Gateway, GatewayPorts, Served, ServiceReport
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World
from gtm_agent.health.summary import evaluate_endpoints, summarize
from gtm_agent.kubernetes.core_types import EndpointSlice, KubeService
from gtm_agent.kubernetes.ingress_types import Ingress, KubeGateway, KubeRoute
from gtm_agent.sources.kubernetes._starting_pods import StartingPods
from gtm_agent.sources.kubernetes.services import KubernetesInventory
from tests.support.gateway_world import cluster_document

EXPORTED = {"gtm.internal/export": "true"}
EU_FIRST = {"strategy": "failover", "order": ["eu", "us"]}
_CONDITIONS = {
    "ready": {"ready": True},
    "unready": {"ready": False},
    "terminating": {"ready": False, "serving": True, "terminating": True},
}


def _changes(kind, name, labels=None, annotations=None, **fields):
    namespace, _, name = name.rpartition("/")
    metadata = {"namespace": namespace or "shop", "name": name, "labels": labels, "annotations": annotations}
    found = msgspec.convert(
        {"metadata": metadata | {"creationTimestamp": "2026-01-01T00:00:00Z"}, **fields}, kind
    )
    return [ObjectChange(found.metadata.key, found)]


class IngressCluster:
    """One cluster's objects. A name without a namespace is in `shop`."""

    def __init__(
        self, address: str = "192.0.2.1", state_file: Path | None = None, parent_history=None
    ) -> None:
        self.address = address
        self.now_s = 0.0
        self.starting_pods = StartingPods(state_file, monotonic_s=lambda: self.now_s)
        self.inventory = KubernetesInventory(
            publish_load_balancers=True, starting_pods=self.starting_pods, parent_history=parent_history
        )

    def service(self, name: str, labels=None, **spec) -> None:
        spec = {"ports": [{"name": "http", "port": 80}]} | spec
        status = {"loadBalancer": {"ingress": [{"ip": self.address}]}}
        self.inventory.update_services(_changes(KubeService, name, labels, spec=spec, status=status))

    def pods(self, service: str, *states: str) -> None:
        """Set the state of each pod: ready, unready or terminating. A missing Service is created."""
        if self.inventory.service(ServiceKey.parse(service if "/" in service else f"shop/{service}")) is None:
            self.service(service)
        endpoints = [
            {"addresses": [f"10.0.0.{index}"], "conditions": _CONDITIONS[state]}
            for index, state in enumerate(states)
        ]
        labels = {"kubernetes.io/service-name": service.rpartition("/")[2]}
        ports = [{"name": "http", "port": 8080}]
        self.inventory.update_slices(
            _changes(EndpointSlice, service, labels, ports=ports, endpoints=endpoints)
        )

    def ingress(
        self, name: str, backends_by_host: Mapping[str, Sequence[str]], annotations=None, address="", **spec
    ) -> None:
        """Export an Ingress. With `address=None`, it has no status.

        A backend such as `api /api` has a path, and `action:login` is an ALB action.
        """

        def path(backend: str) -> dict:
            backend, _, prefix = backend.partition(" ")
            port = {"name": "use-annotation"} if backend.startswith("action:") else {"number": 80}
            service = {"name": backend.removeprefix("action:"), "port": port}
            return {"path": prefix or "/", "backend": {"service": service}}

        rules = [
            {"host": host, "http": {"paths": list(map(path, backends))}}
            for host, backends in backends_by_host.items()
        ]
        status = {} if address is None else {"loadBalancer": {"ingress": [{"ip": address or self.address}]}}
        self.inventory.route_index.update_ingresses(
            _changes(Ingress, name, EXPORTED, annotations, spec={"rules": rules} | spec, status=status)
        )

    def delete_ingress(self, name: str) -> None:
        self.inventory.route_index.update_ingresses([ObjectChange(ServiceKey("shop", name), None)])

    def gateway(self, name: str, address: str, label: str | None = None, protocol: str = "HTTPS") -> None:
        labels = None if label is None else {"gtm.internal/export": label}
        spec = {
            "listeners": [{"name": "web", "port": 80 if protocol == "HTTP" else 443, "protocol": protocol}]
        }
        self.inventory.route_index.update_gateways(
            _changes(KubeGateway, name, labels, spec=spec, status={"addresses": [{"value": address}]})
        )

    def route(
        self, name: str, host: str, parents: Sequence[str], rule, labels=None, kind="HTTPRoute"
    ) -> None:
        spec = {"parentRefs": [{"name": parent} for parent in parents], "hostnames": [host], "rules": [rule]}
        self.inventory.route_index.update_routes(kind, _changes(KubeRoute, name, labels, spec=spec))

    def reports(self) -> dict[ServiceKey, ServiceReport]:
        reports = {}
        for key, service in self.inventory.all_services().items():
            served = Served(public=tuple(balancer.name for balancer in service.load_balancers or ()))
            report = summarize(service, evaluate_endpoints(service, lambda _: None), served)
            reports[key] = msgspec.json.decode(msgspec.json.encode(report), type=ServiceReport)
        return reports

    def report(self, name: str = "web") -> ServiceReport:
        return self.reports()[ServiceKey("shop", name)]


def zone(**spec) -> DnsZone:
    soa = {"mname": "ns.example.net", "rname": "hostmaster.example.com"}
    base = {"origin": "example.com", "soa": soa, "ns": ["ns.example.net"], "clusterHosts": True}
    return DnsZone.model_validate({"metadata": {"name": "example"}, "spec": base | spec})


def global_service(name: str, **spec) -> GlobalService:
    spec = {"ports": [{"name": "http", "port": 80}]} | spec
    return GlobalService.model_validate({"metadata": {"namespace": "shop", "name": name}, "spec": spec})


def fleet_world(
    reports_by_cluster: Mapping[str, Mapping[ServiceKey, ServiceReport]], *documents: Document
) -> World:
    services: dict[ServiceKey, dict[str, ServiceReport]] = {}
    profiles = {}
    for cluster, reports in reports_by_cluster.items():
        for key, report in reports.items():
            services.setdefault(key, {})[cluster] = report
        names = sorted({name for report in reports.values() for name in report.served.public})
        gateways = [
            Gateway(name=name, addresses=(address,), ports=GatewayPorts(public=int(port)), connect_only=True)
            for name in names
            for address, port in [name.split(":")]
        ]
        profiles[cluster] = ClusterProfile(gateways=tuple(gateways))
    clusters = [cluster_document(name, f"{name}.test") for name in reports_by_cluster]
    heartbeats = {name: WitnessHeartbeat(instance=name, sequence=1) for name in reports_by_cluster}
    return World(
        position=Position(1, 1),
        clock=1000.0,
        documents=Map({document.key: document for document in (*clusters, *documents)}),
        profiles=Map(profiles),
        services=Map({key: Map(reports) for key, reports in services.items()}),
        heartbeats=Map(heartbeats),
    )


def first_cycle(world: World) -> Cycle:
    return next_cycle(Cycle(), world)
