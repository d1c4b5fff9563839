# SPDX-License-Identifier: Apache-2.0
"""Finds the policies of an injected pod's unlisted ports, and the ports that must stay open. Pure."""

from collections import defaultdict
from collections.abc import Iterable

from gtm.model.interception import ExportedKubernetesService, LeaderCheckPort
from gtm.xds.sidecar.node import SidecarNodeMetadata
from gtm.xds.sidecar.pod_policies import CallersByPort, PodPolicies, unlisted_port_callers

_NO_POLICIES = PodPolicies()


class UnlistedPorts:
    """A cluster's policies, Services and leader checks at one time."""

    def __init__(
        self,
        policies: PodPolicies = _NO_POLICIES,
        services: Iterable[ExportedKubernetesService] = (),
        leader_checks: Iterable[LeaderCheckPort] = (),
    ) -> None:
        self._policies = policies.policies
        self._observed = frozenset(policies.observed_services)
        self._leader_checks = tuple(leader_checks)
        self._services_by_namespace = defaultdict[str, list[ExportedKubernetesService]](list)
        for service in services:
            if service.selector:
                self._services_by_namespace[service.key.namespace].append(service)

    def callers(self, namespace: str, options: SidecarNodeMetadata) -> CallersByPort:
        """Return who may connect to a pod's unlisted ports. The result is empty if they are all open."""
        if not (self._policies and options.can_close_ports):
            return ()
        labels = options.pod_labels
        services = [each for each in self._services_by_namespace[namespace] if each.selector <= labels]
        keys = {service.key for service in services}
        if keys and keys <= self._observed:
            return ()
        observed_ports = (
            target if isinstance(target, int) else options.container_ports.get(target, 0)
            for service in services
            if service.key in self._observed
            for _, target in service.target_ports
        )
        checked_ports = (
            check.port
            for check in self._leader_checks
            if check.service.namespace == namespace
            if check.service in keys or any(labels <= current for current in check.endpoint_labels)
        )
        open_ports = filter(None, (*options.kubelet_ports, *observed_ports, *checked_ports))
        return unlisted_port_callers(self._policies, namespace, labels, keys, open_ports)
