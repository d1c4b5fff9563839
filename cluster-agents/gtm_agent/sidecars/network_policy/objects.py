# SPDX-License-Identifier: Apache-2.0
"""The fields of NetworkPolicies and Pods that decide whether a connection is allowed."""

from collections.abc import Mapping
from ipaddress import ip_address, ip_network

import msgspec

from gtm.kubernetes.objects import KubernetesObject

Labels = frozenset[tuple[str, str]]
AGENT_LABELS = {("app.kubernetes.io/name", "gtm-cluster-agent"), ("app.kubernetes.io/component", "agent")}


class _Fields(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    pass


class LabelRequirement(_Fields, frozen=True):
    key: str
    operator: str
    values: tuple[str, ...] = ()

    def matches(self, labels: Labels) -> bool:
        value = dict(labels).get(self.key)
        if self.operator in {"In", "NotIn"}:
            return (value in self.values) == (self.operator == "In")
        return (value is not None) == (self.operator == "Exists")


class LabelSelector(_Fields, frozen=True):
    match_labels: Mapping[str, str] = {}
    match_expressions: tuple[LabelRequirement, ...] = ()

    def matches(self, labels: Labels) -> bool:
        return labels.issuperset(self.match_labels.items()) and all(
            requirement.matches(labels) for requirement in self.match_expressions
        )


class IpBlock(_Fields, frozen=True):
    cidr: str
    excluded: tuple[str, ...] = msgspec.field(default=(), name="except")

    def contains(self, address: str) -> bool:
        try:
            included, *excluded = (
                ip_address(address) in ip_network(cidr, strict=False) for cidr in (self.cidr, *self.excluded)
            )
        except ValueError:  # Kubernetes has accepted leading zeros, whose meaning is ambiguous.
            return False
        return included and not any(excluded)


class PolicyPeer(_Fields, frozen=True):
    pod_selector: LabelSelector | None = None
    namespace_selector: LabelSelector | None = None
    ip_block: IpBlock | None = None


class PolicyPort(_Fields, frozen=True):
    protocol: str = "TCP"
    port: int | str | None = None
    end_port: int | None = None

    def matches(self, port: int | str, named_ports: Mapping[str, int]) -> bool:
        if self.protocol != "TCP":
            return False
        if self.port is None:
            return True
        first = named_ports.get(str(self.port), self.port)
        port = named_ports.get(str(port), port)
        if isinstance(first, int) and isinstance(port, int):
            return first <= port <= (self.end_port or first)
        return first == port


class PolicyRule(_Fields, frozen=True):
    ports: tuple[PolicyPort, ...] = ()
    sources: tuple[PolicyPeer, ...] = msgspec.field(default=(), name="from")
    to: tuple[PolicyPeer, ...] = ()


class PolicySpec(_Fields, frozen=True):
    pod_selector: LabelSelector = LabelSelector()
    policy_types: tuple[str, ...] = ("Ingress",)
    ingress: tuple[PolicyRule, ...] = ()
    egress: tuple[PolicyRule, ...] = ()


class NetworkPolicy(KubernetesObject, frozen=True):
    spec: PolicySpec = PolicySpec()


class _ContainerPort(_Fields, frozen=True):
    container_port: int
    name: str = ""


class _Container(_Fields, frozen=True):
    ports: tuple[_ContainerPort, ...] = ()


class _PodSpec(_Fields, frozen=True):
    service_account_name: str = "default"
    host_network: bool = False
    containers: tuple[_Container, ...] = ()


class _PodAddress(_Fields, frozen=True):
    ip: str = ""


class _PodStatus(_Fields, frozen=True):
    phase: str = ""
    addresses: tuple[_PodAddress, ...] = msgspec.field(default=(), name="podIPs")


class KubePod(KubernetesObject, frozen=True):
    spec: _PodSpec = _PodSpec()
    status: _PodStatus = _PodStatus()
