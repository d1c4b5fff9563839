# SPDX-License-Identifier: Apache-2.0
"""Evaluates NetworkPolicies for TCP connections between pods, as networking.k8s.io/v1 defines them. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from gtm.model.interception import ExportedKubernetesService
from gtm_agent.sidecars.network_policy.objects import Labels, NetworkPolicy, PolicyPeer

NAMESPACE_NAME = "kubernetes.io/metadata.name"
Direction = Literal["Ingress", "Egress"]


@dataclass(frozen=True, slots=True)
class Workload:
    """The pods that policies cannot tell apart. A host outside the pod network has no namespace."""

    namespace: str
    labels: Labels = frozenset()
    service_account: str = ""
    named_ports: tuple[tuple[str, int], ...] = ()
    addresses: tuple[str, ...] = field(default=(), compare=False)
    """The addresses of one of the pods."""


class GatewayPod(NamedTuple):
    workload: Workload
    address: str
    egress_port: int


class Denial(NamedTuple):
    """A connection that no rule allows, and a policy that isolates one of its ends."""

    policy: NetworkPolicy
    direction: Direction
    source: Workload
    destination: Workload
    port: int | str


@dataclass(frozen=True, kw_only=True)
class ClusterNetwork:
    """The cluster's policies and pods at one time. The mappings' keys are namespaces."""

    policies: Mapping[str, Sequence[NetworkPolicy]] = field(default_factory=dict)
    namespace_labels: Mapping[str, Labels] = field(default_factory=dict)
    workloads: Mapping[str, frozenset[Workload]] = field(default_factory=dict)
    gateways: tuple[GatewayPod, ...] = ()
    _blocked_ports: dict[ExportedKubernetesService, frozenset[int]] = field(
        default_factory=dict, compare=False, init=False
    )

    def blocked_ports(self, service: ExportedKubernetesService) -> frozenset[int]:
        """Return the Service ports at which any gateway cannot reach any of the pods."""
        if self.policies and service not in self._blocked_ports:
            self._blocked_ports[service] = frozenset(
                number for number, target in service.target_ports if any(self.server_denials(service, target))
            )
        return self._blocked_ports.get(service, frozenset())

    def blocks_caller(self, namespace: str, labels: Labels) -> bool:
        return any(self.caller_denials(self.assumed_pod(namespace, labels)))

    def assumed_pod(self, namespace: str, labels: Labels = frozenset()) -> Workload:
        """Describe a pod whose address is unknown. It borrows a gateway's, which is in the pod network."""
        return Workload(namespace, labels, addresses=tuple(gateway.address for gateway in self.gateways[:1]))

    def servers(self, service: ExportedKubernetesService) -> list[Workload]:
        """Return a Service's pods, or the pod that it would select if it has none."""
        if not service.selector:
            return []
        namespace = service.key.namespace
        selected = [pod for pod in self.workloads.get(namespace, ()) if service.selector <= pod.labels]
        return selected or [self.assumed_pod(namespace, service.selector)]

    def server_denials(self, service: ExportedKubernetesService, target_port: int | str) -> Iterator[Denial]:
        for server in self.servers(service):
            for gateway in self.gateways:
                yield from self.denials(gateway.workload, server, target_port)

    def caller_denials(self, caller: Workload, gateway_port: int = 0) -> Iterator[Denial]:
        for gateway in self.gateways:
            yield from self.denials(caller, gateway.workload, gateway_port or gateway.egress_port)

    def denials(self, source: Workload, destination: Workload, port: int | str) -> Iterator[Denial]:
        ends: tuple[tuple[Direction, Workload, Workload], ...] = (
            ("Ingress", destination, source),
            ("Egress", source, destination),
        )
        for direction, pod, peer in ends:
            policies = self.isolating_policies(pod, direction)
            if policies and not any(
                self._allows(policy, direction, peer, port, destination) for policy in policies
            ):
                yield Denial(policies[0], direction, source, destination, port)

    def isolating_policies(self, pod: Workload, direction: Direction) -> list[NetworkPolicy]:
        return [
            policy
            for policy in self.policies.get(pod.namespace, ())
            if direction in policy.spec.policy_types and policy.spec.pod_selector.matches(pod.labels)
        ]

    def _allows(
        self, policy: NetworkPolicy, direction: Direction, pod: Workload, port: int | str, server: Workload
    ) -> bool:
        named_ports = dict(server.named_ports)
        # Only a real pod relates port names to numbers. The loss of all pods must not end a failover.
        is_assumed = not server.service_account
        for rule in policy.spec.ingress if direction == "Ingress" else policy.spec.egress:
            has_port = not rule.ports or any(
                allowed.matches(port, named_ports)
                or (is_assumed and allowed.protocol == "TCP" and type(allowed.port) is not type(port))
                for allowed in rule.ports
            )
            peers = rule.sources or rule.to
            if has_port and (not peers or any(self._selects(policy, peer, pod) for peer in peers)):
                return True
        return False

    def _selects(self, policy: NetworkPolicy, peer: PolicyPeer, pod: Workload) -> bool:
        if peer.ip_block is not None:
            return any(map(peer.ip_block.contains, pod.addresses))
        if not pod.namespace or (peer.pod_selector is not None and not peer.pod_selector.matches(pod.labels)):
            return False
        if peer.namespace_selector is None:
            return pod.namespace == policy.metadata.namespace
        default_labels = frozenset({(NAMESPACE_NAME, pod.namespace)})
        return peer.namespace_selector.matches(self.namespace_labels.get(pod.namespace, default_labels))
