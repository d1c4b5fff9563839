# SPDX-License-Identifier: Apache-2.0
"""Reconciles ServiceImports and their Services and EndpointSlices with the newest assignment.

The controller deletes nothing before a manager has sent the imports, or because no gateway is ready. It never
modifies objects that it did not create.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge

from gtm.kubernetes.client import CONFLICT, MERGE, UNREACHABLE, KubernetesApi, KubernetesApiError, retry_after
from gtm.kubernetes.informer import Informer, InformerMetrics, InformerState, WatchedResource
from gtm.kubernetes.objects import KubernetesObject, ObjectChange
from gtm.model.errors import WireError
from gtm.model.ids import ServiceKey
from gtm.model.multicluster_service import ExportConflict, ImportedService
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import wait_for_event
from gtm.xds.assignment.receiver import includes_imports, read_import
from gtm.xds.resource import IMPORT, Resource, XdsSnapshot
from gtm_agent.kubernetes.service_import import (
    GROUP,
    IMPORTED_LABEL,
    SERVICE_NAME,
    ImportedObject,
    ImportObjectKind,
    ImportWrite,
    JsonObject,
    LocalEgressEndpoints,
    contains_desired,
    plan_import_writes,
    with_transition_times,
)

_log = structlog.get_logger()

POLL_INTERVAL_S = 1.0
"""Interval between checks for changes to the local gateways."""
RETRY_DELAY_S = 30.0
"""Delay before a rejected write is retried."""
MAX_CONCURRENT_SERVICES = 8
_PATHS = {
    ImportObjectKind.ROOT: tuple(
        f"/apis/{GROUP}/{version}/serviceimports" for version in ("v1beta1", "v1alpha1")
    ),
    ImportObjectKind.SERVICE: ("/api/v1/services",),
    ImportObjectKind.SLICE: ("/apis/discovery.k8s.io/v1/endpointslices",),
}
_NAMESPACES = WatchedResource(
    "namespaces", ("/api/v1/namespaces",), KubernetesObject, metadata_only=True, never_empty=True
)
Conflicts = Mapping[ServiceKey, Sequence[ExportConflict]]


class Importer:
    """The ServiceImport controller. `egress_endpoints` returns those of the local gateways, and
    `on_export_conflicts` receives the export conflicts by service.
    """

    def __init__(
        self,
        api: KubernetesApi,
        egress_endpoints: Callable[[], LocalEgressEndpoints],
        on_export_conflicts: Callable[[Conflicts], None],
        metrics: InformerMetrics,
        registry: CollectorRegistry,
    ) -> None:
        self._api = api
        self._egress_endpoints = egress_endpoints
        self._on_conflicts = on_export_conflicts
        self._imports: dict[ServiceKey, tuple[Resource, ImportedService]] | None = None
        self._import_resources: Mapping[str, Resource] | None = None
        self._existing: dict[ServiceKey, dict[ImportObjectKind, dict[str, ImportedObject]]] = {}
        self._namespace_names: set[str] = set()
        self._dirty: set[ServiceKey] = set()
        self._wake = asyncio.Event()
        self._retry_at: dict[ServiceKey, float] = {}
        self._last_error = ""
        self._informers = {
            kind: Informer(
                api,
                WatchedResource(
                    f"imported {kind}",
                    paths,
                    ImportedObject,
                    may_be_absent=True,
                    label_selector=f"{IMPORTED_LABEL}=true",
                ),
                partial(self._on_objects, kind),
                metrics,
            )
            for kind, paths in _PATHS.items()
        }
        self._namespaces = Informer(api, _NAMESPACES, self._on_namespaces, metrics)
        self._writes = Counter(
            "gtm_import_writes",
            "Writes of objects for imported services, by result: done or refused",
            ["result"],
            registry=registry,
        )
        Gauge("gtm_imports", "Exported services in the newest assignment", registry=registry).set_function(
            lambda: len(self._imports or ())
        )

    def set_assignment(self, assignment: XdsSnapshot) -> None:
        """Apply a complete assignment. An unreadable assignment changes nothing."""
        resources = assignment.of(IMPORT)
        if resources is self._import_resources:
            return
        before = self._imports or {}
        imports: dict[ServiceKey, tuple[Resource, ImportedService]] = {}
        try:
            if not includes_imports(assignment):
                return
            for name, resource in resources.items():
                key = ServiceKey.parse(name)
                known = before.get(key)
                imports[key] = known if known and known[0] == resource else (resource, read_import(resource))
        except (WireError, ValueError) as error:
            self._log_error(str(error))
            return
        changed = {key for key in {*before, *imports} if before.get(key) is not imports.get(key)}
        if changed or self._imports is None:
            self._on_conflicts({key: imported.conflicts for key, (_, imported) in imports.items()})
            # A previous run may have left objects for services that are not exported any more.
            self._mark_dirty({*changed, *self._existing} if self._imports is None else changed)
        self._imports = imports
        self._import_resources = resources

    async def run(self) -> None:
        """Reconcile the cluster's objects until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._namespaces.run())
            for informer in self._informers.values():
                group.create_task(informer.run())
            await self._namespaces.listed.wait()
            for informer in self._informers.values():
                await informer.listed.wait()
            await self._reconcile_forever()

    async def _reconcile_forever(self) -> None:
        loop = asyncio.get_running_loop()
        backoff = Backoff(0.2, RETRY_DELAY_S)
        egress: LocalEgressEndpoints = ()
        while True:
            await wait_for_event(self._wake, POLL_INTERVAL_S)
            self._wake.clear()
            if egress != (current_egress := self._egress_endpoints()):
                egress = current_egress
                self._mark_dirty(self._imports or ())
            self._mark_dirty([key for key, due in self._retry_at.items() if due <= loop.time()])
            if self._imports is None or self._informers[ImportObjectKind.ROOT].state is InformerState.ABSENT:
                continue
            try:
                await self._write_dirty(egress)
                backoff.reset()
            except (KubernetesApiError, *UNREACHABLE) as error:
                self._log_error(str(error) or type(error).__name__)
                await backoff.wait(retry_after(error))

    async def _write_dirty(self, egress_endpoints: LocalEgressEndpoints) -> None:
        """Reconcile several services concurrently, and the objects of each in order."""
        while self._dirty:
            keys = [self._dirty.pop() for _ in range(min(MAX_CONCURRENT_SERVICES, len(self._dirty)))]
            results = await asyncio.gather(
                *(self._write_service(key, egress_endpoints) for key in keys), return_exceptions=True
            )
            failed = [(key, result) for key, result in zip(keys, results, strict=True) if result is not None]
            self._mark_dirty([key for key, _ in failed])
            for _, error in failed:
                raise error

    async def _write_service(self, key: ServiceKey, egress_endpoints: LocalEgressEndpoints) -> None:
        """Write one object at a time, because a write may depend on the previous response."""
        self._retry_at.pop(key, None)
        version = self._informers[ImportObjectKind.ROOT].path.split("/")[3]
        tried: set[tuple[ImportObjectKind, str, str]] = set()
        while True:
            entry = (self._imports or {}).get(key)
            wanted = entry[1] if entry is not None and key.namespace in self._namespace_names else None
            writes = plan_import_writes(key, wanted, self._existing_objects(key), egress_endpoints, version)
            write = next((planned for planned in writes if planned.dedup_key not in tried), None)
            if write is None:
                if entry is None and not any(self._existing_objects(key).values()):
                    del self._existing[key]
                return
            tried.add(write.dedup_key)
            try:
                await self._write(key, write)
                self._writes.labels("done").inc()
            except KubernetesApiError as error:
                self._writes.labels("refused").inc()
                if error.retry_after_s:  # pause the writes for all services
                    raise
                self._retry_at[key] = asyncio.get_running_loop().time() + RETRY_DELAY_S
                is_name_taken = error.code == CONFLICT and write.existing is None
                reason = (
                    f"an object with this name exists and is not managed by gtm; delete it ({error})"
                    if is_name_taken
                    else str(error)
                )
                self._log_error(f"{write.kind} {key.namespace}/{write.name}: {reason}")
                return

    async def _write(self, key: ServiceKey, write: ImportWrite) -> None:
        group = self._informers[write.kind].path.rpartition("/")[0]
        collection = f"{group}/namespaces/{key.namespace}/{write.kind}"
        objects = self._existing_objects(key)[write.kind]
        if write.manifest is None:
            await self._api.delete(f"{collection}/{write.name}")
            objects.pop(write.name, None)
            return
        manifest = with_transition_times(
            write.manifest, write.existing, datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        )
        if write.existing is None:
            written = await self._api.send("POST", collection, ImportedObject, manifest)
        else:
            metadata = {
                **_require_dict(manifest["metadata"]),
                "resourceVersion": write.existing.metadata.resource_version,
            }
            written = await self._api.send(
                "PUT", f"{collection}/{write.name}", ImportedObject, {**manifest, "metadata": metadata}
            )
        if "status" in manifest and not contains_desired(written.status, manifest["status"]):
            # Only some versions of the CRD have a status subresource.
            status = {"status": manifest["status"]}
            written = await self._api.send(
                "PATCH", f"{collection}/{write.name}/status", ImportedObject, status, content_type=MERGE
            )
        objects[write.name] = written

    def _existing_objects(self, key: ServiceKey) -> dict[ImportObjectKind, dict[str, ImportedObject]]:
        return self._existing.setdefault(key, {kind: {} for kind in ImportObjectKind})

    def _on_objects(self, kind: ImportObjectKind, changes: list[ObjectChange[ImportedObject]]) -> None:
        for change in changes:
            owner = self._owning_import(kind, change)
            objects = self._existing_objects(owner)[kind]
            before = objects.pop(change.key.name, None)
            if change.object is not None:
                objects[change.key.name] = change.object
            after = change.object.metadata.resource_version if change.object else ""
            if after != (before.metadata.resource_version if before else ""):
                self._mark_dirty([owner])

    def _owning_import(self, kind: ImportObjectKind, change: ObjectChange[ImportedObject]) -> ServiceKey:
        if kind is ImportObjectKind.ROOT:
            return change.key
        if change.object is not None:
            labels = change.object.metadata.labels or {}
            return ServiceKey(change.key.namespace, labels.get(SERVICE_NAME, ""))
        return next(
            (key for key, objects in self._existing.items() if _belongs_to(change.key, key, objects[kind])),
            change.key,
        )

    def _on_namespaces(self, changes: list[ObjectChange[KubernetesObject]]) -> None:
        for change in changes:
            name = change.key.name
            if change.object is None:
                self._namespace_names.discard(name)
            else:
                self._namespace_names.add(name)
            self._mark_dirty([key for key in self._imports or () if key.namespace == name])

    def _mark_dirty(self, keys: Iterable[ServiceKey]) -> None:
        if touched := set(keys):
            self._dirty |= touched
            self._wake.set()

    def _log_error(self, reason: str) -> None:
        """Log an error unless it repeats the previous one."""
        if reason != self._last_error:
            _log.warning("import_not_written", reason=reason)
        self._last_error = reason


def _require_dict(value: object) -> JsonObject:
    assert isinstance(value, dict)
    return value


def _belongs_to(
    object_key: ServiceKey, import_key: ServiceKey, existing_objects_by_name: Mapping[str, ImportedObject]
) -> bool:
    return object_key.namespace == import_key.namespace and object_key.name in existing_objects_by_name
