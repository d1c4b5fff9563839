# SPDX-License-Identifier: Apache-2.0
"""Generates the YAML manifests that the lab starts with."""

from typing import Any

import yaml

from gtm.lab.topology import DNS_ORIGIN, RAMP_EVERY_S, RAMP_STEP, ClusterLayout, Topology
from gtm.model.document_base import API_VERSION
from gtm.model.syntax.quantity import render_duration

WEB_HOST = f"web.{DNS_ORIGIN}"
CHECKOUT_HOST = f"checkout.{DNS_ORIGIN}"
WEB = "shop/web"
CHECKOUT = "shop/checkout"
ENDPOINT_CAPACITY = 40
"""Requests/s. Each cluster's limit is 128, which is above the heaviest load of the example drills."""
_ManifestFields = dict[str, Any]


def render_documents(topology: Topology, *, declare_service_capacity: bool = False) -> str:
    """Return all resources as one manifest.

    With `declare_service_capacity`, the services declare one, so gtm forecasts their load and plans by
    demand. Without it, the shares depend only on health, which makes them repeatable.
    """
    limits = (
        {"capacity": {"requestsPerSecondPerEndpoint": ENDPOINT_CAPACITY}} if declare_service_capacity else {}
    )
    documents = [
        *(_cluster(cluster) for cluster in topology.clusters),
        *(
            _resource(
                "Witness", node.name, {"site": node.site, "region": node.site, "ready": node.api_address}
            )
            for node in topology.nodes
        ),
        _zone(topology),
        _client_map(topology),
        _service("web", WEB_HOST, {"strategy": "nearest"}, limits),
        _service("checkout", CHECKOUT_HOST, _checkout_routing(topology), limits),
    ]
    return yaml.safe_dump_all(documents, sort_keys=False)


def render_services(cluster: ClusterLayout, *, use_replacement_backends: bool = False) -> str:
    """The cluster's services.yaml: both services on the same endpoints."""
    backends = cluster.replacement_backends if use_replacement_backends else cluster.backends
    endpoints = [
        {"address": address, "port": backend.port, "zone": backend.zone, "labels": {"version": version}}
        for backend in backends
        for version, address in backend.address_by_version.items()
    ]
    probe = {"http": "/healthz", "interval": "400ms", "timeout": "400ms", "rise": 2, "fall": 2}
    services = [
        {"namespace": "shop", "name": name, "port": 80, "probe": probe, "endpoints": endpoints}
        for name in ("web", "checkout")
    ]
    services += [
        {
            "namespace": "shop",
            "name": sidecar.workload,
            "port": 80,
            "endpoints": [{"address": sidecar.address, "port": sidecar.inbound_port, "zone": "a"}],
        }
        for sidecar in cluster.sidecars
        if sidecar.inbound_port
    ]
    return yaml.safe_dump({"services": services}, sort_keys=False)


def _checkout_routing(topology: Topology) -> _ManifestFields:
    if len(topology.clusters) == 2:
        return {"strategy": "failover", "order": ["eu", "us"]}
    return {
        "strategy": "weighted",
        "weights": {"eu": 60, "us": 40},
        "order": ["ap"],
        "grayFailure": {"action": "shift"},
    }


def _resource(kind: str, name: str, spec: _ManifestFields, namespace: str | None = None) -> _ManifestFields:
    metadata = {"namespace": namespace, "name": name} if namespace else {"name": name}
    return {"apiVersion": API_VERSION, "kind": kind, "metadata": metadata, "spec": spec}


def _cluster(cluster: ClusterLayout) -> _ManifestFields:
    coordinates = {"latitude": cluster.coordinates.latitude, "longitude": cluster.coordinates.longitude}
    spec = {
        "locality": {"region": cluster.name},
        "coordinates": coordinates,
        "trustDomain": cluster.trust_domain,
        "state": "active",
    }
    return _resource("Cluster", cluster.name, spec)


def _zone(topology: Topology) -> _ManifestFields:
    nameservers = [f"ns{number}.{DNS_ORIGIN}" for number in range(1, len(topology.dns_nodes) + 1)]
    glue = [
        {"name": f"ns{number}", "type": "A", "ttl": "1h", "values": [node.dns_address.rpartition(":")[0]]}
        for number, node in enumerate(topology.dns_nodes, start=1)
    ]
    spec = {
        "origin": DNS_ORIGIN,
        "soa": {"mname": nameservers[0], "rname": f"hostmaster.{DNS_ORIGIN}", "minimum": "5s"},
        "ns": nameservers,
        "records": [*glue, {"name": "@", "type": "TXT", "ttl": "5m", "values": ['"the lab of gtm"']}],
        "namespaces": ["shop"],
    }
    return _resource("DnsZone", "shop", spec)


def _client_map(topology: Topology) -> _ManifestFields:
    localities = [
        {
            "name": cluster.name,
            "locality": {"region": cluster.name},
            "coordinates": {
                "latitude": cluster.coordinates.latitude,
                "longitude": cluster.coordinates.longitude,
            },
            "cidrs": [f"127.0.{cluster.subnet_octet}.0/24", documentation_cidr],
        }
        for cluster, documentation_cidr in zip(
            topology.clusters, ("192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24"), strict=False
        )
    ]
    return _resource("ClientMap", "clients", {"localities": localities, "default": topology.clusters[0].name})


def _service(
    name: str, host: str, routing: _ManifestFields, capacity_fields: _ManifestFields
) -> _ManifestFields:
    ramp = {"step": f"{RAMP_STEP:.0%}", "every": render_duration(RAMP_EVERY_S)}
    spec = {
        "hosts": [host],
        "ports": [{"name": "http", "port": 80, "protocol": "HTTP"}],
        "routing": {**routing, "ramp": ramp},
        "dns": {"ttl": {"min": "1s", "max": "3s"}},
        **capacity_fields,
    }
    return _resource("GlobalService", name, spec, namespace="shop")
