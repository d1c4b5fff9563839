# SPDX-License-Identifier: Apache-2.0
"""The fields of core/v1 and discovery.k8s.io/v1 objects that the agent reads.

Other fields are dropped during decoding, which keeps memory use low with 50,000 endpoints.
"""

from collections.abc import Mapping

import msgspec

from gtm.kubernetes.objects import KubernetesObject


class PortSpec(msgspec.Struct, frozen=True, rename="camel", gc=False):
    port: int
    name: str = ""
    protocol: str = "TCP"
    app_protocol: str | None = None
    target_port: int | str = 0


class ClientIpAffinityConfig(msgspec.Struct, frozen=True, rename="camel", gc=False):
    """`sessionAffinityConfig.clientIP`."""

    timeout_seconds: int = 10800


class AffinityConfig(msgspec.Struct, frozen=True, gc=False):
    """`sessionAffinityConfig`."""

    client_ip: ClientIpAffinityConfig | None = msgspec.field(default=None, name="clientIP")


class ServiceSpec(msgspec.Struct, frozen=True, rename="camel"):
    type: str = "ClusterIP"
    cluster_ip: str = msgspec.field(default="", name="clusterIP")
    ip_families: tuple[str, ...] = ()
    ports: tuple[PortSpec, ...] = ()
    external_name: str = ""
    session_affinity: str = "None"
    session_affinity_config: AffinityConfig | None = None
    internal_traffic_policy: str = ""
    traffic_distribution: str = ""
    cluster_ips: tuple[str, ...] = msgspec.field(default=(), name="clusterIPs")
    selector: Mapping[str, str] | None = None

    @property
    def affinity_s(self) -> int:
        """Return the session affinity timeout, or 0 without affinity."""
        config = self.session_affinity_config
        client = (config.client_ip if config else None) or ClientIpAffinityConfig()
        return client.timeout_seconds if self.session_affinity == "ClientIP" else 0


class LoadBalancerIngress(msgspec.Struct, frozen=True, rename="camel", gc=False):
    """The IP address or host name of a load balancer."""

    ip: str = ""
    hostname: str = ""


class LoadBalancerStatus(msgspec.Struct, frozen=True, rename="camel"):
    """`status.loadBalancer`."""

    ingress: tuple[LoadBalancerIngress, ...] | None = None


class KubeServiceStatus(msgspec.Struct, frozen=True, rename="camel"):
    load_balancer: LoadBalancerStatus = LoadBalancerStatus()


class KubeService(KubernetesObject, frozen=True, rename="camel"):
    """core/v1 Service."""

    spec: ServiceSpec = ServiceSpec()
    status: KubeServiceStatus = KubeServiceStatus()


class SliceEndpointConditions(msgspec.Struct, frozen=True, rename="camel", gc=False):
    """`conditions` of an endpoint. None means unset."""

    ready: bool | None = None
    serving: bool | None = None
    terminating: bool | None = None


class EndpointTargetRef(msgspec.Struct, frozen=True, rename="camel", gc=False):
    """`targetRef`: the pod behind an endpoint."""

    kind: str = ""
    name: str = ""


class SliceEndpoint(msgspec.Struct, frozen=True, rename="camel", gc=False):
    addresses: tuple[str, ...] = ()
    conditions: SliceEndpointConditions | None = None
    hostname: str | None = None
    node_name: str | None = None
    zone: str | None = None
    target_ref: EndpointTargetRef | None = None


class SlicePort(msgspec.Struct, frozen=True, rename="camel", gc=False):
    """A port of a slice. None means all ports, which gtm cannot route to."""

    port: int | None = None
    name: str | None = None
    protocol: str | None = None


class EndpointSlice(KubernetesObject, frozen=True, rename="camel"):
    """discovery.k8s.io/v1 EndpointSlice."""

    address_type: str = "IPv4"
    endpoints: tuple[SliceEndpoint, ...] | None = None
    ports: tuple[SlicePort, ...] | None = None
