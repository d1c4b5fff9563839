# SPDX-License-Identifier: Apache-2.0
"""The data that passes from the agent to the injector, and from the injector to a pod's init container."""

from typing import Any, Literal

from msgspec import Struct

Manifest = dict[str, Any]

TEMPLATE_ANNOTATION = "gtm.internal/sidecar-template"
"""The agent publishes its `ClusterSidecarSettings` in this annotation of the MutatingWebhookConfiguration."""
INIT_CONTAINER = "gtm-init"
SIDECAR_CONTAINER = "gtm-sidecar"
CONFIG_DIRECTORY = "/etc/gtm-sidecar"
POD_INFO_DIRECTORY = "/var/run/gtm"
"""Holds the files `token`, `labels` and `BUNDLE_FILE`."""
BUNDLE_FILE = "bundle.pem"
BUNDLE_ANNOTATION = "gtm.internal/agent-trust-bundle"
"""The pod annotation with the roots that verify the agent. A running sidecar follows its changes."""
ADMIN_PORT = 15000
FIRST_PROBE_PORT = 15020

ProbeKind = Literal["http", "https", "grpc", "tcp", "metrics"]


class SidecarAgentConnection(Struct, frozen=True, kw_only=True):
    """How a sidecar reaches and verifies its agent. Nothing here is secret."""

    address: str
    """The `host:port` of the agent's xDS listener for sidecars."""
    cluster: str
    """The name of the pod's Cluster resource, not of an Envoy cluster."""
    trust_domain: str
    bundle_pem: str


class ClusterSidecarSettings(Struct, frozen=True, kw_only=True):
    """The settings that all injected pods of a cluster share."""

    agent: SidecarAgentConnection
    gtm_namespace: str
    init_image: str
    envoy_image: str
    resources: Manifest = {}
    """The CPU and memory requests and limits of each injected container."""
    service_networks: tuple[str, ...] = ()
    """The cluster's Service CIDRs. If set, connections to other addresses bypass the sidecar."""


class AppProbeTarget(Struct, frozen=True):
    """An endpoint of the application that the kubelet or Prometheus calls without an identity."""

    kind: ProbeKind
    port: int
    path: str = ""


class PodConfig(Struct, frozen=True, kw_only=True):
    """The input of a pod's init container."""

    agent: SidecarAgentConnection
    named_ports: dict[str, int]
    probes_by_listener_port: dict[int, AppProbeTarget]
    excluded_inbound_ports: tuple[int, ...]
    excluded_outbound_ports: tuple[int, ...]
    excluded_outbound_networks: tuple[str, ...]
    kept_probe_ports: tuple[int, ...] = ()
    """The ports of the probes that were not rewritten. They stay open under a deny-all policy."""
    service_networks: tuple[str, ...]
    """The cluster's Service CIDRs. If set, connections to other addresses bypass the sidecar."""
