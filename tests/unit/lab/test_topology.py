# SPDX-License-Identifier: Apache-2.0
"""The lab's layout, and the documents and services that describe it."""

from collections import Counter
from itertools import count

import pytest
import yaml

from gtm.dns.zone import zone_from_document
from gtm.lab.setup.manifests import render_documents, render_services
from gtm.lab.topology import Topology, make_topology
from gtm.model.document import Cluster, DnsZone, GlobalService, Witness
from gtm.policy.analysis.rules import analyze
from gtm.policy.finding import Severity
from gtm.policy.load import load_documents
from gtm_agent.settings import StaticServices


@pytest.fixture
def topology() -> Topology:
    """A layout with made-up ports."""
    ports = count(10001)
    return make_topology(lambda _address: next(ports))


def test_no_two_processes_listen_on_one_address(topology: Topology) -> None:
    taken: list[str] = []
    for cluster in topology.clusters:
        for gateway in cluster.gateways:
            ports = (gateway.egress_port, gateway.ingress_port, gateway.public_port, gateway.admin_port)
            taken += [f"{gateway.address}:{port}" for port in ports]
        for backend in (*cluster.backends, *cluster.replacement_backends):
            taken += [f"{address}:{backend.port}" for address in backend.addresses]
        taken += [cluster.agent_xds_address, cluster.agent_api_address]
    for member in topology.etcd_members:
        taken += [f"{member.address}:{member.client_port}", f"{member.address}:{member.peer_port}"]
    for node in (*topology.managers, *topology.dns_nodes):
        taken += [
            address
            for address in (node.api_address, node.health_address, node.xds_address, node.dns_address)
            if address
        ]
    assert [address for address, times in Counter(taken).items() if times > 1] == []
    assert all(address.startswith("127.0.") for address in taken)


def test_any_one_site_may_be_lost(topology: Topology) -> None:
    sites = {cluster.name for cluster in topology.clusters}
    assert Counter(member.site for member in topology.etcd_members) == dict.fromkeys(sites, 1)
    for role in (topology.managers, topology.dns_nodes):
        assert len({node.site for node in role}) == len(role) >= 2


def test_roles_are_told_apart_by_what_they_listen_on(topology: Topology) -> None:
    assert all(node.xds_address and not node.dns_address for node in topology.managers)
    assert all(node.dns_address and not node.xds_address for node in topology.dns_nodes)


def test_clusters_are_found_by_name(topology: Topology) -> None:
    assert topology.cluster("us").trust_domain == "us.lab.gtm.internal"
    with pytest.raises(KeyError):
        topology.cluster("mars")


@pytest.mark.parametrize("capacity", [False, True])
def test_the_documents_are_free_of_errors(topology: Topology, capacity: bool) -> None:
    documents, findings = load_documents(render_documents(topology, declare_service_capacity=capacity))
    assert findings == []
    worst = [finding for finding in analyze(documents) if finding.severity is not Severity.INFO]
    assert worst == []
    kinds = Counter(type(document) for document in documents)
    assert kinds[Cluster] == 3
    assert kinds[Witness] == len(topology.managers) + len(topology.dns_nodes)
    assert kinds[GlobalService] == 2
    assert {bool(one.spec.capacity) for one in documents if isinstance(one, GlobalService)} == {capacity}


def test_every_host_lies_in_the_zone(topology: Topology) -> None:
    documents, _ = load_documents(render_documents(topology))
    (zone,) = [document for document in documents if isinstance(document, DnsZone)]
    assert zone_from_document(zone)
    hosts = [host for one in documents if isinstance(one, GlobalService) for host in one.spec.hosts]
    assert all(host.endswith(f".{zone.spec.origin}") for host in hosts)


@pytest.mark.parametrize("replaced", [False, True])
def test_services_are_what_the_agent_reads(topology: Topology, replaced: bool) -> None:
    for cluster in topology.clusters:
        content = yaml.safe_load(render_services(cluster, use_replacement_backends=replaced))
        services = StaticServices.model_validate(content).services
        assert [service.name for service in services] == ["web", "checkout"]
        chosen = cluster.replacement_backends if replaced else cluster.backends
        expected = {(address, backend.port) for backend in chosen for address in backend.addresses}
        assert {(str(one.address), one.port) for one in services[0].endpoints} == expected
