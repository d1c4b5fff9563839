# SPDX-License-Identifier: Apache-2.0
"""The names, ports and types that injection, the packet rules and an injected sidecar's xDS share."""

from collections.abc import Mapping
from dataclasses import dataclass

from gtm.model.ids import ServiceKey

SIDECAR_UID = 1337
"""The sidecar's user. Its connections are never captured."""
OUTBOUND_CAPTURE_PORT = 15002
INBOUND_CAPTURE_PORT = 15006

PROXIED_PORTS_NETWORK = "127.251.0.0/16"
"""A sidecar asks for an inbound port's connections by dialling the address with that index."""
PROTECTED_PORTS_NETWORK = "127.252.0.0/16"
"""The same for a port with policies, whose direct connections must end."""
OPEN_PORTS_NETWORK = "127.250.0.0/16"
"""The same for a port that keeps bypassing the sidecar under a deny-all policy."""
DENY_ALL_ADDRESS = "127.253.0.2"
"""While a sidecar dials this address, only the open ports accept connections that bypass it."""
SIDECAR_ALIVE_ADDRESS = "127.253.0.1"
"""Other inbound ports bypass the sidecar only while it keeps dialling this address."""
ANNOUNCE_INTERVAL_S = 2

INJECTED_LABEL = "gtm.internal/injected"
"""The pod label whose value `true` marks a pod with an injected sidecar."""
EXCLUDE_INBOUND_PORTS = "gtm.internal/exclude-inbound-ports"
"""The pod annotation that lists the ports that bypass the sidecar, separated by commas."""
INTERCEPT = "gtm.internal/intercept"
"""The Service annotation whose value `false` keeps calls to its cluster IPs local."""
REWRITE_HOST = "gtm.internal/rewrite-host"
"""The Service annotation that overrides the agent's `sidecars.rewrite_host` with `true` or `false`."""

ServiceAndContainerPort = tuple[int, int | str]
"""A Service port, and the number or name of its container port."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CaptureRules:
    """The TCP connections that a pod redirects to its sidecar. A network is a CIDR or an IP address."""

    excluded_inbound_ports: tuple[int, ...] = ()
    excluded_outbound_ports: tuple[int, ...] = ()
    excluded_outbound_networks: tuple[str, ...] = ()
    included_outbound_networks: tuple[str, ...] = ()
    """The only destinations to capture, such as the Service CIDRs. Empty means all destinations."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExportedKubernetesService:
    """The fields of an exported Kubernetes Service that interception needs."""

    key: ServiceKey
    intercepted_cluster_ips: tuple[str, ...]
    """The addresses to intercept. A headless Service has none, nor has a Service that opts out."""
    selector: frozenset[tuple[str, str]]
    target_ports: tuple[ServiceAndContainerPort, ...]
    """Each Service port with the number or name of its container port. The export's first port is first."""
    http_ports: frozenset[int] = frozenset()
    """The Service ports whose name or `appProtocol` declares HTTP or gRPC."""
    opted_out_ips: tuple[str, ...] = ()
    """The cluster IPs of a Service that opts out."""
    rewrites_host: bool | None = None
    """Whether the server sees the service's global name as the Host. None means the agent's default."""
    kube_proxy_settings: tuple[str, ...] = ()
    """The Service's settings that only a direct call honours, as `field: value`."""
    blocked_ports: frozenset[int] = frozenset()
    """The Service ports that a NetworkPolicy closes to the gateways."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderCheckPort:
    """A container port that a service's leader check calls, and that is none of the service's own ports."""

    service: ServiceKey
    port: int
    endpoint_labels: frozenset[frozenset[tuple[str, str]]] = frozenset()
    """The current labels of the service's pods. A Service may select a label that a pod got later."""


def is_port_intercepted(endpoint_labels: Mapping[str, str], port: int) -> bool:
    """Return whether an injected sidecar receives the connections to an endpoint's port.

    The labels include the pod's EXCLUDE_INBOUND_PORTS annotation.
    """
    if endpoint_labels.get(INJECTED_LABEL) != "true":
        return False
    excluded_ports = endpoint_labels.get(EXCLUDE_INBOUND_PORTS, "").split(",")
    return str(port) not in {excluded.strip().lstrip("0") for excluded in excluded_ports}
