# SPDX-License-Identifier: Apache-2.0
"""Converts Kubernetes objects to desired services, and recomputes only the services that a change affects.

A Service is exported by a ServiceExport of its name, or by a label on itself or its namespace.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType

from gtm.kubernetes.objects import KubernetesObject, ObjectChange
from gtm.model.ids import ServiceKey
from gtm.model.interception import EXCLUDE_INBOUND_PORTS, INJECTED_LABEL, ExportedKubernetesService
from gtm.model.locality import Locality
from gtm.model.multicluster_service import ExportConflict
from gtm.model.report import ServicePort
from gtm_agent.kubernetes.core_types import EndpointSlice, KubeService
from gtm_agent.kubernetes.events import KubeEventSubject
from gtm_agent.kubernetes.service_export import (
    KubeStatusCondition,
    ServiceExport,
    export_conditions,
    exported_metadata,
)
from gtm_agent.services import DiscoveredEndpoint, DiscoveredService, DiscoveredServices, HostRoute
from gtm_agent.sources.kubernetes._backend_grace import added_backends
from gtm_agent.sources.kubernetes._endpoints import pod_key, read_endpoints, slices_of_ip_family
from gtm_agent.sources.kubernetes._route_parents import ParentHistory
from gtm_agent.sources.kubernetes._service_spec import (
    HEADLESS,
    build_export,
    external_name_endpoint,
    load_balancers,
)
from gtm_agent.sources.kubernetes._starting_pods import StartingPods
from gtm_agent.sources.kubernetes.annotations import (
    ADDRESS,
    ExportOptions,
    address_errors,
    has_address_annotation,
    protocol_of,
    read_export_options,
)
from gtm_agent.sources.kubernetes.export_labels import ExportLabels
from gtm_agent.sources.kubernetes.interception import exported_service, interception_errors
from gtm_agent.sources.kubernetes.route_index import GlobalServiceHosts, RouteIndex
from gtm_agent.sources.kubernetes.route_parser import BackendServiceRef, RouteHostsAndBackends

SERVICE_NAME = "kubernetes.io/service-name"
SOURCE_CLUSTER = "multicluster.kubernetes.io/source-cluster"
_ZONE, _SUB_ZONE = "topology.kubernetes.io/zone", "topology.istio.io/subzone"
_NO_LABELS: Mapping[str, str] = MappingProxyType({})


class KubernetesInventory:
    """Caches Kubernetes objects. The `update_…` methods apply changes; `services` returns the result.

    With `publish_load_balancers`, clients are sent to the load balancers of exported Services.
    """

    def __init__(
        self,
        *,
        publish_load_balancers: bool = False,
        external_name_domains: Sequence[str] = (),
        starting_pods: StartingPods | None = None,
        parent_history: ParentHistory | None = None,
    ) -> None:
        self._starting_pods = starting_pods or StartingPods(grace_period_s=0)
        self._warnings: dict[ServiceKey, dict[KubeEventSubject, tuple[str, ...]]] = {}
        self._external_name_domains = external_name_domains
        self._publishes_addresses = publish_load_balancers
        self.errors: dict[ServiceKey, tuple[str, ...]] = {}
        """The errors that prevent each service from being exported as requested."""
        self._services: dict[ServiceKey, KubeService] = {}
        self._service_by_slice: dict[ServiceKey, ServiceKey] = {}
        self._slices: dict[ServiceKey, dict[str, EndpointSlice]] = {}
        self._exports: dict[ServiceKey, ServiceExport] = {}
        self._export_labels = ExportLabels()
        self._locality_by_node: dict[str, Locality] = {}
        self._labels_by_pod: dict[ServiceKey, Mapping[str, str]] = {}
        self._export_options: dict[ServiceKey, ExportOptions] = {}
        self._conflicts: Mapping[ServiceKey, Sequence[ExportConflict]] = {}
        self._outdated_exports: set[ServiceKey] = set()
        self._desired: dict[ServiceKey, DiscoveredService] = {}
        self.route_index = RouteIndex(
            self._exports,
            self._is_external_name,
            self._has_ready_pod,
            self._starting_pods.monotonic_s,
            parent_history,
        )
        self._dirty_services: set[ServiceKey] = set()
        self._changed_nodes: set[str] = set()
        self._changed_pods: set[ServiceKey] = set()

    def service(self, key: ServiceKey) -> KubeService | None:
        """Return a Service, whether or not it is exported."""
        return self._services.get(key)

    def cluster_services(self) -> list[ExportedKubernetesService]:
        """Return the exported Services as injected sidecars need them."""
        return [
            exported_service(self._services[key], options)
            for key, options in self._export_options.items()
            if key in self._services and not self._is_external_name(key)
        ]

    def sidecar_service(self, key: ServiceKey) -> ExportedKubernetesService | None:
        """Return a Service as injected sidecars need it, whether or not it is exported."""
        service = self._services.get(key)
        options = read_export_options(service, None)[0] if service else None
        return exported_service(service, options) if service and options else None

    def injected_pods(self) -> dict[str, set[frozenset[tuple[str, str]]]]:
        pods: dict[str, set[frozenset[tuple[str, str]]]] = {}
        for key, labels in self._labels_by_pod.items():
            if INJECTED_LABEL in labels:
                pods.setdefault(key.namespace, set()).add(frozenset(labels.items()))
        return pods

    def event_subject(self, key: ServiceKey) -> KubeEventSubject | None:
        """Return the object that configures a service's export."""
        service = self._services.get(key)
        return (
            KubeEventSubject("Service", key, service.metadata.uid)
            if service
            else self.route_index.first_invalid_object(key)
        )

    def errors_by_object(self) -> dict[KubeEventSubject, tuple[str, ...]]:
        """Return `errors`, grouped by the object that has them."""
        by_subject: dict[KubeEventSubject, dict[str, None]] = {}
        for key, messages in self.errors.items():
            route_errors = self.route_index.object_errors(key, has_service_export=key in self._exports)
            subjects = {message: subject for subject, message in route_errors}
            for message in messages:
                if subject := subjects.get(message) or self.event_subject(key):
                    by_subject.setdefault(subject, {})[message] = None
        return {subject: tuple(messages) for subject, messages in by_subject.items()}

    def warnings_by_object(self) -> dict[KubeEventSubject, tuple[str, ...]]:
        """Return the warnings about exported Ingresses and routes that lack pods or an address."""
        return {
            subject: warnings
            for warnings_by_object in self._warnings.values()
            for subject, warnings in warnings_by_object.items()
        }

    def addresses(self, key: ServiceKey) -> tuple[str, ...]:
        """Return the sorted addresses of a Service's ready endpoints."""
        addresses = {
            endpoint.addresses[0]
            for endpoint_slice in self._slices.get(key, {}).values()
            for endpoint in endpoint_slice.endpoints or ()
            if endpoint.addresses and (endpoint.conditions is None or endpoint.conditions.ready is not False)
        }
        return tuple(sorted(addresses))

    def slices(self, key: ServiceKey) -> Collection[EndpointSlice]:
        return self._slices.get(key, {}).values()

    def update_services(self, changes: Iterable[ObjectChange[KubeService]]) -> None:
        for change in changes:
            _set_or_remove(self._services, change.key, change.object)
            self._dirty_services.add(change.key)

    def update_exports(self, changes: Iterable[ObjectChange[ServiceExport]]) -> None:
        for change in changes:
            _set_or_remove(self._exports, change.key, change.object)
            self._dirty_services.add(change.key)

    def update_namespaces(self, changes: Iterable[ObjectChange[KubernetesObject]]) -> None:
        if changed := self._export_labels.update_namespaces(changes):
            self._dirty_services.update(key for key in self._services if key.namespace in changed)

    def set_conflicts(self, conflicts: Mapping[ServiceKey, Sequence[ExportConflict]]) -> None:
        """Set the export conflicts by service. Services that no manager has evaluated are absent."""
        before, self._conflicts = self._conflicts, conflicts
        self._outdated_exports.update(
            key for key in {*before, *conflicts} if before.get(key) != conflicts.get(key)
        )

    def pending_export_conditions(
        self, now_timestamp: str
    ) -> dict[ServiceKey, tuple[KubeStatusCondition, ...]]:
        """Return the new conditions of each outdated ServiceExport, as of the last `services` call."""
        pending = {}
        for key in self._outdated_exports & self._exports.keys():
            exported = key in self._desired
            conditions = export_conditions(
                self._exports[key],
                service_exists=exported or key in self._services,
                is_exported=exported,
                errors_for_message=self.errors.get(key, ()),
                conflicts=self._conflicts.get(key),
                now_timestamp=now_timestamp,
            )
            if conditions is not None:
                pending[key] = conditions
        self._outdated_exports = set(pending)  # until the API server shows them
        return pending

    def update_slices(self, changes: Iterable[ObjectChange[EndpointSlice]]) -> None:
        """Apply EndpointSlice changes, ignoring slices imported from other clusters."""
        previous_slices: dict[ServiceKey, list[EndpointSlice]] = {}
        for change in changes:
            before = self._service_by_slice.pop(change.key, None)
            if before is not None:
                previous_slices.setdefault(before, list(self.slices(before)))
                self._slices[before].pop(change.key.name, None)
                self._dirty_services.add(before)
            labels = (change.object.metadata.labels if change.object else None) or _NO_LABELS
            name = labels.get(SERVICE_NAME)
            if change.object and name and SOURCE_CLUSTER not in labels:
                owner = self._service_by_slice[change.key] = ServiceKey(change.key.namespace, name)
                previous_slices.setdefault(owner, list(self.slices(owner)))
                self._slices.setdefault(owner, {})[change.key.name] = change.object
                self._dirty_services.add(owner)
            if before is not None and not self._slices[before]:
                del self._slices[before]
        for key, slices in previous_slices.items():
            self._starting_pods.update(key, slices, self.slices(key))

    def update_nodes(self, changes: Iterable[ObjectChange[KubernetesObject]]) -> None:
        """Record node localities. A deleted node keeps its locality, because its pods are removed later."""
        for change in changes:
            if change.object is not None:
                labels = change.object.metadata.labels or _NO_LABELS
                locality = Locality(zone=labels.get(_ZONE, ""), sub_zone=labels.get(_SUB_ZONE, ""))
                if self._locality_by_node.get(change.key.name) != locality:
                    self._locality_by_node[change.key.name] = locality
                    self._changed_nodes.add(change.key.name)

    def update_pods(self, changes: Iterable[ObjectChange[KubernetesObject]]) -> None:
        """Record the pods' labels, and the ports that bypass an injected sidecar."""
        for change in changes:
            labels = (change.object.metadata.labels if change.object else None) or _NO_LABELS
            annotations = (change.object.metadata.annotations if change.object else None) or _NO_LABELS
            if EXCLUDE_INBOUND_PORTS in annotations:
                labels = {**labels, EXCLUDE_INBOUND_PORTS: annotations[EXCLUDE_INBOUND_PORTS]}
            if self._labels_by_pod.get(change.key) != (labels if change.object else None):
                _set_or_remove(self._labels_by_pod, change.key, labels if change.object else None)
                self._changed_pods.add(change.key)

    def seconds_until_expiry(self) -> float | None:
        """Return the time after which `services` may change without an update."""
        timers = self._starting_pods, self.route_index.released_addresses
        return min(
            (wait for timer in timers if (wait := timer.seconds_until_expiry()) is not None), default=None
        )

    def all_services(self) -> DiscoveredServices:
        """Return all desired services, even if nothing changed since the last call."""
        return self.services() or dict(self._desired)

    def services(self) -> DiscoveredServices | None:
        """Return all desired services, or None if nothing changed since the last call."""
        if self._changed_nodes or self._changed_pods:
            self._dirty_services.update(key for key in self._desired if self._has_changed_node_or_pod(key))
            self._changed_nodes, self._changed_pods = set(), set()
        dirty = self._dirty_services  # cleared last, so that an error loses no change
        dirty |= self.route_index.pop_changed_services() | self._starting_pods.pop_expired()
        dirty.update([user for key in dirty for user in self.route_index.services_using(key)])
        dirty.update([other for key in dirty for other in self.route_index.services_sharing_hosts(key)])
        before = {key: self._desired.get(key) for key in dirty}
        built = {key: self._build_desired_service(key) for key in dirty}
        for backend, host in added_backends(before, built, self._has_ready_pod):
            self._starting_pods.add_backend(backend, host)
        changed = False
        for key, after in built.items():
            if after and after.host_routes:
                after = replace(after, host_routes=tuple(map(self._with_new_backends, after.host_routes)))
            _set_or_remove(self._desired, key, after)
            changed |= before[key] != after
        self._outdated_exports |= dirty
        self._dirty_services = set()
        return dict(self._desired) if changed else None

    def _with_new_backends(self, route: HostRoute) -> HostRoute:
        new = {
            name
            for name in route.backing_services
            if self._starting_pods.is_new_backend(ServiceKey.parse(name), route.host)
        }
        return replace(route, optional_services=route.optional_services | new) if new else route

    def _has_ready_pod(self, key: ServiceKey) -> bool:
        return key in self._services and any(
            endpoint.conditions is None or endpoint.conditions.ready is not False
            for endpoint_slice in self.slices(key)
            for endpoint in endpoint_slice.endpoints or ()
        )

    def _has_changed_node_or_pod(self, key: ServiceKey) -> bool:
        """Return whether a changed node or pod backs an endpoint of the service."""
        service = self._desired[key]
        names = {
            *service.backing_services,
            *(other.backing_service for other in service.other_backend_endpoints),
        }
        return any(
            endpoint.node_name in self._changed_nodes
            or pod_key(backing.namespace, endpoint) in self._changed_pods
            for backing in (key, *map(ServiceKey.parse, names))
            for endpoint_slice in self._slices.get(backing, {}).values()
            for endpoint in endpoint_slice.endpoints or ()
        )

    def _build_desired_service(self, key: ServiceKey) -> DiscoveredService | None:
        """Build a service from an exported Service, exported hosts, or both. With both, only the Service's
        endpoints decide its health, and clients are sent to the load balancers of the hosts.
        """
        service = self._read_service(key)
        exported_hosts = self.route_index.exported_hosts(key, has_service_export=key in self._exports)
        errors = (
            *self.errors.get(key, ()),
            *self.route_index.error_messages(key, has_service_export=key in self._exports),
        )
        _set_or_remove(self.errors, key, errors or None)
        warnings = {
            subject: messages
            for subject, parsed in self.route_index.exported_objects(key).items()
            if (messages := tuple(self._object_warnings(subject.kind, parsed)))
        }
        _set_or_remove(self._warnings, key, warnings or None)
        if exported_hosts is None:
            return service
        if service is not None:
            return replace(
                service,
                load_balancers=exported_hosts.load_balancers,
                exposed_hosts=exported_hosts.exposed_hosts,
                signal_queries=service.signal_queries or exported_hosts.signal_queries,
                host_routes=exported_hosts.host_routes,
                other_backend_endpoints=self._backend_endpoints(
                    backend for backend in exported_hosts.backends if backend.service != key
                ),
            )
        return self._service_from_hosts(key, exported_hosts)

    def _service_from_hosts(self, key: ServiceKey, exported_hosts: GlobalServiceHosts) -> DiscoveredService:
        """Build a client-only service from all the backend Services of its hosts."""
        return DiscoveredService(
            key=key,
            ports=(exported_hosts.port,),
            endpoints=self._backend_endpoints(exported_hosts.backends),
            probe=exported_hosts.probe,
            signal_queries=exported_hosts.signal_queries,
            load_balancers=exported_hosts.load_balancers,
            exposed_hosts=exported_hosts.exposed_hosts,
            backing_services=tuple({str(backend.service): None for backend in exported_hosts.backends}),
            host_routes=exported_hosts.host_routes,
        )

    def _backend_endpoints(self, backends: Iterable[BackendServiceRef]) -> tuple[DiscoveredEndpoint, ...]:
        return tuple(
            replace(endpoint, backing_service=name)
            for name, backend in {str(backend.service): backend for backend in backends}.items()
            for endpoint in self._endpoints(backend)
        )

    def _object_warnings(self, kind: str, parsed: RouteHostsAndBackends) -> Iterator[str]:
        """Say only what holds in this cluster. The agent does not know which object decides a host in DNS."""
        if not parsed.load_balancers:
            owner = "Ingress" if kind == "Ingress" else "route's Gateway"
            yield (
                f"the {owner} has no address in its status, and DNS needs one; "
                f"check its controller, or set the annotation {ADDRESS}"
            )
        required = {backend for host in parsed.hosts for backend in parsed.required_backends(host)}
        for backend in filter(required.__contains__, parsed.backends):
            if not (self._is_external_name(backend.service) or self._endpoints(backend)):
                exists = backend.service in self._services
                problem = f"has no pods for port {backend.port}" if exists else "does not exist"
                yield f"backend Service {backend.service} {problem}, so its requests fail in this cluster"

    def _is_external_name(self, key: ServiceKey) -> bool:
        """Return whether a Service is an ExternalName, whose health the cluster does not know."""
        service = self._services.get(key)
        return service is not None and service.spec.type == "ExternalName"

    def _endpoints(self, backend: BackendServiceRef) -> tuple[DiscoveredEndpoint, ...]:
        service = self._services.get(backend.service)
        if service is None:
            return ()
        port = next((port for port in service.spec.ports if backend.port in (port.port, port.name)), None)
        if port is None:
            return ()
        slices = slices_of_ip_family(service, self.slices(backend.service), keep_all_ip_families=False)
        return self._read_endpoints(backend.service, [port.name], slices)

    def _read_endpoints(
        self, key: ServiceKey, port_names: Sequence[str], slices: Iterable[EndpointSlice]
    ) -> tuple[DiscoveredEndpoint, ...]:
        starting = self._starting_pods.addresses(key)
        return read_endpoints(
            key.namespace, port_names, slices, self._locality_by_node, self._labels_by_pod, starting
        )

    def _read_service(self, key: ServiceKey) -> DiscoveredService | None:
        service = self._services.get(key)
        if service is None or not (self._export_labels.is_exported(service) or key in self._exports):
            self.errors.pop(key, None)
            self._export_options.pop(key, None)
            return None
        options, errors = read_export_options(
            service, self._export_options.get(key), self._external_name_domains
        )
        export = self._exports.get(key)
        metadata = exported_metadata(export)
        _set_or_remove(self._export_options, key, options)
        _set_or_remove(
            self.errors,
            key,
            (
                *errors,
                *metadata.validation_errors,
                *self._address_errors(service),
                *interception_errors(service),
            )
            or None,
        )
        if options is None:
            return None
        headless = service.spec.cluster_ip == HEADLESS
        slices = slices_of_ip_family(service, self.slices(key), keep_all_ip_families=headless)
        others = [
            port for port in service.spec.ports if port.protocol == "TCP" and port != options.primary_port
        ]
        ports = (options.primary_port, *others)
        if self._is_external_name(key):
            endpoints: tuple[DiscoveredEndpoint, ...] = (external_name_endpoint(service, ports),)
        else:
            endpoints = self._read_endpoints(key, [port.name for port in ports], slices)
        return DiscoveredService(
            key=key,
            ports=tuple(
                ServicePort(
                    name=port.name or protocol_of(port).lower(), port=port.port, protocol=protocol_of(port)
                )
                for port in ports
            ),
            endpoints=endpoints,
            has_invalid_probe=options.has_invalid_probe,
            probe=options.probe,
            signal_queries=options.signal_queries,
            headless=headless,
            export=build_export(service, export, metadata),
            load_balancers=load_balancers(service, options.primary_port.port)
            if self._publishes_addresses
            else None,
        )

    def _address_errors(self, service: KubeService) -> tuple[str, ...]:
        if has_address_annotation(service) and not self._publishes_addresses:
            return (f"annotation {ADDRESS}: is ignored; add `service` to `hosts` in the agent's settings",)
        return address_errors(service)


def _set_or_remove[T](mapping: dict[ServiceKey, T], key: ServiceKey, value: T | None) -> None:
    if value is None:
        mapping.pop(key, None)
    else:
        mapping[key] = value
