# SPDX-License-Identifier: Apache-2.0
"""Builds the test's services, and adapts the golden cases so that they concern only other services. Pure."""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import yaml

from gtm.model.document_base import API_VERSION
from gtm.model.ids import ServiceKey

OTHER = "other"
"""The namespace of the services that are no bystanders."""
_FLEET_KINDS = {"Cluster", "ClientMap", "WorkloadIdentity"}
"""These configure the bystanders too, and the lab has its own."""
_NOT_MANIFESTS = {"Records", "LocalGateway"}
_DOCUMENTATION_ADDRESS = re.compile(r"\b(?:192\.0\.2|198\.51\.100|203\.0\.113)\.(\d+)\b")
_URL_AUTHORITY = re.compile(r"^(\w+://)?[^/]+")


@dataclass(frozen=True)
class BackendAddress:
    """A backend process. It listens on each host, with the same ports."""

    hosts: tuple[str, str]
    http: int
    grpc: int
    tcp: int


@dataclass(frozen=True)
class Service:
    namespace: str
    name: str
    clusters: tuple[str, ...]
    """The clusters with endpoints."""

    @property
    def key(self) -> ServiceKey:
        return ServiceKey(self.namespace, self.name)

    @property
    def host(self) -> str:
        return f"{self.name}.{self.namespace}.global"

    @property
    def public_host(self) -> str:
        return f"{self.name}.{self.namespace}.example.com"


LOCAL = Service("shop", "local", ("eu",))
REMOTE = Service("shop", "remote", ("us",))
PROTECTED = (Service("shop", "strict-local", ("eu",)), Service("shop", "strict-remote", ("us",)))
"""The bystanders whose TCP port needs the caller's identity."""
NEIGHBOUR = Service("shop", "neighbour", ("eu", "us"))
"""The service for which identity is turned on and off."""
NOISY = Service(OTHER, "noisy", ("eu", "us"))
"""The service of the clients that misbehave."""
SECURED = Service(OTHER, "secured", ("eu", "us"))
"""The service that gets a RequestAuthentication."""
DATABASE = Service(OTHER, "database", ("eu", "us"))
"""The single-active service. It has the same endpoints as the bystanders."""
GOLDEN = Service(OTHER, "web", ("eu", "us", "ap"))
"""The service that the golden cases configure."""
GRPC_PORT, TCP_PORT = 9090, 7000


def resource(api_version: str, kind: str, service: Service, spec: dict) -> dict:
    metadata = {"namespace": service.namespace, "name": service.name}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}


def resource_key(manifest: dict) -> tuple[str, str, str]:
    return manifest["kind"], manifest["metadata"].get("namespace", ""), manifest["metadata"]["name"]


def global_service(service: Service, gateway_port: int = 0) -> dict:
    """With `gateway_port`, the service also has a TCP port and a public host."""
    ports = [{"name": "http", "port": 80}, {"name": "rpc", "port": GRPC_PORT, "protocol": "GRPC"}]
    spec = {"ports": ports, "routing": {"ramp": {"step": "100%", "every": "1s"}}}
    if gateway_port:
        ports.append({"name": "echo", "port": TCP_PORT, "protocol": "TCP", "gatewayPort": gateway_port})
        spec["hosts"] = [service.public_host]
    return resource(API_VERSION, "GlobalService", service, spec)


def bystander_service(service: Service, gateway_port: int) -> dict:
    """Return a service whose ports are all public."""
    manifest = global_service(service, gateway_port)
    manifest["metadata"]["annotations"] = {"gtm.internal/public-ports": f"{GRPC_PORT},{TCP_PORT}"}
    return manifest


def tcp_service(service: Service, gateway_port: int) -> dict:
    """Return a service whose TCP port only the fleet's own callers can reach."""
    manifest = global_service(service, gateway_port)
    del manifest["spec"]["hosts"]
    del manifest["spec"]["ports"][:-1]
    return manifest


def strict_mtls(service: Service) -> dict:
    spec = {"selector": {"matchLabels": {"app": service.name}}, "mtls": {"mode": "STRICT"}}
    return resource("security.istio.io/v1", "PeerAuthentication", service, spec)


def allow_accounts(service: Service, accounts: Sequence[str]) -> dict:
    """Return a policy that admits these service accounts of the namespace `shop`."""
    source = {"principals": [f"cluster.local/ns/shop/sa/{account}" for account in accounts]}
    spec = {"selector": {"matchLabels": {"app": service.name}}, "rules": [{"from": [{"source": source}]}]}
    return resource("security.istio.io/v1", "AuthorizationPolicy", service, spec)


def static_service(service: Service, backend: BackendAddress, hosts: Sequence[str]) -> dict:
    """Return the service's entry in an agent's services file."""
    further = {"rpc": backend.grpc, "echo": backend.tcp}
    return {
        "namespace": service.namespace,
        "name": service.name,
        "port": 80,
        "further": [
            {"name": "rpc", "port": GRPC_PORT, "protocol": "GRPC"},
            {"name": "echo", "port": TCP_PORT, "protocol": "TCP"},
        ],
        "endpoints": [
            {"address": host, "port": backend.http, "further": further, "labels": {"version": f"v{number}"}}
            for number, host in enumerate(hosts, start=1)
        ],
    }


def adapt_cases(inputs: Mapping[str, str], sink_host: str, sink_port: int) -> dict[str, list[dict]]:
    """Return the manifests of each golden case that has any, on top of those of the case `base`.

    Everything moves to the namespace `other`. Servers that a case names are replaced by the sink.
    Single-active services are left out, because they need an active cluster and have their own disturbances.
    """
    adapted = {
        name: _adapt(text, sink_host, sink_port)
        for name, text in inputs.items()
        if "singleActive" not in text
    }
    base = adapted["base"]
    return {name: list((base | manifests).values()) for name, manifests in adapted.items() if manifests}


def _adapt(text: str, sink_host: str, sink_port: int) -> dict[tuple[str, str, str], dict]:
    text = re.sub(r"\b(shop|istio-system)\b", OTHER, text)
    text = _DOCUMENTATION_ADDRESS.sub(r"127.0.13.\1", text)
    manifests = {}
    for manifest in yaml.safe_load_all(text):
        if manifest["kind"] not in _FLEET_KINDS | _NOT_MANIFESTS:
            manifest = json.loads(
                json.dumps(manifest), object_hook=lambda m: _redirect(m, sink_host, sink_port)
            )
            manifests[resource_key(manifest)] = manifest
    return manifests


def _redirect(mapping: dict, host: str, port: int) -> dict:
    """Point the fields of one mapping at the sink if gtm or Envoy would connect to them or resolve them."""
    for name in ("url", "jwksUri"):
        if name in mapping and not mapping[name].startswith("file:"):
            mapping[name] = _URL_AUTHORITY.sub(rf"\g<1>{host}:{port}", mapping[name])
    if "service" in mapping and "port" in mapping:
        mapping |= {"service": host, "port": port}
    if str(mapping.get("resolution")).startswith("DNS"):
        mapping["endpoints"] = [{"address": host}]
    if "healthCheck" in mapping:
        mapping["healthCheck"]["port"] = port
    return mapping
