# SPDX-License-Identifier: Apache-2.0
"""Indexes exported Ingresses and routes by GlobalService.

An object is exported by the label `gtm.internal/export: "true"` on itself or its parent Gateway, or by a
ServiceExport named after its GlobalService. The label `"false"` on the object overrides both. The
GlobalService has the object's namespace and name. An annotation can set another name, to combine objects.

A route never uses a Gateway that is labelled `"false"`. A route that only a Gateway exports uses only its
exported Gateways. The temporary objects of cert-manager's HTTP-01 solver are never exported.
"""

import re
from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import dataclass, replace

import msgspec

from gtm.kubernetes.objects import KubernetesObject, ObjectChange
from gtm.model.document_base import LABEL
from gtm.model.hosts.ownership import SUCCESSOR
from gtm.model.ids import ServiceKey
from gtm.model.report import BackendPath, Exposure, HostSuccessor, ServicePort, UnresolvedParent
from gtm_agent.kubernetes.events import KubeEventSubject
from gtm_agent.kubernetes.ingress_types import Ingress, KubeGateway, KubeListenerSet, KubeRoute
from gtm_agent.services import HostRoute, LoadBalancerAddress, ProbeSpec, RequestPath
from gtm_agent.signal_settings import SignalQueries
from gtm_agent.sources.kubernetes._released_addresses import ReleasedAddresses
from gtm_agent.sources.kubernetes._route_parents import ParentHistory, ParentKey, resolve_parents
from gtm_agent.sources.kubernetes.annotations import (
    ADDRESS,
    address_errors,
    has_address_annotation,
    read_http_exemption,
    read_probe,
    read_signals,
)
from gtm_agent.sources.kubernetes.route_parser import (
    HTTP,
    HTTPS,
    BackendServiceRef,
    RouteHostsAndBackends,
    read_ingress,
    read_route,
    redirect_hosts,
)

EXPORT = "gtm.internal/export"
SERVICE = "gtm.internal/service"
"""Annotation that names the object's GlobalService in the same namespace. The default is its own name."""
_ACME_SOLVER = "acme.cert-manager.io/http01-solver"

RouteObjectKey = tuple[str, ServiceKey]
"""Kind and name of an object."""
ObjectError = tuple[KubeEventSubject, str]
"""A validation error and the object that has it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _RouteIndexEntry:
    """A parsed object.

    `export_label_value` is its own or its Gateway's; `is_own_export_label_true` reflects only its own.
    """

    global_service: ServiceKey
    object_uid: str
    creation_timestamp: str
    parsed_route: RouteHostsAndBackends
    probe: ProbeSpec | None
    export_label_value: bool | None
    is_own_export_label_true: bool
    errors: tuple[str, ...]
    address_annotation_errors: tuple[ObjectError, ...] = ()
    signal_queries: SignalQueries | None = None
    successor: str = ""
    is_exempt_from_http_check: bool = False
    unresolved_parents: tuple[str, ...] = ()

    def is_exported(self, has_service_export: bool) -> bool:
        """Return whether the object is exported. A label overrides a ServiceExport."""
        return has_service_export if self.export_label_value is None else self.export_label_value


@dataclass(frozen=True, slots=True, kw_only=True)
class GlobalServiceHosts:
    """The combined hosts, load balancers and backends of a GlobalService's exported objects."""

    exposed_hosts: Exposure
    load_balancers: tuple[LoadBalancerAddress, ...]
    backends: tuple[BackendServiceRef, ...]
    port: ServicePort
    probe: ProbeSpec | None
    signal_queries: SignalQueries | None = None
    host_routes: tuple[HostRoute, ...] = ()


class RouteIndex:
    """An index of Ingresses, Gateways, ListenerSets and routes. The `update_…` methods apply changes.

    `service_exports` is a live view of the cluster's ServiceExports.
    """

    def __init__(
        self,
        service_exports: Container[ServiceKey] = (),
        is_external_name: Callable[[ServiceKey], bool] = lambda _: False,
        has_ready_pod: Callable[[ServiceKey], bool] = lambda _: True,
        monotonic_s: Callable[[], float] = lambda: 0.0,
        parent_history: ParentHistory | None = None,
    ) -> None:
        self._has_ready_pod = has_ready_pod
        self.released_addresses = ReleasedAddresses(monotonic_s)
        self._unaccepted: set[RouteObjectKey] = set()
        """The objects that still had no address when those of their predecessor expired."""
        self._service_exports = service_exports
        self._is_external_name = is_external_name
        self._entries_by_host: dict[tuple[str, str], dict[RouteObjectKey, _RouteIndexEntry]] = {}
        """By namespace and host."""
        self._gateways: dict[ServiceKey, KubeGateway] = {}
        self._gateway_errors: dict[ServiceKey, tuple[ObjectError, ...]] = {}
        self._listener_sets: dict[ParentKey, KubeListenerSet] = {}
        self._routes: dict[RouteObjectKey, KubeRoute] = {}
        self._parents = parent_history or ParentHistory()
        self._entries: dict[RouteObjectKey, _RouteIndexEntry] = {}
        self._entries_by_service: dict[ServiceKey, dict[RouteObjectKey, _RouteIndexEntry]] = {}
        self._services_by_backend: dict[ServiceKey, dict[RouteObjectKey, ServiceKey]] = {}
        self._changed_services: set[ServiceKey] = set()

    def update_ingresses(self, changes: Iterable[ObjectChange[Ingress]]) -> None:
        for change in changes:
            parsed = read_ingress(change.object) if change.object else None
            errors = _address_errors("Ingress", change.object) if change.object else ()
            self._put(("Ingress", change.key), change.object, parsed, None, errors)

    def update_gateways(self, changes: Iterable[ObjectChange[KubeGateway]]) -> None:
        """Apply Gateway changes and parse the attached routes again."""
        changed: set[ParentKey] = set()
        for change in changes:
            changed.add(("Gateway", change.key))
            before = self._gateways.pop(change.key, None)
            self._gateway_errors.pop(change.key, None)
            if (gateway := change.object) is None:
                continue
            if errors := _address_errors("Gateway", gateway):
                self._gateway_errors[change.key] = errors
                gateway = _with_address_annotation_of(before, gateway) if before else gateway
            self._gateways[change.key] = gateway
        self._read_routes_of(changed)

    def update_listener_sets(self, kind: str, changes: Iterable[ObjectChange[KubeListenerSet]]) -> None:
        changed: set[ParentKey] = set()
        for change in changes:
            changed.add((kind, change.key))
            if change.object is None:
                self._listener_sets.pop((kind, change.key), None)
            else:
                self._listener_sets[kind, change.key] = change.object
        self._read_routes_of(changed)

    def _read_routes_of(self, changed: set[ParentKey]) -> None:
        for object_key, route in self._routes.items():
            if self._parents.current(object_key).involves(changed):
                self._read_route(object_key, route)

    def update_routes(self, object_kind: str, changes: Iterable[ObjectChange[KubeRoute]]) -> None:
        for change in changes:
            object_key = (object_kind, change.key)
            if change.object is None:
                self._routes.pop(object_key, None)
                self._parents.forget(object_key)
                self._put(object_key, None, None, None)
            else:
                self._routes[object_key] = change.object
                self._read_route(object_key, change.object)

    def pop_changed_services(self) -> set[ServiceKey]:
        """Return the GlobalServices affected by changes since the last call."""
        self._parents.finish_listing()
        for host in self.released_addresses.pop_expired():
            for object_key, entry in self._entries_by_host.get(host, {}).items():
                self._changed_services.add(entry.global_service)
                if not (entry.parsed_route.load_balancers or self._has_address(*host)):
                    self._unaccepted.add(object_key)
        touched, self._changed_services = self._changed_services, set()
        return touched

    def services_using(self, backend_kube_service: ServiceKey) -> Iterable[ServiceKey]:
        """Return the GlobalServices that use a Service as a backend."""
        return self._services_by_backend.get(backend_kube_service, {}).values()

    def services_sharing_hosts(self, key: ServiceKey) -> set[ServiceKey]:
        """Return the GlobalServices of the same namespace that have one of this service's hosts."""
        return {
            other.global_service
            for entry in self._entries_by_service.get(key, {}).values()
            for host in entry.parsed_route.hosts
            for other in self._entries_by_host[key.namespace, host].values()
        }

    def objects_serving(self, key: ServiceKey, host: str) -> list[KubeEventSubject]:
        """Return the exported objects of a GlobalService that list a host."""
        return [
            KubeEventSubject(*object_key, entry.object_uid)
            for object_key, entry in sorted(self._entries_by_host.get((key.namespace, host), {}).items())
            if entry.global_service == key and entry.is_exported(key in self._service_exports)
        ]

    def exported_objects(self, key: ServiceKey) -> dict[KubeEventSubject, RouteHostsAndBackends]:
        """Return the exported objects of a GlobalService that have hosts."""
        return {
            KubeEventSubject(*object_key, entry.object_uid): entry.parsed_route
            for object_key, entry in self._entries_by_service.get(key, {}).items()
            if entry.parsed_route.hosts and entry.is_exported(key in self._service_exports)
        }

    def exported_hosts(self, key: ServiceKey, *, has_service_export: bool) -> GlobalServiceHosts | None:
        """Combine a GlobalService's objects. `has_service_export` means that a ServiceExport has its name."""
        exported = [
            (kind, entry)
            for (kind, name), entry in sorted(self._entries_by_service.get(key, {}).items())
            if entry.is_exported(has_service_export)
            and entry.parsed_route.hosts
            and (kind, name) not in self._unaccepted
        ]
        borrowed = [pair for _, entry in exported for pair in self._behind_alb_actions(entry)]
        served = [
            (entry, routes)
            for kind, entry in (*exported, *borrowed)
            if (routes := tuple(self._host_routes(kind, entry)))
        ]
        if not served:
            return None
        served.sort(key=lambda item: (item[0].creation_timestamp, item[0].parsed_route.hosts))
        entries = [entry for entry, _ in served]
        host_routes = tuple(route for _, routes in served for route in routes)
        has_tls = any(entry.parsed_route.has_tls for entry in entries)
        successors = {
            HostSuccessor(route.host, entry.successor)
            for entry, routes in served
            for route in routes
            if entry.successor
        }
        unresolved = {
            UnresolvedParent(route.host, parent)
            for entry, routes in served
            for parent in entry.unresolved_parents
            for route in routes
        }
        return GlobalServiceHosts(
            exposed_hosts=Exposure(
                since=entries[0].creation_timestamp,
                hosts=tuple(sorted({route.host for route in host_routes})),
                successors=tuple(sorted(successors)),
                unresolved_parents=tuple(sorted(unresolved)),
            ),
            load_balancers=tuple(
                sorted({balancer for route in host_routes for balancer in route.load_balancers})
            ),
            backends=self._pod_backends(
                dict.fromkeys(backend for entry in entries for backend in entry.parsed_route.backends)
            ),
            port=ServicePort(name="https" if has_tls else "http", port=HTTPS if has_tls else HTTP),
            probe=next((entry.probe for entry in entries if entry.probe), None),
            signal_queries=next((entry.signal_queries for entry in entries if entry.signal_queries), None),
            host_routes=host_routes,
        )

    def _behind_alb_actions(self, entry: _RouteIndexEntry) -> Iterator[tuple[str, _RouteIndexEntry]]:
        """Give an Ingress that has only ALB actions the backends of the other objects for its hosts.

        Its service may be the one that DNS answers for the host, so it must stay, and fail with their pods.
        """
        if not entry.parsed_route.has_alb_action or self._pod_backends(entry.parsed_route.backends):
            return
        for host in entry.parsed_route.hosts:
            for (kind, _), other in sorted(
                self._entries_by_host[entry.global_service.namespace, host].items()
            ):
                parsed = other.parsed_route
                if (
                    other.global_service != entry.global_service
                    and other.is_exported(other.global_service in self._service_exports)
                    and self._pod_backends(parsed.backends)
                ):
                    backends = parsed.backends_by_host.get(host, parsed.backends)
                    yield kind, replace(entry, parsed_route=replace(parsed, hosts=(host,), backends=backends))

    def _host_routes(self, object_kind: str, entry: _RouteIndexEntry) -> Iterator[HostRoute]:
        parsed = entry.parsed_route
        if not (parsed.backends or parsed.needs_no_backend):
            return
        has_pods = bool(self._pod_backends(parsed.backends))
        namespace = entry.global_service.namespace
        for host in parsed.hosts:
            # An object without pods is always healthy, so it must not compete with one that can fail.
            if not has_pods and self._is_served_by_pods(namespace, host):
                continue
            is_checked = object_kind in {"Ingress", "HTTPRoute"} and not self._is_exempt(namespace, host)
            backends = parsed.backends_by_host.get(host, parsed.backends)
            pod_backends = self._pod_backends(backends)
            names = tuple(str(backend.service) for backend in pod_backends)
            released = self.released_addresses.get((namespace, host))
            addresses = released if released and not self._has_address(namespace, host) else parsed
            paths = {
                BackendPath(path=path.path, backend=str(backend.service))
                for path in parsed.paths_by_host[host]
                for backend in self._pod_backends(path.backends)
            }
            yield HostRoute(
                host=host,
                load_balancers=addresses.load_balancers_of(host),
                tls_load_balancers=addresses.tls_load_balancers,
                backing_services=names,
                # A check through an ExternalName would keep an application from scaling to zero with KEDA.
                allows_http_checks=is_checked
                and pod_backends == backends
                and self._can_request_root(namespace, host),
                paths=tuple(sorted(paths)),
                optional_services=frozenset(names).difference(
                    str(backend.service) for backend in parsed.required_backends(host)
                ),
                request_paths=self._request_paths(namespace, host, parsed) if is_checked else (),
            )

    def _is_exempt(self, namespace: str, host: str) -> bool:
        """One annotated object is enough, because the path that a check requests may be routed by any."""
        return any(
            entry.is_exempt_from_http_check
            and entry.is_exported(entry.global_service in self._service_exports)
            for entry in self._entries_by_host[namespace, host].values()
        )

    def _can_request_root(self, namespace: str, host: str) -> bool:
        """Return whether the response to `GET /` would tell the truth about the ingress.

        Without ready pods behind it, that request fails at a working ingress. A load balancer's own response
        passes in front of a dead one.
        """
        roots = [
            path
            for parsed in self._exported_routes(namespace, host)
            for path in parsed.paths_by_host[host]
            if path.is_root
        ]
        services = {backend.service for path in roots for backend in path.backends}
        return all(map(self._has_ready_pod, services)) if services else not roots

    def _request_paths(
        self, namespace: str, host: str, parsed: RouteHostsAndBackends
    ) -> tuple[RequestPath, ...]:
        """Return the paths of an object that only ready pods answer, even if other objects list them too."""
        candidates = [
            path
            for path in parsed.paths_by_host[host]
            if path.request_path and not (path.is_root or path.is_optional)
        ]
        unusable = {
            path.path
            for other in (self._exported_routes(namespace, host) if candidates else ())
            for path in other.paths_by_host[host]
            if not path.is_canary and not self._are_ready_pods(path.backends)
        }
        return tuple(
            RequestPath(path.request_path, tuple(str(backend.service) for backend in path.backends))
            for path in candidates
            if path.path not in unusable
        )

    def _are_ready_pods(self, backends: tuple[BackendServiceRef, ...]) -> bool:
        are_ready = all(self._has_ready_pod(backend.service) for backend in backends)
        return bool(backends) and are_ready and self._pod_backends(backends) == backends

    def _pod_backends(self, backends: Iterable[BackendServiceRef]) -> tuple[BackendServiceRef, ...]:
        return tuple(backend for backend in backends if not self._is_external_name(backend.service))

    def _is_served_by_pods(self, namespace: str, host: str) -> bool:
        return any(self._pod_backends(parsed.backends) for parsed in self._exported_routes(namespace, host))

    def _has_address(self, namespace: str, host: str) -> bool:
        return any(parsed.load_balancers_of(host) for parsed in self._exported_routes(namespace, host))

    def _exported_routes(self, namespace: str, host: str) -> Iterator[RouteHostsAndBackends]:
        for entry in self._entries_by_host[namespace, host].values():
            if entry.is_exported(entry.global_service in self._service_exports):
                yield entry.parsed_route

    def error_messages(self, key: ServiceKey, *, has_service_export: bool = False) -> tuple[str, ...]:
        """Return the messages of `object_errors`."""
        return tuple(message for _, message in self.object_errors(key, has_service_export=has_service_export))

    def object_errors(self, key: ServiceKey, *, has_service_export: bool) -> list[ObjectError]:
        """Return the validation errors of the objects that have the export label themselves, and the address
        errors of all exported objects and their Gateways.
        """
        errors: list[ObjectError] = []
        for (kind, name), entry in sorted(self._entries_by_service.get(key, {}).items()):
            if entry.is_own_export_label_true:
                errors += [
                    (KubeEventSubject(kind, name, entry.object_uid), message) for message in entry.errors
                ]
            if entry.is_exported(has_service_export):
                errors += entry.address_annotation_errors
        return [
            (subject, f"{subject.kind} {subject.object_key}: {message}")
            for subject, message in dict.fromkeys(errors)
        ]

    def first_invalid_object(self, key: ServiceKey) -> KubeEventSubject | None:
        """Return the first object that has validation errors."""
        invalid = (
            (object_key, entry)
            for object_key, entry in sorted(self._entries_by_service.get(key, {}).items())
            if entry.errors
        )
        return next((KubeEventSubject(kind, name, entry.object_uid) for (kind, name), entry in invalid), None)

    def _read_route(self, object_key: RouteObjectKey, route: KubeRoute) -> None:
        previous = self._parents.previous(object_key, route.metadata.uid)
        parents = resolve_parents(route, self._gateways, self._listener_sets, previous)
        self._parents.record(object_key, route.metadata.uid, parents)
        labels = {each.gateway: _export_label(self._gateways[each.gateway]) for each in parents.attachments}
        is_gateway_exported = any(labels.values())
        needs_exported_parent = is_gateway_exported and _export_label(route) is None
        gateways = {
            parent: self._gateways[parent]
            for parent, label in labels.items()
            if label or (label is None and not needs_exported_parent)
        }
        used = [each for each in parents.attachments if each.gateway in gateways]
        parsed = read_route(route, [(gateways[each.gateway], each.listeners) for each in used])
        if not parsed.hosts and False in labels.values():
            parsed = replace(parsed, errors=(*parsed.errors, f'its Gateway has the label {EXPORT}: "false"'))
        if not parents.attachments and parents.unresolved:
            names = ", ".join(f"{kind} {key}" for kind, key in sorted(parents.unresolved))
            parsed = replace(parsed, errors=(*parsed.errors, f"the agent finds no Gateway for {names}"))
        if needs_exported_parent and redirect_hosts(route) == {""}:
            # A shared redirect to HTTPS would otherwise claim the hosts that other namespaces serve.
            parsed = replace(parsed, needs_no_backend=False)
        errors = [error for parent in gateways for error in self._gateway_errors.get(parent, ())]
        if has_address_annotation(route):
            subject = KubeEventSubject(*object_key, route.metadata.uid)
            errors.append((subject, f"annotation {ADDRESS}: is ignored on a route; set it on the Gateway"))
        self._put(object_key, route, parsed, is_gateway_exported or None, tuple(errors))

    def _put(
        self,
        object_key: RouteObjectKey,
        kube_object: KubernetesObject | None,
        parsed_route: RouteHostsAndBackends | None,
        gateway_export_label: bool | None,
        address_annotation_errors: tuple[ObjectError, ...] = (),
    ) -> None:
        before = self._entries.pop(object_key, None)
        if before is not None:
            self._changed_services.add(before.global_service)
            was_exported = before.is_exported(before.global_service in self._service_exports)
            for host in before.parsed_route.hosts:
                if was_exported and before.parsed_route.load_balancers_of(host):
                    self.released_addresses.add((before.global_service.namespace, host), before.parsed_route)
                others = self._entries_by_host[before.global_service.namespace, host]
                del others[object_key]
                self._changed_services.update(other.global_service for other in others.values())
                if not others:
                    del self._entries_by_host[before.global_service.namespace, host]
            self._entries_by_service[before.global_service].pop(object_key)
            for backend in before.parsed_route.backends:
                self._services_by_backend[backend.service].pop(object_key, None)
        if parsed_route is None or parsed_route.load_balancers:
            self._unaccepted.discard(object_key)
        if kube_object is None or parsed_route is None:
            return
        own_label = _export_label(kube_object)
        export_label = gateway_export_label if own_label is None else own_label
        after = _build_entry(object_key, kube_object, parsed_route, before, export_label)
        blocking = self._parents.current(object_key).blocking
        self._entries[object_key] = after = replace(
            after,
            address_annotation_errors=address_annotation_errors,
            unresolved_parents=tuple(f"{kind} {key}" for kind, key in sorted(blocking)),
        )
        self._entries_by_service.setdefault(after.global_service, {})[object_key] = after
        self._changed_services.add(after.global_service)
        for host in after.parsed_route.hosts:
            self._entries_by_host.setdefault((after.global_service.namespace, host), {})[object_key] = after
            if self._has_address(after.global_service.namespace, host):
                self.released_addresses.discard((after.global_service.namespace, host))
        for backend in parsed_route.backends:
            self._services_by_backend.setdefault(backend.service, {})[object_key] = after.global_service


def _address_errors(object_kind: str, kube_object: KubernetesObject) -> tuple[ObjectError, ...]:
    subject = KubeEventSubject(object_kind, kube_object.metadata.key, kube_object.metadata.uid)
    return tuple((subject, message) for message in address_errors(kube_object))


def _with_address_annotation_of(previous_gateway: KubeGateway, gateway: KubeGateway) -> KubeGateway:
    """Restore the previous annotation, so that a route with several Gateways keeps this one's addresses."""
    previous = (previous_gateway.metadata.annotations or {}).get(ADDRESS, "")
    metadata = msgspec.structs.replace(gateway.metadata, annotations={ADDRESS: previous})
    return msgspec.structs.replace(gateway, metadata=metadata)


def _export_label(kube_object: KubernetesObject | None) -> bool | None:
    labels = (kube_object.metadata.labels if kube_object else None) or {}
    if labels.get(_ACME_SOLVER) == "true":
        return False
    return labels[EXPORT] == "true" if EXPORT in labels else None


def _missing_host_or_backend(parsed_route: RouteHostsAndBackends) -> Iterator[str]:
    """Yield the reason why a valid object serves nothing."""
    if not (parsed_route.hosts and (parsed_route.backends or parsed_route.needs_no_backend)):
        yield f"has no {'backend Service' if parsed_route.hosts else 'host'}, so it isn't exported"


def _build_entry(
    object_key: RouteObjectKey,
    kube_object: KubernetesObject,
    parsed_route: RouteHostsAndBackends,
    previous_entry: _RouteIndexEntry | None,
    export_label_value: bool | None,
) -> _RouteIndexEntry:
    """Build an object's entry. Previous values replace an empty status or an invalid annotation."""
    key = object_key[1]
    errors = [*parsed_route.errors, *_missing_host_or_backend(parsed_route)]
    name = (kube_object.metadata.annotations or {}).get(SERVICE, key.name)
    if not re.match(LABEL, name):
        error = f"{name[:70]!r} isn't a DNS label (RFC 1123); name the GlobalService"
        errors.append(f"{error} by the annotation {SERVICE}")
        if previous_entry:
            name = previous_entry.global_service.name
        else:
            parsed_route = replace(parsed_route, hosts=())
    if not parsed_route.load_balancers and previous_entry is not None:
        previous = previous_entry.parsed_route
        parsed_route = replace(
            parsed_route,
            load_balancers=previous.load_balancers,
            load_balancers_by_host=previous.load_balancers_by_host,
            tls_load_balancers=previous.tls_load_balancers,
        )
    probe, error = read_probe(kube_object, previous_entry.probe if previous_entry else None)
    signals, signals_error = read_signals(
        kube_object, previous_entry.signal_queries if previous_entry else None
    )
    successor = (kube_object.metadata.annotations or {}).get(SUCCESSOR, "").strip()
    if successor and not re.match(LABEL, successor):
        errors.append(f"annotation {SUCCESSOR}: {successor[:70]!r} must be the name of a namespace")
        successor = ""
    is_exempt, exemption_error = read_http_exemption(
        kube_object, was_exempt=previous_entry is not None and previous_entry.is_exempt_from_http_check
    )
    return _RouteIndexEntry(
        is_exempt_from_http_check=is_exempt,
        successor=successor,
        global_service=ServiceKey(key.namespace, name),
        object_uid=kube_object.metadata.uid,
        creation_timestamp=kube_object.metadata.creation_timestamp,
        parsed_route=parsed_route,
        probe=probe,
        signal_queries=signals,
        export_label_value=export_label_value,
        is_own_export_label_true=_export_label(kube_object) is True,
        errors=(*errors, *filter(None, (error, signals_error, exemption_error))),
    )
