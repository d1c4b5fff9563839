# SPDX-License-Identifier: Apache-2.0
"""Follows all objects of one kind: lists them once, then watches for changes.

An error, a server restart or a compacted history (410) removes nothing. A delete event removes its object at
once, and so does a new list that lacks the object. The exception is a list that lacks many objects of a kind
with `keep_on_mass_deletion`: the API server has probably lost data, so they are kept until they return or the
process restarts.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from enum import StrEnum
from http import HTTPStatus

import msgspec
import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge

from gtm.kubernetes.client import (
    GONE,
    JSON,
    METADATA_ONLY,
    NOT_FOUND,
    UNREACHABLE,
    KubernetesApi,
    KubernetesApiError,
    list_pages,
    watch_path,
)
from gtm.kubernetes.objects import ErrorStatus, KubernetesObject, Meta, ObjectChange, RawEvent
from gtm.model.ids import ServiceKey
from gtm.runtime.retry import MAX_RETRY_AFTER_S, Backoff

_log = structlog.get_logger()

WATCH_S = 300
"""The server ends a watch after this time, and the next watch resumes from its last revision."""
FIRST_WAIT_S, _MAX_WAIT_S = 0.1, 5.0
LASTING_FAILURE_S = 30.0


MAX_MISSING_FRACTION, MAX_MISSING_COUNT = 0.3, 3
"""A list is suspect if it lacks all known objects, or more than both this share and this number of them."""
_RELIST_INTERVAL_S = 30


class InformerState(StrEnum):
    STARTING = "starting"
    FOLLOWING = "following"
    WAITING = "waiting"
    DOUBTING = "doubting"
    ABSENT = "absent"


class InformerMetrics:
    """The metrics that all informers of a process share."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.events = Counter(
            "gtm_kubernetes_events", "Changes received from the API server", ["kind"], registry=registry
        )
        self.lists = Counter(
            "gtm_kubernetes_lists", "Full list requests to the API server", ["kind"], registry=registry
        )
        self.errors = Counter(
            "gtm_kubernetes_errors", "Failed API requests and invalid objects", ["kind"], registry=registry
        )
        self.objects = Gauge("gtm_kubernetes_objects", "Objects being tracked", ["kind"], registry=registry)
        self.using_last_known = Gauge(
            "gtm_kubernetes_held",
            "1 while the last known state is kept without confirmation from the API server",
            ["kind"],
            registry=registry,
        )


@dataclass(frozen=True, slots=True)
class WatchedResource[DecodedObjectT]:
    """A kind to follow. `paths_per_api_version` lists its collection paths, the preferred one first.

    `keep_on_mass_deletion` keeps objects that a suspect list lacks. `never_empty` marks a kind that every
    working cluster has. `may_be_absent` marks a kind whose CRD may be missing; if `missing_crd_poll_s` is
    set, that is normal and the informer looks for the CRD only that often. `may_be_forbidden` marks a kind
    that counts as empty until the process has permission to list it.
    """

    kind_name: str
    paths_per_api_version: tuple[str, ...]
    object_type: type[DecodedObjectT]
    metadata_only: bool = False
    keep_on_mass_deletion: bool = False
    never_empty: bool = False
    may_be_absent: bool = False
    label_selector: str = ""
    missing_crd_poll_s: float = 0.0
    may_be_forbidden: bool = False


class Informer[DecodedObjectT]:
    """Calls `on_changes` with the whole list first, and then with each object that changes.

    `on_delete_event` is called for a deletion in a watch, but not for an object that a new list lacks.
    """

    def __init__(
        self,
        api: KubernetesApi,
        resource: WatchedResource[DecodedObjectT],
        on_changes: Callable[[list[ObjectChange[DecodedObjectT]]], None],
        metrics: InformerMetrics | None = None,
        *,
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
        on_delete_event: Callable[[ServiceKey], None] = lambda _key: None,
    ) -> None:
        metrics = metrics or InformerMetrics(CollectorRegistry())
        self._api = api
        self._resource = resource
        self._on_changes = on_changes
        self._on_delete_event = on_delete_event
        self._undelivered: list[ObjectChange[DecodedObjectT]] = []
        self._decoder = msgspec.json.Decoder(resource.object_type)
        self._resource_versions: dict[ServiceKey, str] = {}
        self._paths = list(resource.paths_per_api_version)
        self._missing_api_version_count = 0
        self._suspect_missing: set[ServiceKey] = set()
        self._revision = ""
        self._backoff = Backoff(FIRST_WAIT_S, _MAX_WAIT_S, sleep=sleep)
        self._last_cause = ""
        self._failure: tuple[float, str] | None = None
        """The loop time of the first of the current failures, and the reason for the latest."""
        self._events = metrics.events.labels(resource.kind_name)
        self._lists = metrics.lists.labels(resource.kind_name)
        self._errors = metrics.errors.labels(resource.kind_name)
        self._using_last_known = metrics.using_last_known.labels(resource.kind_name)
        metrics.objects.labels(resource.kind_name).set_function(lambda: len(self._resource_versions))
        self.state = InformerState.STARTING
        self.listed = asyncio.Event()
        """Set after the first complete list, or when the kind turns out to be absent."""
        self.responded = asyncio.Event()
        """Set with `listed`, or when the API server rejects the first list."""
        self.is_served: bool | None = None
        """Whether the cluster serves the kind; None until that is known. Errors do not change it."""

    @property
    def path(self) -> str:
        """The collection, in the version that the API server serves."""
        return self._paths[0]

    def lasting_failure(self) -> str:
        """Return why the objects have been out of date for longer than an API server's restart, or ''."""
        if self._failure is None or (self._resource.may_be_forbidden and not self.is_served):
            return ""
        since, reason = self._failure
        return reason if asyncio.get_running_loop().time() - since >= LASTING_FAILURE_S else ""

    async def run(self) -> None:
        if self._undelivered:
            self._deliver(self._undelivered)
        loop = asyncio.get_running_loop()
        while True:
            started_at = loop.time()
            min_delay_s = None
            try:
                if not self._revision:
                    await self._list()
                if self._revision:
                    started_at = loop.time()
                    await self._watch()
            except KubernetesApiError as error:
                min_delay_s = self._handle_rejection(error)
            except UNREACHABLE as error:
                # Cut off aiohttp's details about the transfer encoding.
                cause = type(error).__name__
                self._record_failure(
                    InformerState.WAITING, f"{cause}: {str(error).partition(': <')[0]}", cause
                )
            if loop.time() - started_at > 1.0:
                self._backoff.reset()
            await self._backoff.wait(min_delay_s)

    async def _list(self) -> None:
        self._lists.inc()
        resource = self._resource
        changed: dict[ServiceKey, DecodedObjectT] = {}
        versions: dict[ServiceKey, str] = {}
        revision = ""
        accept = METADATA_ONLY.format("List") if resource.metadata_only else JSON
        async for page in list_pages(self._api, self.path, resource.label_selector, accept):
            for item in page.items or ():
                decoded = self._decode(item)
                meta = decoded.metadata if isinstance(decoded, KubernetesObject) else _meta_of(item)
                if decoded is not None and self._resource_versions.get(meta.key) != meta.resource_version:
                    changed[meta.key] = decoded
                if decoded is not None or meta.key in self._resource_versions:
                    versions[meta.key] = meta.resource_version
            revision = page.metadata.resource_version
        if resource.never_empty and not versions and not self._resource_versions:
            self._record_failure(
                InformerState.DOUBTING, "the list is empty, but every working cluster has this kind"
            )
            return
        self._apply_list(versions, changed, revision)

    def _apply_list(
        self,
        resource_versions: dict[ServiceKey, str],
        changed_objects: dict[ServiceKey, DecodedObjectT],
        list_resource_version: str,
    ) -> None:
        missing = self._resource_versions.keys() - resource_versions.keys()
        is_suspect = (
            len(missing) > max(MAX_MISSING_COUNT, MAX_MISSING_FRACTION * len(self._resource_versions))
            or not resource_versions
        )
        self._suspect_missing = set(missing) if self._resource.keep_on_mass_deletion and is_suspect else set()
        deleted = missing - self._suspect_missing
        self._resource_versions = {
            key: self._resource_versions[key] for key in self._suspect_missing
        } | resource_versions
        self._revision = list_resource_version
        self.is_served = True
        self._missing_api_version_count = 0
        self.responded.set()
        changes = [ObjectChange(key, decoded) for key, decoded in changed_objects.items()]
        changes += [ObjectChange(key, None) for key in deleted]
        if changes or not self.listed.is_set():
            self._deliver(changes)

    def _deliver(self, changes: list[ObjectChange[DecodedObjectT]]) -> None:
        """Report changes. If the callback raises, the next run reports them again."""
        self._undelivered = changes
        self._on_changes(changes)
        self._undelivered = []
        self.listed.set()

    async def _watch(self) -> None:
        """Watch from the last revision until the server ends the watch."""
        resource = self._resource
        duration_s = _RELIST_INTERVAL_S if self._suspect_missing else WATCH_S
        path = watch_path(self.path, resource.label_selector, self._revision, duration_s)
        accept = METADATA_ONLY.format("") if resource.metadata_only else JSON
        async with self._api.watch(path, accept, duration_s + 30) as lines:
            self._on_watch_started()
            async for line in lines:
                self._apply_event(line)
        if self._suspect_missing:
            self._revision = ""

    def _apply_event(self, line: bytes) -> None:
        try:
            event = msgspec.json.decode(line, type=RawEvent)
            if event.type == "ERROR":
                status = msgspec.json.decode(event.object, type=ErrorStatus)
                wait_s = status.details.retry_after_seconds if status.details else 0
                raise KubernetesApiError(status.code, status.message, min(wait_s, MAX_RETRY_AFTER_S) or None)
        except msgspec.MsgspecError as error:
            raise KubernetesApiError(GONE, f"unreadable event: {error}") from error
        meta = _meta_of(event.object)
        self._revision = meta.resource_version
        if event.type == "BOOKMARK":
            return
        self._events.inc()
        decoded = self._decode(event.object) if event.type != "DELETED" else None
        if decoded is None and event.type != "DELETED":
            return
        self._suspect_missing.discard(meta.key)
        if decoded is None:
            self._resource_versions.pop(meta.key, None)
            self._on_delete_event(meta.key)
        else:
            self._resource_versions[meta.key] = meta.resource_version
        self._deliver([ObjectChange(meta.key, decoded)])

    def _decode(self, raw_object: msgspec.Raw) -> DecodedObjectT | None:
        """Return None if a field has the wrong type. The last valid version then stays in effect."""
        try:
            return self._decoder.decode(raw_object)
        except msgspec.MsgspecError as error:
            self._errors.inc()
            _log.error("kubernetes_object_rejected", kind=self._resource.kind_name, reason=str(error))
            return None

    def _handle_rejection(self, error: KubernetesApiError) -> float | None:
        """Return the shortest delay before the next attempt."""
        self._revision = ""  # the next attempt starts with a list
        if error.code == NOT_FOUND and self._resource.may_be_absent:
            return self._try_next_version()
        self.responded.set()
        if error.code == HTTPStatus.FORBIDDEN and self._resource.may_be_forbidden:
            self.listed.set()
        if error.code == GONE:
            _log.info("kubernetes_history_gone", kind=self._resource.kind_name)
        else:
            self._record_failure(InformerState.WAITING, str(error), f"HTTP {error.code}")
        return error.retry_after_s

    def _try_next_version(self) -> float | None:
        self._paths.append(self._paths.pop(0))
        self._missing_api_version_count += 1
        if self._missing_api_version_count < len(self._paths):
            return None
        self._missing_api_version_count = 0
        self._paths = list(self._resource.paths_per_api_version)
        self.is_served = False
        self.responded.set()
        if self._resource_versions:
            self._record_failure(InformerState.WAITING, "the cluster stopped serving this kind")
            return None
        self._record_failure(
            InformerState.ABSENT, "the cluster does not serve this kind; install its CRD to use it"
        )
        if not self.listed.is_set():
            self.listed.set()
            self._on_changes([])
        return self._resource.missing_crd_poll_s

    def _on_watch_started(self) -> None:
        if self._suspect_missing:
            self._record_failure(
                InformerState.DOUBTING,
                f"a new list lacks {len(self._suspect_missing)} objects; if they are gone, restart the agent",
            )
            return
        if self.state is not InformerState.FOLLOWING:
            _log.info(
                "kubernetes_followed", kind=self._resource.kind_name, objects=len(self._resource_versions)
            )
        self.state, self._failure = InformerState.FOLLOWING, None
        self._using_last_known.set(0)

    def _record_failure(self, state: InformerState, reason: str, cause: str = "") -> None:
        """Keep the known objects. Log only when the state or the cause (by default, the reason) changes."""
        self._errors.inc()
        self._using_last_known.set(state is not InformerState.ABSENT)
        cause = cause or reason
        is_expected = state is InformerState.ABSENT and self._resource.missing_crd_poll_s
        if (state, cause) != (self.state, self._last_cause) and not is_expected:
            object_count = len(self._resource_versions)
            kind = self._resource.kind_name
            _log.warning("kubernetes_held", kind=kind, held=object_count, state=state.value, reason=reason)
        self.state, self._last_cause = state, cause
        since = self._failure[0] if self._failure else asyncio.get_running_loop().time()
        self._failure = None if state is InformerState.ABSENT else (since, reason)


class _MinimalMetadata(msgspec.Struct, rename="camel"):
    name: str = ""
    namespace: str = ""
    resource_version: str = ""


class _MinimalObject(msgspec.Struct):
    metadata: _MinimalMetadata = msgspec.field(default_factory=_MinimalMetadata)


def _meta_of(raw_object: msgspec.Raw) -> Meta:
    """Decode only an object's name and version. Other fields can be null in a bookmark."""
    try:
        metadata = msgspec.json.decode(raw_object, type=_MinimalObject).metadata
        return Meta(metadata.name, metadata.namespace, resource_version=metadata.resource_version)
    except msgspec.MsgspecError as error:
        raise KubernetesApiError(GONE, f"an object without metadata: {error}") from error
