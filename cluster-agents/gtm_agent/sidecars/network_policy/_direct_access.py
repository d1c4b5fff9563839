# SPDX-License-Identifier: Apache-2.0
"""Finds the servers of a port that needs an identity which clients can reach around the gateways. Pure."""

from collections.abc import Iterator, Sequence
from itertools import product

from gtm.model.ids import ServiceKey
from gtm.model.interception import EXCLUDE_INBOUND_PORTS, ExportedKubernetesService, is_port_intercepted
from gtm.model.vote import NetworkPolicyConflict
from gtm.xds.sidecar.service_ports import ServicePortResources
from gtm_agent.sidecars.network_policy import manifests
from gtm_agent.sidecars.network_policy.network import ClusterNetwork

_ADD_SIDECAR = "give the pods a sidecar for the port, which also rejects direct calls from local replicas"
_OTHER_CLIENTS = "any fix cuts off direct clients, such as backups and the replicas at other sites"


def unknown_access(service: ServiceKey, reason: str) -> NetworkPolicyConflict:
    return NetworkPolicyConflict(
        problem=f"gtm cannot tell whether {service} can be reached around the gateways, because {reason}",
        fix="let the server's firewall admit only the gateways, agents and replicas; then accept this risk",
    )


def direct_access(
    network: ClusterNetwork,
    service: ExportedKubernetesService,
    ports: Sequence[ServicePortResources],
    kind: str,
) -> Iterator[NetworkPolicyConflict]:
    """Check these ports at the pods, whose addresses are also reachable without the Service."""
    key = service.key
    if not service.selector:
        yield unknown_access(key, "its Service has no selector")
    elif any(pod.namespace == key.namespace and service.selector <= pod.labels for pod in network.host_pods):
        yield unknown_access(key, "its pods use the host's network")
    servers = [pod for pod in network.servers(service) if pod.service_account]
    numbers, targets, policies, is_open = set(), set(), set(), False
    for pod, port in product(servers, ports):
        target = dict(pod.named_ports).get(str(port.target_port), port.target_port)
        labels = {**dict(pod.labels), EXCLUDE_INBOUND_PORTS: pod.excluded_ports}
        if isinstance(target, int) and not is_port_intercepted(labels, target):
            numbers.add(port.number)
            targets.add(target)
            policies.update(network.policies_admitting_others(service, pod, target))
            is_open |= not network.isolating_policies(pod, "Ingress")
    name = f"{key}:{','.join(map(str, sorted(numbers)))}"
    if targets and kind in {"NodePort", "LoadBalancer"}:
        yield NetworkPolicyConflict(
            problem=f"{name} may be reached around the gateways through its {kind} Service, "
            "because NetworkPolicies always admit a pod's own node",
            fix=f"change the Service's type to ClusterIP, or {_ADD_SIDECAR}; {_OTHER_CLIENTS}",
        )
    if not (policies or is_open):
        return
    cause, fix, document = "no NetworkPolicy isolates the pods", _ADD_SIDECAR, ""
    if policies:
        cause = f"NetworkPolicy {', '.join(sorted(policies))} admits other clients"
    # One policy cannot leave the other ports unchanged on both isolated and open pods.
    is_mixed = is_open and any(network.isolating_policies(pod, "Ingress") for pod in servers)
    if network.gateways and not is_mixed:
        document = manifests.gateways_only(network, service, sorted(targets), is_open=is_open)
        fix += "; or apply this policy"
        fix += " (it needs endPort support)" if is_open else " and remove the port from the other policies"
        fix += "" if network.agents() else ", after adding the agents for their health checks"
    yield NetworkPolicyConflict(
        problem=f"{name} can be reached around the gateways, without an identity: "
        f"no sidecar intercepts the port, and {cause}",
        fix=f"{fix}; {_OTHER_CLIENTS}, so first move them to the gateways, or accept this risk",
        manifests=document,
    )
