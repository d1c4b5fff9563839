# SPDX-License-Identifier: Apache-2.0
"""Follows the cluster's NetworkPolicies, and its pods and namespaces once they are needed."""

import asyncio
import time
from collections.abc import Callable, Iterable
from dataclasses import replace

from gtm.kubernetes.client import KubernetesApi
from gtm.kubernetes.informer import Informer, WatchedResource
from gtm.kubernetes.objects import KubernetesObject, ObjectChange
from gtm.model.ids import ServiceKey
from gtm.model.interception import EXCLUDE_INBOUND_PORTS
from gtm.xds.gateway.grpc_clients import GatewayEgressAddresses
from gtm_agent.sidecars.network_policy.network import ClusterNetwork, GatewayPod, Workload
from gtm_agent.sidecars.network_policy.objects import KubePod, Labels, NetworkPolicy

_POLICIES = WatchedResource("networkpolicies", ("/apis/networking.k8s.io/v1/networkpolicies",), NetworkPolicy)
_NAMESPACES = WatchedResource("namespaces", ("/api/v1/namespaces",), KubernetesObject, metadata_only=True)
_PODS = WatchedResource("pods", ("/api/v1/pods",), KubePod)
_MIN_REBUILD_INTERVAL_S = 1.0


class NetworkWatch:
    """The last known state stays in effect while the API server is unavailable."""

    def __init__(self, api: KubernetesApi, egress_addresses: Callable[[], GatewayEgressAddresses]) -> None:
        self._egress_addresses = egress_addresses
        self._policies: dict[ServiceKey, NetworkPolicy] = {}
        self._namespace_labels: dict[str, Labels] = {}
        self._pods: dict[ServiceKey, Workload] = {}
        self._host_pods: dict[ServiceKey, Workload] = {}
        self._informers = (
            Informer(api, _POLICIES, self._update_policies),
            Informer(api, _NAMESPACES, self._update_namespaces),
            Informer(api, _PODS, self._update_pods),
        )
        self._has_policies = False
        self._pods_wanted = asyncio.Event()
        self._network = ClusterNetwork()
        self._sockets: GatewayEgressAddresses = frozenset()
        self._has_changed = False
        self._rebuild_at_s = 0.0

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._informers[0].run())
            await self._pods_wanted.wait()
            for informer in self._informers[1:]:
                group.create_task(informer.run())

    def want_pods(self) -> None:
        self._pods_wanted.set()

    @property
    def is_rejected(self) -> bool:
        """Whether the API server has rejected a first list, so that policies are ignored."""
        return any(
            informer.responded.is_set() and not informer.listed.is_set() for informer in self._informers
        )

    def current(self) -> ClusterNetwork | None:
        """Return the network, or None until the API server has responded."""
        if self.is_rejected:
            return ClusterNetwork()
        needed = self._informers if self._has_policies else self._informers[:1]
        if not all(informer.listed.is_set() for informer in needed):
            return None
        sockets = self._egress_addresses()
        if (self._has_changed or sockets != self._sockets) and time.monotonic() >= self._rebuild_at_s:
            self._has_changed, self._sockets = False, sockets
            self._rebuild_at_s = time.monotonic() + _MIN_REBUILD_INTERVAL_S
            if (network := self._build()) != self._network:  # An unchanged object keeps its cache.
                self._network = network
        return self._network

    def _build(self) -> ClusterNetwork:
        policies: dict[str, list[NetworkPolicy]] = {}
        for key in sorted(self._policies):
            policies.setdefault(key.namespace, []).append(self._policies[key])
        workloads: dict[str, list[Workload]] = {}
        for pod in self._pods.values():
            workloads.setdefault(pod.namespace, []).append(pod)
        return ClusterNetwork(
            policies=policies,
            namespace_labels=dict(self._namespace_labels),
            workloads={namespace: frozenset(pods) for namespace, pods in workloads.items()},
            gateways=self._gateways(),
            host_pods=frozenset(self._host_pods.values()),
        )

    def _gateways(self) -> tuple[GatewayPod, ...]:
        pods = {address: pod for pod in self._pods.values() for address in pod.addresses}
        gateways = tuple(
            GatewayPod(replace(pods.get(address, Workload("")), addresses=(address,)), address, port)
            for address, port in sorted(self._sockets)
        )
        # The addresses come from another watch, and a restart of all gateways must not change the decisions.
        for candidates in (gateways, self._network.gateways):
            if known := tuple(gateway for gateway in candidates if gateway.workload.namespace):
                return known
        return gateways

    def _update_policies(self, changes: Iterable[ObjectChange[NetworkPolicy]]) -> None:
        self._has_changed = True
        for change in changes:
            self._policies.pop(change.key, None)
            if change.object is not None:
                self._policies[change.key] = change.object
                self._has_policies = True
                self.want_pods()

    def _update_namespaces(self, changes: Iterable[ObjectChange[KubernetesObject]]) -> None:
        self._has_changed = True
        for change in changes:
            self._namespace_labels.pop(change.key.name, None)
            if change.object is not None:
                self._namespace_labels[change.key.name] = _labels(change.object)

    def _update_pods(self, changes: Iterable[ObjectChange[KubePod]]) -> None:
        self._has_changed = True
        for change in changes:
            self._pods.pop(change.key, None)
            self._host_pods.pop(change.key, None)
            pod = change.object
            if pod is None or not pod.status.addresses:
                continue
            ports = [port for container in pod.spec.containers for port in container.ports if port.name]
            if pod.status.phase not in {"Succeeded", "Failed"}:
                (self._host_pods if pod.spec.host_network else self._pods)[change.key] = Workload(
                    change.key.namespace,
                    _labels(pod),
                    pod.spec.service_account_name,
                    tuple((port.name, port.container_port) for port in ports),
                    tuple(address.ip for address in pod.status.addresses),
                    (pod.metadata.annotations or {}).get(EXCLUDE_INBOUND_PORTS, ""),
                    frozenset(owner.uid for owner in pod.metadata.owner_references),
                )


def _labels(item: KubernetesObject) -> Labels:
    return frozenset((item.metadata.labels or {}).items())
