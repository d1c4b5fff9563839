# SPDX-License-Identifier: Apache-2.0
"""The Kubernetes source, which watches services and endpoints on the cluster's API server.

It reports once every kind is listed, then shortly after each change. The last known state stays in effect
while the API server is unavailable.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

from prometheus_client import CollectorRegistry, Gauge

from gtm.kubernetes.client import KubernetesApi
from gtm.kubernetes.informer import Informer, InformerMetrics, WatchedResource
from gtm.kubernetes.objects import KubernetesObject, ObjectChange
from gtm.model.ids import ServiceKey
from gtm.model.interception import ExportedKubernetesService
from gtm.model.multicluster_service import ExportConflict
from gtm.model.problem import Problem
from gtm.model.process_alert import AlertKind
from gtm.runtime.waiting import wait_for_event
from gtm_agent.kubernetes.core_types import EndpointSlice, KubeService
from gtm_agent.kubernetes.events import KubeEventSubject
from gtm_agent.kubernetes.ingress_types import Ingress, KubeGateway, KubeListenerSet, KubeRoute
from gtm_agent.kubernetes.service_export import ServiceExport
from gtm_agent.kubernetes.service_import import IMPORTED_LABEL, derived_service_name
from gtm_agent.services import DiscoveredServices
from gtm_agent.sources.kubernetes._route_parents import ParentHistory
from gtm_agent.sources.kubernetes._starting_pods import StartingPods
from gtm_agent.sources.kubernetes.route_index import EXPORT
from gtm_agent.sources.kubernetes.services import KubernetesInventory
from gtm_agent.sources.kubernetes.status_writer import ExportStatusWriter

BATCH_WINDOW_S = 0.01
"""Changes within this time are batched, because deleting a pod changes several slices."""

SERVICES = WatchedResource(
    "services", ("/api/v1/services",), KubeService, keep_on_mass_deletion=True, never_empty=True
)
SLICES = WatchedResource(
    "endpointslices",
    ("/apis/discovery.k8s.io/v1/endpointslices",),
    EndpointSlice,
    keep_on_mass_deletion=True,
    never_empty=True,
)
NODES = WatchedResource("nodes", ("/api/v1/nodes",), KubernetesObject, metadata_only=True)
PODS = WatchedResource("pods", ("/api/v1/pods",), KubernetesObject, metadata_only=True)
EXPORTS = WatchedResource(
    "serviceexports",
    tuple(f"/apis/multicluster.x-k8s.io/{version}/serviceexports" for version in ("v1beta1", "v1alpha1")),
    ServiceExport,
    keep_on_mass_deletion=True,
    may_be_absent=True,
)
_EXPORTED_NAMESPACES = WatchedResource(
    "exported-namespaces",
    ("/api/v1/namespaces",),
    KubernetesObject,
    metadata_only=True,
    keep_on_mass_deletion=True,
    label_selector=f"{EXPORT}=true",
    may_be_forbidden=True,
)


_GATEWAY_API = "/apis/gateway.networking.k8s.io"
INGRESSES = WatchedResource(
    "ingresses", ("/apis/networking.k8s.io/v1/ingresses",), Ingress, keep_on_mass_deletion=True
)
GATEWAYS = WatchedResource(
    "gateways",
    tuple(f"{_GATEWAY_API}/{version}/gateways" for version in ("v1", "v1beta1")),
    KubeGateway,
    keep_on_mass_deletion=True,
    may_be_absent=True,
)
_LISTENER_SETS = {
    kind: WatchedResource(
        f"{kind.lower()}s",
        (f"{api}/{kind.lower()}s",),
        KubeListenerSet,
        keep_on_mass_deletion=True,
        may_be_absent=True,
        missing_crd_poll_s=30,
        may_be_forbidden=True,
    )
    for kind, api in {
        "ListenerSet": f"{_GATEWAY_API}/v1",
        "XListenerSet": "/apis/gateway.networking.x-k8s.io/v1alpha1",
    }.items()
}
ROUTES = {
    kind: WatchedResource(
        f"{kind.lower()}s",
        tuple(f"{_GATEWAY_API}/{version}/{kind.lower()}s" for version in versions),
        KubeRoute,
        keep_on_mass_deletion=True,
        may_be_absent=True,
    )
    for kind, versions in {
        "HTTPRoute": ("v1", "v1beta1"),
        "GRPCRoute": ("v1", "v1alpha2"),
        "TLSRoute": ("v1", "v1alpha3", "v1alpha2"),
    }.items()
}


class KubernetesSource:
    """Reports nothing until the API server responds, so a restarted agent keeps its stored reports.

    `kinds_to_publish_addresses_of` lists the kinds whose hosts and addresses are exported, as in the
    settings.
    """

    def __init__(
        self,
        api: KubernetesApi,
        registry: CollectorRegistry,
        kinds_to_publish_addresses_of: Collection[str] = (),
        external_name_domains: Sequence[str] = (),
        state_dir: Path | None = None,
    ) -> None:
        self._api = api
        self._starting_pods = (
            StartingPods(state_dir and state_dir / "starting-pods.json")
            if kinds_to_publish_addresses_of
            else StartingPods(grace_period_s=0)
        )
        self._parent_history = ParentHistory(state_dir and state_dir / "route-parents.json")
        self._inventory = inventory = KubernetesInventory(
            publish_load_balancers="service" in kinds_to_publish_addresses_of,
            external_name_domains=external_name_domains,
            starting_pods=self._starting_pods,
            parent_history=self._parent_history,
        )
        self.metrics = InformerMetrics(registry)
        self._failure_by_kind: dict[str, Callable[[], str]] = {}
        self._exports = self._informer(EXPORTS, inventory.update_exports)
        self._informers = (
            self._informer(SERVICES, inventory.update_services),
            self._informer(SLICES, inventory.update_slices),
            self._informer(NODES, inventory.update_nodes),
            self._exports,
            *self._host_informers(kinds_to_publish_addresses_of),
        )
        self._optional_informers: tuple[Informer[KubernetesObject] | Informer[KubeListenerSet], ...] = (
            self._informer(_EXPORTED_NAMESPACES, inventory.update_namespaces),
            *(
                self._informer(resource, partial(inventory.route_index.update_listener_sets, kind))
                for kind, resource in _LISTENER_SETS.items()
                if "gateway" in kinds_to_publish_addresses_of
            ),
        )
        self._status_writer = ExportStatusWriter(api, inventory, lambda: self._exports.path)
        self._changed = asyncio.Event()
        self._labels_wanted = asyncio.Event()
        self._requires_labels = False
        Gauge(
            "gtm_source_faults", "Services that cannot be exported as configured", registry=registry
        ).set_function(lambda: len(inventory.errors))

    def alerts(self) -> list[Problem]:
        """Return one alert for all kinds that the agent cannot follow, with the first one's cause."""
        failures = {
            kind: reason
            for kind, lasting_failure in self._failure_by_kind.items()
            if (reason := lasting_failure())
        }
        if not failures:
            return []
        text = f"cannot follow {', '.join(failures)} in Kubernetes: {next(iter(failures.values()))}"
        return [Problem(text, kind=AlertKind.KUBERNETES)]

    def service(self, key: ServiceKey) -> KubeService | None:
        """Return the last known state of a Service, whether or not it is exported."""
        return self._inventory.service(key)

    def addresses(self, key: ServiceKey) -> tuple[str, ...]:
        """Return the addresses of a Service's ready endpoints, whether or not it is exported."""
        return self._inventory.addresses(key)

    def objects_serving(self, key: ServiceKey, host: str) -> list[KubeEventSubject]:
        """Return the exported Ingresses and routes of a reported service that list a host."""
        return self._inventory.route_index.objects_serving(key, host)

    def count_endpoints(self, key: ServiceKey) -> int:
        """Count a Service's pods, including those that are unready or terminating."""
        by_family: dict[str, set[str]] = {}
        for endpoint_slice in self._inventory.slices(key):
            for endpoint in endpoint_slice.endpoints or ():
                by_family.setdefault(endpoint_slice.address_type, set()).update(endpoint.addresses[:1])
        return max(map(len, by_family.values()), default=0)

    def pod_names(self, key: ServiceKey) -> set[str]:
        """Return the names of a Service's pods, including those that are unready or terminating."""
        return {
            endpoint.target_ref.name
            for endpoint_slice in self._inventory.slices(key)
            for endpoint in endpoint_slice.endpoints or ()
            if endpoint.target_ref and endpoint.target_ref.kind == "Pod"
        }

    def cluster_services(self) -> list[ExportedKubernetesService]:
        """Return the exported Services as injected sidecars need them."""
        return self._inventory.cluster_services()

    def sidecar_service(self, key: ServiceKey) -> ExportedKubernetesService | None:
        """Return a Service as injected sidecars need it, whether or not it is exported."""
        return self._inventory.sidecar_service(key)

    def injected_pods(self) -> dict[str, set[frozenset[tuple[str, str]]]]:
        """Return the labels of the pods with an injected sidecar, by namespace."""
        return self._inventory.injected_pods()

    def imported_ips(self, key: ServiceKey) -> tuple[str, ...]:
        """Return the cluster IPs of the Service that an agent created for this import."""
        service = self.service(ServiceKey(key.namespace, derived_service_name(key.name)))
        if service is None or IMPORTED_LABEL not in (service.metadata.labels or {}):
            return ()
        return () if service.spec.cluster_ip == "None" else service.spec.cluster_ips

    def set_conflicts(self, conflicts: Mapping[ServiceKey, Sequence[ExportConflict]]) -> None:
        """Set the export conflicts to show in each ServiceExport's status."""
        self._inventory.set_conflicts(conflicts)
        self._status_writer.collect_errors()

    def want_labels(self) -> None:
        """Start watching pod metadata, to add the pod labels that subsets select by."""
        self._labels_wanted.set()

    def require_labels(self) -> None:
        """Report no endpoint before pods are listed, so that a restart hides no label and no sidecar."""
        self._requires_labels = True
        self.want_labels()

    def _host_informers(
        self, kinds_to_publish_addresses_of: Collection[str]
    ) -> Iterator[Informer[Ingress] | Informer[KubeGateway] | Informer[KubeRoute]]:
        route_index = self._inventory.route_index
        if "ingress" in kinds_to_publish_addresses_of:
            yield self._informer(INGRESSES, route_index.update_ingresses)
        if "gateway" in kinds_to_publish_addresses_of:
            yield self._informer(GATEWAYS, route_index.update_gateways)
            for kind, resource in ROUTES.items():
                yield self._informer(resource, partial(route_index.update_routes, kind))

    async def run(self, on_services: Callable[[DiscoveredServices], None]) -> None:
        """Report the services once they are known and after every change; never returns."""
        async with asyncio.TaskGroup() as group:
            for informer in self._informers:
                group.create_task(informer.run())
            pods_listed = asyncio.Event()
            group.create_task(self._follow_pods(pods_listed))
            if self._requires_labels:
                await pods_listed.wait()
            for informer in self._informers:
                await informer.listed.wait()
            # These lists come last, because an API server that is still starting forbids every request.
            for optional in self._optional_informers:
                group.create_task(optional.run())
            for optional in self._optional_informers:
                await optional.listed.wait()
            on_services(self._inventory.all_services())
            group.create_task(self._status_writer.run())
            group.create_task(self._starting_pods.saved.run())
            group.create_task(self._parent_history.saved.run())
            while True:
                self._status_writer.collect_errors()
                await wait_for_event(self._changed, self._inventory.seconds_until_expiry())
                await asyncio.sleep(BATCH_WINDOW_S)
                self._changed.clear()
                services = self._inventory.services()
                if services is not None:
                    on_services(services)

    async def _follow_pods(self, pods_listed: asyncio.Event) -> None:
        await self._labels_wanted.wait()
        pods = self._informer(PODS, self._inventory.update_pods)
        async with asyncio.TaskGroup() as group:
            group.create_task(pods.run())
            await pods.listed.wait()
            pods_listed.set()

    def _informer[KubeObjectT: KubernetesObject](
        self,
        resource: WatchedResource[KubeObjectT],
        apply_changes: Callable[[Iterable[ObjectChange[KubeObjectT]]], None],
    ) -> Informer[KubeObjectT]:
        def on_changes(changes: list[ObjectChange[KubeObjectT]]) -> None:
            apply_changes(changes)
            self._changed.set()

        informer = Informer(self._api, resource, on_changes, self.metrics)
        self._failure_by_kind[resource.kind_name] = informer.lasting_failure
        return informer
