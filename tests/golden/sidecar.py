# SPDX-License-Identifier: Apache-2.0
"""Builds one sidecar's whole configuration from an assignment and the `pod` section of a case.

`node` holds the sidecar's node metadata, and `services` the exported Kubernetes Services of its namespace.
"""

from dataclasses import replace

from gtm.model.ids import ServiceKey
from gtm.model.interception import ExportedKubernetesService
from gtm.xds.resources.listener.tcp_sessions import SESSION_CAPABILITIES, keep_tcp_sessions
from gtm.xds.resources.tls.secrets import key_pair
from gtm.xds.sidecar.interception import build_interception, intercepted_services
from gtm.xds.sidecar.node import SidecarNodeMetadata
from gtm.xds.sidecar.pod_policies import read_pod_policies
from gtm.xds.sidecar.sidecar_snapshot import SidecarClusterSettings, build_sidecar_snapshot, inbound_resources
from gtm.xds.sidecar.tls import WORKLOAD_CERTIFICATE
from gtm.xds.sidecar.unlisted_ports import UnlistedPorts

_NAMESPACE = "shop"
_CLUSTER = SidecarClusterSettings(
    name="eu", trust_domain="eu.test", bundle_pem="(bundle)", egress_addresses=(("10.0.0.1", 15001),)
)


def pod_snapshot(assignment, pod):
    node = SidecarNodeMetadata(**pod["node"])
    snapshot = build_sidecar_snapshot(
        _CLUSTER,
        node,
        key_pair(WORKLOAD_CERTIFICATE, b"(chain)", b"(key)"),
        inbound_resources(assignment, _NAMESPACE, node.service),
        _interception(assignment, pod, node) if node.intercept else (),
    )
    return keep_tcp_sessions(snapshot, SESSION_CAPABILITIES)


def _interception(assignment, pod, node):
    services = [
        ExportedKubernetesService(
            key=ServiceKey(_NAMESPACE, name),
            intercepted_cluster_ips=tuple(service["clusterIPs"]),
            selector=frozenset({("app", name)}),
            target_ports=tuple(service["ports"].items()),
        )
        for name, service in pod["services"].items()
    ]
    intercepted = replace(
        intercepted_services(assignment, services), egress_addresses=_CLUSTER.egress_addresses
    )
    callers = UnlistedPorts(read_pod_policies(assignment), services).callers(_NAMESPACE, node)
    return build_interception(intercepted, _NAMESPACE, node, pod["account"], unlisted_callers=callers)
