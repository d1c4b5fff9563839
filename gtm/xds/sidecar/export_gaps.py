# SPDX-License-Identifier: Apache-2.0
"""Finds a sidecar's inbound resources while its service is not exported. Pure.

Without them, an injected pod's ports would be open to everyone, and another sidecar's ports would close. An
assignment has them for every service that the cluster can call. If it lacks the service, or was stored
before 0.8, the last resources stay in effect. If a service loses them although it is still exported,
an operator has removed them, and nothing is kept.
"""

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from functools import lru_cache

from gtm.model.ids import ServiceKey
from gtm.model.interception import ExportedKubernetesService
from gtm.xds.resource import CLUSTER, SECRET, SIDECAR, Resource, XdsSnapshot
from gtm.xds.resources import names
from gtm.xds.sidecar.injected_service import resources_for_pod
from gtm.xds.sidecar.node import SidecarNodeMetadata
from gtm.xds.sidecar.service_ports import service_ports

ServicesWithResources = tuple[tuple[ExportedKubernetesService, Resource], ...]


def services_of_pod(
    services: ServicesWithResources, pod_namespace: str, options: SidecarNodeMetadata
) -> ServicesWithResources:
    labels = options.pod_labels
    return tuple(
        (service, resources_for_pod(packed, labels))
        for service, packed in services
        if service.key.namespace == pod_namespace and service.selector and service.selector <= labels
    )


def kept_inbound(
    assignment: XdsSnapshot, service: ServiceKey, last: Resource | None
) -> tuple[Resource, Resource] | None:
    """Return the last resources of a sidecar that is not injected, with the current trust bundles."""
    if last is None or not _is_in_gap(assignment, service):
        return None
    return last, assignment.of(SECRET)[names.WORKLOAD_TRUST]


def unexported_services(
    assignment: XdsSnapshot,
    last: ServicesWithResources,
    exported: AbstractSet[ServiceKey],
    find_service: Callable[[ServiceKey], ExportedKubernetesService | None] = lambda _: None,
) -> ServicesWithResources:
    """Return the Services that have policies but are not `exported`. `last` replaces missing data."""
    last_services = {service.key: service for service, _ in last}
    packed_by_key = {service.key: packed for service, packed in last if _is_in_gap(assignment, service.key)}
    for name, packed in assignment.of(SIDECAR).items():
        # The agent sees an export disappear before the assignment does.
        for prefix in (names.INJECTED_PREFIX, names.UNEXPORTED_PREFIX):
            if name.startswith(prefix):
                packed_by_key[ServiceKey.parse(name.removeprefix(prefix))] = packed
    return tuple(
        (service, packed_by_key[key])
        for key in sorted(packed_by_key.keys() - exported)
        if (service := find_service(key) or last_services.get(key))
        and has_policies(service, packed_by_key[key])
    )


def _is_in_gap(assignment: XdsSnapshot, service: ServiceKey) -> bool:
    """Without the trust bundles, an operator has deleted the WorkloadIdentity."""
    has_trust = names.WORKLOAD_TRUST in assignment.of(SECRET)
    return has_trust and service not in _served_services(tuple(assignment.of(CLUSTER)))


@lru_cache(maxsize=1)
def _served_services(envoy_clusters: tuple[str, ...]) -> frozenset[ServiceKey]:
    return frozenset(names.service_of(name) for name in envoy_clusters if names.is_local_cluster(name))


@lru_cache(maxsize=1 << 8)
def has_policies(service: ExportedKubernetesService, packed: Resource) -> bool:
    return any(port.has_policies for port in service_ports(service, packed))
