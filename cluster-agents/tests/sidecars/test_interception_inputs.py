# SPDX-License-Identifier: Apache-2.0
"""The Kubernetes data and the packet rules' input for injected sidecars."""

import msgspec
import pytest
from prometheus_client import CollectorRegistry

from gtm.kubernetes.objects import KubernetesObject, ObjectChange
from gtm.model.errors import ConfigError
from gtm.model.ids import ServiceKey
from gtm.model.interception import (
    EXCLUDE_INBOUND_PORTS,
    INJECTED_LABEL,
    INTERCEPT,
    CaptureRules,
    is_port_intercepted,
)
from gtm_agent.health.summary import evaluate_endpoints
from gtm_agent.kubernetes.core_types import EndpointSlice, KubeService
from gtm_agent.probes.prometheus import AgentPrometheusClient
from gtm_agent.probes.scheduler import ProbeScheduler, can_probe
from gtm_agent.services import DiscoveredEndpoint, DiscoveredService, ProbeKind, ProbeSpec
from gtm_agent.sidecars.packet_rules import render_nftables_rules
from gtm_agent.sources.kubernetes.services import SERVICE_NAME, KubernetesInventory

WEB = ServiceKey("shop", "web")


def changes(kind, labels, annotations, **fields):
    metadata = {"namespace": "shop", "name": "web", "labels": labels, "annotations": annotations}
    return [ObjectChange(WEB, msgspec.convert({"metadata": metadata, **fields}, kind))]


def inventory_with_service(cluster_ips, annotations):
    ports = [
        {"name": "http", "port": 80, "targetPort": "web"},
        {"name": "dns", "port": 53, "protocol": "UDP"},
    ]
    spec = {
        "clusterIP": cluster_ips[0],
        "clusterIPs": cluster_ips,
        "selector": {"app": "web"},
        "ports": ports,
    }
    inventory = KubernetesInventory()
    inventory.update_services(changes(KubeService, {"gtm.internal/export": "true"}, annotations, spec=spec))
    inventory.services()
    return inventory


@pytest.mark.parametrize(
    ("cluster_ips", "annotations", "expected"),
    [
        (["10.96.0.1", "fd00::1"], {}, ("10.96.0.1", "fd00::1")),
        (["10.96.0.1"], {INTERCEPT: "false"}, ()),
        (["None"], {}, ()),
    ],
)
def test_headless_and_opted_out_services_keep_only_their_inbound_ports(cluster_ips, annotations, expected):
    (service,) = inventory_with_service(cluster_ips, annotations).cluster_services()
    assert service.intercepted_cluster_ips == expected
    assert (service.key, service.selector, service.target_ports) == (WEB, {("app", "web")}, ((80, "web"),))


@pytest.mark.parametrize(("value", "expected"), [("true", True), ("False", False), ("yes", None)])
def test_the_rewrite_host_annotation_must_be_a_boolean(value, expected):
    inventory = inventory_with_service(["10.96.0.1"], {"gtm.internal/rewrite-host": value})
    assert inventory.cluster_services()[0].rewrites_host is expected
    assert ("must be true or false" in str(inventory.errors)) == (expected is None)


def test_a_service_looks_the_same_to_sidecars_without_its_export():
    inventory = inventory_with_service(["10.96.0.1"], {})
    (exported,) = inventory.cluster_services()
    inventory.update_services(
        changes(KubeService, {}, {}, spec=msgspec.to_builtins(inventory.service(WEB).spec))
    )
    inventory.services()
    assert (inventory.cluster_services(), inventory.sidecar_service(WEB)) == ([], exported)
    assert inventory.sidecar_service(ServiceKey("shop", "other")) is None


def test_gateways_expect_no_sidecar_on_an_excluded_port():
    inventory = inventory_with_service(["10.96.0.1"], {})
    endpoints = [{"addresses": ["10.0.0.1"], "targetRef": {"kind": "Pod", "name": "web"}}]
    ports = [{"name": "http", "port": 8080}]
    inventory.update_slices(
        changes(EndpointSlice, {SERVICE_NAME: "web"}, {}, endpoints=endpoints, ports=ports)
    )
    inventory.update_pods(
        changes(KubernetesObject, {INJECTED_LABEL: "true"}, {EXCLUDE_INBOUND_PORTS: "25, 9090"})
    )

    (endpoint,) = inventory.services()[WEB].endpoints

    assert is_port_intercepted(endpoint.labels, 8080)
    assert not is_port_intercepted(endpoint.labels, 9090)
    assert inventory.injected_pods() == {"shop": {frozenset(endpoint.labels.items())}}


@pytest.mark.parametrize("kind", [ProbeKind.HTTP, ProbeKind.GRPC, ProbeKind.TCP])
async def test_readiness_replaces_the_check_of_an_intercepted_port(kind):
    endpoints = tuple(
        DiscoveredEndpoint(address=address, port=8080, labels={INJECTED_LABEL: "true"}, ready=ready)
        for address, ready in (("127.0.0.2", True), ("127.0.0.3", False))
    )
    service = DiscoveredService(key=WEB, ports=(), endpoints=endpoints, probe=ProbeSpec(kind=kind))

    async with ProbeScheduler(lambda _: None, CollectorRegistry(), AgentPrometheusClient(None)) as scheduler:
        scheduler.update({WEB: service})
        evaluated = evaluate_endpoints(service, scheduler.status)

    assert [endpoint.condition for endpoint in evaluated] == ["healthy", "unhealthy"]


@pytest.mark.parametrize(
    ("probe", "labels"),
    [
        (ProbeSpec(kind=ProbeKind.HTTP), {}),
        (ProbeSpec(kind=ProbeKind.HTTP, port=9090), {INJECTED_LABEL: "true", EXCLUDE_INBOUND_PORTS: "9090"}),
        (ProbeSpec(kind=ProbeKind.ICMP), {INJECTED_LABEL: "true"}),
    ],
)
def test_a_check_that_reaches_no_sidecar_still_runs(probe, labels):
    assert can_probe(probe, DiscoveredEndpoint(address="127.0.0.2", port=8080, labels=labels))


@pytest.mark.parametrize("network", ["example.com", "10.0.0.0/33", "fe80::1%eth0", ""])
def test_an_invalid_network_never_reaches_nft(network):
    with pytest.raises(ConfigError, match="must be an IP address or a network"):
        render_nftables_rules(CaptureRules(excluded_outbound_networks=(network,)))
