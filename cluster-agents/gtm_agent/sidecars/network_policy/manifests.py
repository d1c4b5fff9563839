# SPDX-License-Identifier: Apache-2.0
"""Writes the policies that `gtm doctor` suggests. Pure."""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise

import msgspec
import yaml

from gtm.model.ids import ServiceKey
from gtm.model.interception import ExportedKubernetesService
from gtm_agent.sidecars.network_policy.network import NAMESPACE_NAME, ClusterNetwork, Denial, Workload
from gtm_agent.sidecars.network_policy.objects import AGENT_LABELS, Labels

_CHANGING_LABELS = frozenset(
    {
        "pod-template-hash",
        "pod-template-generation",
        "controller-revision-hash",
        "statefulset.kubernetes.io/pod-name",
        "apps.kubernetes.io/pod-index",
        "topology.kubernetes.io/zone",
        "topology.kubernetes.io/region",
    }
)


def network_policies(denials: Iterable[Denial], pod_labels: Labels, *, from_gateways: bool) -> str:
    """Return the policies that allow these connections between the gateways and the pods with the labels.

    Each selects only pods that are already isolated, so it denies nothing.
    """
    documents = set()
    for denial in denials:
        is_ingress = denial.direction == "Ingress"
        pod, peer = (denial.destination, denial.source) if is_ingress else (denial.source, denial.destination)
        if is_ingress == from_gateways:
            own_labels, peer_labels = dict(pod_labels), _stable_labels(peer)
        else:
            own_labels, peer_labels = _stable_labels(pod), dict(pod_labels)
        selector = denial.policy.spec.pod_selector
        selector = msgspec.structs.replace(selector, match_labels={**selector.match_labels, **own_labels})
        rule = {"from" if is_ingress else "to": [_peer(peer, peer_labels)], "ports": [{"port": denial.port}]}
        spec = {"podSelector": selector, "policyTypes": [denial.direction], denial.direction.lower(): [rule]}
        digest = hashlib.sha256(msgspec.json.encode(spec, order="sorted")).hexdigest()[:8]
        key = ServiceKey(pod.namespace, f"gtm-gateways-{digest}")
        documents.add(_document("kubectl", "networking.k8s.io/v1", "NetworkPolicy", key, spec))
    return "".join(sorted(documents))


def gateways_only(
    network: ClusterNetwork, service: ExportedKubernetesService, ports: Sequence[int], *, is_open: bool
) -> str:
    """Return a policy that admits the gateways, the agents and the members to these sorted ports."""
    members = network.members(service)
    shared = frozenset.intersection(*(frozenset(_stable_labels(pod).items()) for pod in members))
    # Prefer the selector's labels, because others can change with the database's version.
    labels = shared & service.selector
    if not labels or any(labels <= pod.labels for pod in network.workloads[service.key.namespace] - members):
        labels = shared or service.selector
    peers = [_peer(gateway.workload, _stable_labels(gateway.workload)) for gateway in network.gateways]
    peers += [_peer(agent, dict(AGENT_LABELS)) for agent in network.agents()]
    peers.append({"podSelector": {"matchLabels": dict(labels)}})
    peers = [peer for index, peer in enumerate(peers) if peer not in peers[:index]]
    rules: list[object] = [{"from": peers, "ports": [{"port": port} for port in ports]}]
    if is_open:  # The first policy of a pod would close its other ports too.
        gaps = [(low + 1, high - 1) for low, high in pairwise([0, *ports, 1 << 16])]
        ranges = [{"port": first, "endPort": last} for first, last in gaps if first <= last]
        rules.append({"ports": [*ranges, {"protocol": "UDP"}, {"protocol": "SCTP"}]})
    spec = {"podSelector": {"matchLabels": dict(service.selector)}, "ingress": rules}
    # A later suggestion must not replace the policy that keeps the other ports open.
    key = ServiceKey(service.key.namespace, f"gtm-{'protect' if is_open else 'admit'}-{service.key.name}")
    return _document("kubectl", "networking.k8s.io/v1", "NetworkPolicy", key, spec)


def authorization_policy(service: ServiceKey, principals_by_port: Mapping[int, Sequence[str]]) -> str:
    """Return a policy that admits only these callers to these ports, and leaves other ports as they are."""
    rules: list[object] = [
        {"from": [{"source": {"principals": principals}}], "to": [{"operation": {"ports": [str(port)]}}]}
        for port, principals in principals_by_port.items()
        if principals
    ]
    rules.append({"to": [{"operation": {"notPorts": [str(port) for port in principals_by_port]}}]})
    spec = {"targetRefs": [{"kind": "Service", "name": service.name}], "rules": rules}
    key = ServiceKey(service.namespace, f"{service.name[:55]}-callers")
    return _document("gtm", "security.istio.io/v1", "AuthorizationPolicy", key, spec)


def _stable_labels(gateway: Workload) -> dict[str, str]:
    return {name: value for name, value in gateway.labels if name not in _CHANGING_LABELS}


def _peer(pod: Workload, labels: Mapping[str, str]) -> dict[str, object]:
    if not pod.namespace:
        address = pod.addresses[0]
        return {"ipBlock": {"cidr": f"{address}/{128 if ':' in address else 32}"}}
    return {
        "namespaceSelector": {"matchLabels": {NAMESPACE_NAME: pod.namespace}},
        "podSelector": {"matchLabels": labels},
    }


def _document(command: str, api_version: str, kind: str, key: ServiceKey, spec: object) -> str:
    metadata = {"namespace": key.namespace, "name": key.name}
    document = {"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}
    text = yaml.safe_dump(msgspec.to_builtins(document), default_flow_style=None)
    return f"--- # {command} apply -f FILE\n{text}"
