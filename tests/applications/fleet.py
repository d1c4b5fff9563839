# SPDX-License-Identifier: Apache-2.0
"""A small lab with the test's services, and a partner's gateway."""

from contextlib import asynccontextmanager
from dataclasses import replace

import yaml

from gtm.identity.ca.authority import Authority, write_identity
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.trust_bundle import render_bundle
from gtm.lab.lab import Lab
from gtm.model.document import Federation
from gtm.model.document_base import API_VERSION
from gtm.model.interception import INJECTED_LABEL
from tests.applications import paths
from tests.applications.paths import HTTP_SERVICES, NAMESPACES, PATHS, PORTS, TCP_SERVICES
from tests.integration.gateways.mesh import running_mesh
from tests.support.pki import cluster_trust_domain, make_pki

_PARTNER = "lab"
_PARTNER_NAMESPACES = ("local", "remote")
_TOLERANT_WITNESS = {
    "probe": {"interval": "3s", "timeout": "2500ms", "fall": 20, "rise": 1},
    "lease": "60s",
    "heartbeat": "3s",
}


def _resource(kind, name, spec, namespace="", api_version=API_VERSION):
    metadata = {"name": name, "namespace": namespace} if namespace else {"name": name}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}


def _port(service):
    protocol = "TCP" if service in TCP_SERVICES else "GRPC" if service == "grpc" else "HTTP"
    return {"port": PORTS[service], "protocol": protocol}


def _global_service(namespace, service):
    port = {"name": "main", **_port(service)}
    spec = {"ports": [port]}
    if service in TCP_SERVICES:
        port["gatewayPort"] = paths.gateway_port(namespace, service)
    elif namespace == PATHS["public"].namespace:
        spec["hosts"] = [PATHS["public"].host(service)]
    return _resource("GlobalService", service, spec, namespace)


def _policy(namespace):
    rules = [{"to": [{"operation": {"methods": ["DELETE"]}}]}]
    spec = {"selector": {"matchLabels": {"app": "guarded"}}, "action": "DENY", "rules": rules}
    return _resource("AuthorizationPolicy", "guarded", spec, namespace, "security.istio.io/v1")


def _static_service(namespace, service):
    endpoint = {"address": paths.NODE, "port": PORTS[service]}
    if namespace == "injected":
        endpoint |= {"address": paths.SERVER_POD, "labels": {INJECTED_LABEL: "true"}}
    return {"namespace": namespace, "name": service, **_port(service), "endpoints": [endpoint]}


def _with_one_gateway(cluster):
    gateway = replace(
        cluster.gateways[0],
        address=paths.GATEWAYS[cluster.name],
        egress_port=paths.EGRESS_PORT,
        public_port=paths.PUBLIC_PORT,
        ingress_port=paths.INGRESS_PORT,
    )
    return replace(cluster, gateways=(gateway,), backends=())


class Fleet(Lab):
    """One etcd member, one manager, and the clusters eu and us with an agent and a gateway each."""

    ready_timeout_s = 300.0

    def __init__(self, directory):
        super().__init__(directory / "lab", print, site_count=2)
        self.topology = replace(
            self.topology,
            clusters=tuple(map(_with_one_gateway, self.topology.clusters)),
            etcd_members=self.topology.etcd_members[:1],
            managers=self.topology.managers[:1],
            dns_nodes=self.topology.dns_nodes[:1],
        )
        self.workload_ca = Authority.create(directory / "workload-ca", "workloads.test")
        self._partner_pki = make_pki(directory / "partner-fleet", [_PARTNER])

    @property
    def ca(self):
        """The CA of eu."""
        return Authority.open(self.paths.ca_dir(self.topology.cluster("eu").trust_domain))

    def write_files(self):
        super().write_files()
        for name in ("agent-eu", "agent-us", *(node.name for node in self.topology.nodes)):
            settings = yaml.safe_load(self.paths.config(name).read_text())
            settings["witness"] = _TOLERANT_WITNESS  # A stalled machine must cause no failover.
            settings["etcd"]["request_timeout"] = "20s"
            self.paths.config(name).write_text(yaml.safe_dump(settings))
        public_hosts = [PATHS["public"].host(service) for service in HTTP_SERVICES]
        public_id = SpiffeId(self.ca.trust_domain, "/gtm/gateway/public")
        certificate = self.ca.issue(public_id, dns_names=public_hosts, ttl_s=30 * 86400)
        for cluster in paths.GATEWAYS:
            write_identity(self.paths.identity(f"agent-{cluster}") / "public", certificate)
            namespaces = [namespace for namespace, home in NAMESPACES.items() if home == cluster]
            services = [_static_service(namespace, service) for namespace in namespaces for service in PORTS]
            self.paths.services(cluster).write_text(yaml.safe_dump({"services": services}))
        self.paths.documents.write_text(yaml.safe_dump_all(list(self._resources())))

    def _resources(self):
        for resource in yaml.safe_load_all(self.paths.documents.read_text()):
            if resource["kind"] == "DnsZone":
                resource["spec"]["namespaces"] = list(NAMESPACES)
            if resource["kind"] != "GlobalService":
                yield resource
        for namespace in NAMESPACES:
            yield _policy(namespace)
            yield from (_global_service(namespace, service) for service in PORTS)
        mesh = {"trustDomain": "workloads.test", "trustBundle": self.workload_ca.bundle().pem().decode()}
        yield _resource("WorkloadIdentity", "default", {"meshes": [mesh]})
        caller = f"spiffe://{cluster_trust_domain(_PARTNER)}/gtm/gateway/{_PARTNER}"
        inbound = [{"callers": [caller], "namespaces": list(_PARTNER_NAMESPACES)}]
        yield _federation("partner", self._partner_pki.clusters[_PARTNER], inbound=inbound)

    async def start_load(self):
        """The test sends its own requests."""

    @asynccontextmanager
    async def running_partner(self):
        """The partner knows only eu's gateway."""
        outbound = {
            "gateways": [f"{paths.GATEWAYS['eu']}:{paths.INGRESS_PORT}"],
            "spiffeId": f"spiffe://{self.ca.trust_domain}/gtm/gateway/eu",
            "services": [
                {"namespace": namespace, "name": service}
                for namespace in _PARTNER_NAMESPACES
                for service in HTTP_SERVICES
            ],
        }
        federation = Federation.model_validate(_federation("acme", self.ca, outbound=outbound))
        pki = self._partner_pki
        async with running_mesh(pki.root, pki, [_PARTNER], (), {}, wait_for_acks=False) as mesh:
            mesh.sites[_PARTNER].ports["egress"] = paths.EGRESS_PORT
            mesh.publish(policies=(federation,), partners={self.ca.trust_domain: self.ca.bundle()})
            yield


def _federation(name, ca, **directions):
    spec = {"trustDomain": ca.trust_domain, "bundle": render_bundle(ca.bundle()), **directions}
    return _resource("Federation", name, spec)
