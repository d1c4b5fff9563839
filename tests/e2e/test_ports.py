# SPDX-License-Identifier: Apache-2.0
"""Checks the table of ports in SECURITY.md against every listening socket and every kind of identity."""

import asyncio
import re
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

import yaml

from gtm.identity.ca.authority import Authority
from gtm.identity.ca.operations import KINDS, issue_identity
from gtm.identity.spiffe_id import gateway_server_name
from gtm.lab.lab import Lab
from gtm.lab.process import lab_process_pids
from gtm.lab.setup.manifests import WEB_HOST
from gtm.lab.setup.sidecars import PAYMENTS_HOST, WORKLOAD_DOMAIN
from gtm.lab.topology import CONTROL_DOMAIN
from gtm.xds.resource import ASSIGNMENT, CLUSTER, LISTENER
from tests.e2e.port_clients import (
    Credential,
    acme_update,
    dns_over_https,
    dns_query,
    etcd_read,
    http,
    http3,
    https,
    proxied_dns_query,
    xds,
)
from tests.e2e.world import MARKS
from tests.support import challenges
from tests.support.listening import listening_ports
from tests.support.ports import free_port
from tests.support.standalone import Standalone, zone

pytestmark = MARKS

SECURITY = Path(__file__).parents[2] / "SECURITY.md"
STATUS = "/api/v1/status"
WEB = "web.shop.global"
ACME_KEY, UNLISTED_KEY = "acme", "unlisted"


class Port(NamedTuple):
    """A row of the table. The request goes to the first address."""

    addresses: list[str]
    request: Callable
    protocol: str = "tcp"


class LabWithOptionalPorts(Lab):
    def write_files(self):
        super().write_files()
        self.bundles, self.callers, self.dot, self.doq, self.doh, self.proxied, self.acme = (
            f"127.0.0.1:{free_port()}" for _ in range(7)
        )
        identity = self.paths.identity("bundle")
        issue_identity(self.paths.ca_dir(CONTROL_DOMAIN), "bundle", "endpoint", identity)
        tls = {"listen": [self.dot], "quic": [self.doq], "https": [self.doh]}
        tls |= {"certificate": str(identity / "svid.pem"), "key": str(identity / "key.pem")}
        additions = {
            "manager-1": {"bundle_endpoints": [{"listen": self.bundles, "identity": {"dir": str(identity)}}]},
            "agent-eu": {"callers": {"listen": self.callers}},
            "dns-1": {"dns": {"listen": [self.topology.dns_nodes[0].dns_address], "workers": 1, "tls": tls}},
        }
        additions["dns-1"]["dns"]["proxied"] = {"listen": [self.proxied], "trusted": ["127.0.0.1/32"]}
        keys = challenges.write_keys(self.paths.documents.with_name("tsig.key"), ACME_KEY, UNLISTED_KEY)
        additions["dns-1"]["dns"] |= {"acme_listen": self.acme, "tsig_key_files": [str(keys)]}
        self.allow_challenges()
        gateways = yaml.safe_load(self.paths.config("agent-eu").read_text())["gateways"]
        additions["agent-eu"]["gateways"] = [gateways[0] | {"http3": True}, *gateways[1:]]
        self.add_tcp_service()
        for name, settings in additions.items():
            path = self.paths.config(name)
            path.write_text(yaml.safe_dump(yaml.safe_load(path.read_text()) | settings))

    def add_tcp_service(self):
        """Forward the checkout service's requests as a TCP stream."""
        self.tcp_port = free_port()
        resources = list(yaml.safe_load_all(self.paths.documents.read_text()))
        checkout = next(resource for resource in resources if resource["metadata"]["name"] == "checkout")
        checkout["spec"]["ports"][0] |= {"protocol": "TCP", "gatewayPort": self.tcp_port}
        self.paths.documents.write_text(yaml.safe_dump_all(resources))

    def allow_challenges(self):
        resources = list(yaml.safe_load_all(self.paths.documents.read_text()))
        (dns_zone,) = (resource for resource in resources if resource["kind"] == "DnsZone")
        dns_zone["spec"]["acme"] = {"keys": [{"name": ACME_KEY}]}
        self.paths.documents.write_text(yaml.safe_dump_all(resources))

    async def start_load(self):
        """The test sends its own requests."""

    def bundle(self, trust_domain):
        return Authority.open(self.paths.ca_dir(trust_domain)).bundle().pem()


def addresses(layouts, field):
    """Return `address:port` of each layout that has this field, which is a port or a whole address."""
    return [
        f"{layout.address}:{value}" if isinstance(value, int) else value
        for layout in layouts
        if (value := getattr(layout, field))
    ]


def control_plane_ports(lab, standalone):
    members, nodes, bundle = lab.topology.etcd_members, lab.topology.nodes, lab.bundle(CONTROL_DOMAIN)
    assignment = partial(
        xds, node_id="eu", type_url=ASSIGNMENT, bundle=bundle, server_name="manager.gtm.internal"
    )
    name_servers = [*addresses(nodes, "dns_address"), f"127.0.0.1:{standalone.port}"]
    return {
        "etcd, client port": Port(addresses(members, "client_port"), partial(etcd_read, bundle=bundle)),
        "etcd, peer port": Port(addresses(members, "peer_port"), partial(https, path="/members")),
        "Manager xDS": Port(addresses(nodes, "xds_address"), assignment),
        "HTTP API": Port(addresses(nodes, "api_address"), partial(https, path=STATUS)),
        "HTTP API on loopback": Port(addresses(nodes, "dashboard_address"), partial(http, path=STATUS)),
        "HTTP API of `gtm up`": Port([standalone.api], partial(http, path=STATUS)),
        "Manager and DNS node health": Port(
            addresses(nodes, "health_address"), partial(http, path="/healthz")
        ),
        "Bundle endpoint": Port([lab.bundles], partial(https, path=f"/{CONTROL_DOMAIN}")),
        "DNS over UDP": Port(name_servers, partial(dns_query, transport="udp"), "udp"),
        "DNS over TCP": Port(name_servers, partial(dns_query, transport="tcp")),
        "DNS over TLS": Port([lab.dot], partial(dns_query, transport="tls")),
        "DNS over QUIC": Port([lab.doq], partial(dns_query, transport="quic"), "udp"),
        "DNS over HTTPS": Port([lab.doh], dns_over_https),
        "DNS with PROXY over UDP": Port([lab.proxied], partial(proxied_dns_query, is_tcp=False), "udp"),
        "DNS with PROXY over TCP": Port([lab.proxied], partial(proxied_dns_query, is_tcp=True)),
        "ACME updates over UDP": Port([lab.acme], partial(acme_update, transport="udp"), "udp"),
        "ACME updates over TCP": Port([lab.acme], partial(acme_update, transport="tcp")),
    }


def cluster_ports(lab):
    clusters = lab.topology.clusters
    gateways = [gateway for cluster in clusters for gateway in cluster.gateways]
    sidecars = [sidecar for cluster in clusters for sidecar in cluster.sidecars]
    bundle = lab.bundle(clusters[0].trust_domain)
    agent = partial(xds, type_url=CLUSTER, bundle=bundle, server_name="agent.gtm.internal")
    ingress = partial(https, host=WEB, server_hostname=gateway_server_name("eu"))
    public = partial(https, host=WEB_HOST, server_hostname=WEB_HOST)
    return {
        "Agent xDS for gateways": Port(
            addresses(clusters, "agent_xds_address"), partial(agent, node_id=gateways[-2].name)
        ),
        "Agent xDS for sidecars": Port(
            addresses(clusters, "sidecar_xds_address"), partial(agent, node_id="test")
        ),
        "Agent xDS for gRPC clients": Port(
            [lab.callers], partial(xds, node_id="test", type_url=LISTENER, name=WEB)
        ),
        "Agent health": Port(addresses(clusters, "agent_api_address"), partial(http, path="/healthz")),
        "Public listener": Port(addresses(gateways, "public_port"), public),
        "Public listener, HTTP/3": Port(
            addresses(gateways[:1], "public_port"), partial(http3, host=WEB_HOST), "udp"
        ),
        "TCP service": Port([f"{gateway.address}:{lab.tcp_port}" for gateway in gateways], http),
        "Ingress listener": Port(addresses(gateways, "ingress_port"), ingress),
        "Egress listener": Port(addresses(gateways, "egress_port"), partial(http, host=WEB)),
        "Sidecar, outbound": Port(addresses(sidecars, "outbound_port"), partial(http, host=WEB)),
        "Sidecar, inbound": Port(addresses(sidecars, "inbound_port"), partial(https, host=PAYMENTS_HOST)),
        "Envoy admin": Port(addresses(gateways + sidecars, "admin_port"), partial(http, path="/ready")),
    }


def issue_credentials(lab, standalone, directory):
    eu = lab.topology.cluster("eu").trust_domain
    domains = {"gateway": eu, "cluster-agent": eu, "workload": WORKLOAD_DOMAIN}
    for kind in KINDS:
        ca = lab.paths.ca_dir(domains.get(kind, CONTROL_DOMAIN))
        issue_identity(ca, kind, "shop/orders" if kind == "workload" else "eu", directory / kind)
    return {kind: Credential(directory / kind) for kind in KINDS} | {
        "remote gateway": Credential(lab.paths.identity("agent-us") / "gateway"),
        "API token": Credential(token=lab.paths.token.read_text().strip()),
        "owner token": Credential(token=(standalone.state / "token").read_text().strip()),
        "sidecar token": Credential(token=(lab.paths.identity("sidecar-orders") / "token").read_text()),
        "TSIG key in the zone's acme.keys": Credential(tsig_key=challenges.key(ACME_KEY)),
        "other TSIG key": Credential(tsig_key=challenges.key(UNLISTED_KEY)),
        "none": Credential(),
    }


def documented_access(everyone):
    section = SECURITY.read_text().partition("\n## Ports\n")[2].partition("\n## ")[0]
    _, *rows = re.findall(r"^\| (.+?) \| .+? \| (.+?) \|$", section, re.MULTILINE)
    return {
        port: set(everyone if admitted.startswith("Anyone") else admitted.replace("`", "").split(", "))
        for port, admitted in rows
    }


def product_pids(lab, standalone):
    yield from (standalone.process.pid, *standalone.workers())
    applications = {*lab.names(role="backend"), *lab.names(role="workload")}
    for name in lab.processes.specs.keys() - applications:
        yield from lab_process_pids(lab.processes._lab_id, name)


async def admitted_credentials(port, credentials):
    """Return the names of the admitted credentials, and a description of each unexpected response."""
    requests = (port.request(port.addresses[0], credential) for credential in credentials.values())
    results = await asyncio.gather(*requests, return_exceptions=True)
    return {
        name if result is True else f"{name}: {result!r}"
        for name, result in zip(credentials, results, strict=True)
        if result
    }


async def test_each_port_admits_only_the_documented_identities(tmp_path):
    standalone = Standalone(tmp_path)
    standalone.file.write_text(zone())
    lab = LabWithOptionalPorts(tmp_path / "lab", print, add_sidecar_workloads=True, site_count=2)
    async with standalone.running(), lab:
        ports = control_plane_ports(lab, standalone) | cluster_ports(lab)
        credentials = issue_credentials(lab, standalone, tmp_path)
        listening = listening_ports(product_pids(lab, standalone))
        access = {name: await admitted_credentials(port, credentials) for name, port in ports.items()}
    assert listening == {(port.protocol, address) for port in ports.values() for address in port.addresses}
    assert access == documented_access(credentials)
