# SPDX-License-Identifier: Apache-2.0
"""Reads a Service's endpoints from its EndpointSlices. Pure.

| endpoint conditions (EndpointSlice, discovery.k8s.io/v1) | result |
|---|---|
| terminating, not serving | omitted |
| terminating, serving | draining |
| ready, or unset ("nil should be interpreted as true") | ready |
| not ready | not ready |
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from types import MappingProxyType

from gtm.model.ids import ServiceKey
from gtm.model.locality import Locality
from gtm_agent.kubernetes.core_types import EndpointSlice, KubeService, SliceEndpoint
from gtm_agent.services import DiscoveredEndpoint

_NO_LABELS: Mapping[str, str] = MappingProxyType({})
_NO_PORTS: Mapping[str, int] = MappingProxyType({})
_NO_LOCALITY = Locality()


def slices_of_ip_family(
    service: KubeService, slices: Iterable[EndpointSlice], *, keep_all_ip_families: bool
) -> Iterator[EndpointSlice]:
    """Select one IP family, because a dual-stack Service lists each pod twice. `keep_all_ip_families`
    keeps both, for a headless Service.
    """
    listed = [
        endpoint_slice
        for endpoint_slice in slices
        if endpoint_slice.endpoints and endpoint_slice.address_type in {"IPv4", "IPv6"}
    ]
    present = {endpoint_slice.address_type for endpoint_slice in listed}
    primary_family = next(
        (family for family in service.spec.ip_families if family in present), min(present, default="")
    )
    return (
        endpoint_slice
        for endpoint_slice in listed
        if keep_all_ip_families or endpoint_slice.address_type == primary_family
    )


def read_endpoints(
    namespace: str,
    port_names: Sequence[str],
    slices: Iterable[EndpointSlice],
    locality_by_node: Mapping[str, Locality],
    labels_by_pod: Mapping[ServiceKey, Mapping[str, str]],
    starting_addresses: Container[str],
) -> tuple[DiscoveredEndpoint, ...]:
    """Return the endpoints sorted by address. An endpoint listed in two slices gets the healthier state."""
    by_socket: dict[tuple[str, int], DiscoveredEndpoint] = {}
    for endpoint_slice in slices:
        numbers = {
            slice_port.name or "": slice_port.port
            for slice_port in endpoint_slice.ports or ()
            if slice_port.port
        }
        port = numbers.get(port_names[0])
        additional_ports = {name: numbers[name] for name in port_names[1:] if name in numbers} or _NO_PORTS
        for endpoint in endpoint_slice.endpoints or ():
            conditions = endpoint.conditions
            terminating = bool(conditions and conditions.terminating)
            ready = conditions is None or conditions.ready is not False
            serving = ready if conditions is None or conditions.serving is None else conditions.serving
            if port is None or not endpoint.addresses or (terminating and not serving):
                continue
            socket = (endpoint.addresses[0], port)
            pod = pod_key(namespace, endpoint)
            desired = DiscoveredEndpoint(
                address=endpoint.addresses[0],
                port=port,
                additional_ports_by_name=additional_ports,
                locality=_locality(endpoint, locality_by_node),
                labels=labels_by_pod.get(pod, _NO_LABELS),
                lacks_labels=bool(pod.name) and pod not in labels_by_pod,
                draining=terminating,
                ready=ready or terminating,
                hostname=endpoint.hostname or "",
                is_starting=endpoint.addresses[0] in starting_addresses,
            )
            if socket not in by_socket or _health_rank(desired) > _health_rank(by_socket[socket]):
                by_socket[socket] = desired
    return tuple(by_socket[socket] for socket in sorted(by_socket))


def _health_rank(endpoint: DiscoveredEndpoint) -> tuple[bool, bool]:
    return endpoint.ready, not endpoint.draining


def _locality(endpoint: SliceEndpoint, locality_by_node: Mapping[str, Locality]) -> Locality:
    node = locality_by_node.get(endpoint.node_name or "", _NO_LOCALITY)
    return node if endpoint.zone in {None, node.zone} else Locality(zone=endpoint.zone or "")


def pod_key(namespace: str, endpoint: SliceEndpoint) -> ServiceKey:
    target = endpoint.target_ref
    return ServiceKey(namespace, target.name if target and target.kind == "Pod" else "")
