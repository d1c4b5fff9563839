# SPDX-License-Identifier: Apache-2.0
"""Evaluates NetworkPolicies for TCP connections between pods, as networking.k8s.io/v1 defines them. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from gtm.model.interception import ExportedKubernetesService
from gtm_agent.sidecars.network_policy.objects import AGENT_LABELS, Labels, NetworkPolicy, PolicyPeer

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
    excluded_ports: str = ""
    owners: frozenset[str] = frozenset()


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
    host_pods: frozenset[Workload] = frozenset()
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

    def members(self, service: ExportedKubernetesService) -> set[Workload]:
        """Return a Service's pods and their controllers' other pods, since it may select only a primary."""
        servers = set(self.servers(service))
        owners = {owner for pod in servers for owner in pod.owners}
        return servers | {pod for pod in self.workloads.get(service.key.namespace, ()) if pod.owners & owners}

    def agents(self) -> set[Workload]:
        pods = (pod for gateway, _, _ in self.gateways for pod in self.workloads.get(gateway.namespace, ()))
        return {pod for pod in pods if pod.labels >= AGENT_LABELS}

    def policies_admitting_others(
        self, service: ExportedKubernetesService, server: Workload, port: int | str
    ) -> set[str]:
        """Name the policies that open a port to more than the gateways, the agents and the members."""
        trusted = self.members(service) | self.agents() | {gateway.workload for gateway in self.gateways}
        return {
            str(policy.metadata.key)
            for policy in self.isolating_policies(server, "Ingress")
            for rule in policy.spec.ingress
            if not rule.ports or any(item.matches(port, dict(server.named_ports)) for item in rule.ports)
            if not rule.sources or not all(self._selects_only(policy, peer, trusted) for peer in rule.sources)
        }

    def _selects_only(self, policy: NetworkPolicy, peer: PolicyPeer, trusted: set[Workload]) -> bool:
        if peer.ip_block is not None:
            return peer.ip_block.cidr in {f"{ip}/{128 if ':' in ip else 32}" for _, ip, _ in self.gateways}
        pods = [pod for workloads in self.workloads.values() for pod in workloads]
        # A rule can also be meant for pods that do not run now, such as those of a nightly job.
        expressions = peer.pod_selector.match_expressions if peer.pod_selector else ()
        listed = {(item.key, value) for item in expressions if item.operator == "In" for value in item.values}
        for pod in trusted:
            pods += [Workload(pod.namespace), Workload("(other)", pod.labels)]
        selected = {pod for pod in pods if self._selects(policy, peer, pod)}
        unmatched = listed.difference(*(pod.labels for pod in selected))
        return bool(selected) and selected <= trusted and not unmatched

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
