# SPDX-License-Identifier: Apache-2.0
"""A cache of one kind's objects for `gtm sync`, filled by the shared informer. IO."""

import time
from collections.abc import Callable, Collection
from dataclasses import dataclass
from enum import StrEnum

from gtm.kubernetes.informer import Informer, WatchedResource
from gtm.kubernetes.objects import ObjectChange
from gtm.model.ids import DocumentKey, MonotonicTime, ServiceKey
from gtm.sync.kubernetes_client import ClusterObjects, GroupVersionPlural, collection_path
from gtm.sync.prunes import Deletion
from gtm.sync.reconcile import JsonObject, plural_of

MISSING_KIND_POLL_S = 60.0
"""How often to check whether the CRD of a missing kind has been installed."""
_MAX_DELETIONS = 10_000


@dataclass(frozen=True, slots=True)
class SyncedKind:
    """A kind in a cluster's API."""

    name: str
    group: str
    versions: tuple[str, ...]
    """The API versions, preferred first."""
    label_selector: str = ""
    """A label selector. Empty selects all objects."""

    def group_version_plural(self, version: str) -> GroupVersionPlural:
        """Group, version and plural."""
        return self.group, version, plural_of(self.name)


class KindAvailability(StrEnum):
    """Whether the cluster serves a kind. ASKED means that the API server has not responded yet."""

    ASKED = "asked"
    KNOWN = "known"
    UNKNOWN = "unknown"


class ObjectCache:
    """Calls `on_change` whenever an object is added, changed or deleted."""

    def __init__(
        self, cluster_client: ClusterObjects, kind: SyncedKind, on_change: Callable[[], None]
    ) -> None:
        self.kind = kind
        self._on_change = on_change
        self._objects: dict[ServiceKey, JsonObject] = {}
        self._appeared_at: dict[ServiceKey, MonotonicTime] = {}
        self._api_resource_by_path = {
            collection_path(place): place for place in map(kind.group_version_plural, kind.versions)
        }
        resource = WatchedResource(
            f"{plural_of(kind.name)}.{kind.group}",
            tuple(self._api_resource_by_path),
            JsonObject,
            may_be_absent=True,
            label_selector=kind.label_selector,
            missing_crd_poll_s=MISSING_KIND_POLL_S,
        )
        self.deletions: dict[DocumentKey, Deletion] = {}
        self._informer = Informer(
            cluster_client.api, resource, self._update, on_delete_event=self._record_deletion
        )
        self.responded = self._informer.responded
        """Set after the API server's first response, even if that is an error."""

    @property
    def availability(self) -> KindAvailability:
        """Whether the cluster serves the kind."""
        return {None: KindAvailability.ASKED, True: KindAvailability.KNOWN, False: KindAvailability.UNKNOWN}[
            self._informer.is_served
        ]

    @property
    def group_version_plural(self) -> GroupVersionPlural:
        """The kind, in the version that the cluster serves."""
        return self._api_resource_by_path[self._informer.path]

    @property
    def objects(self) -> Collection[JsonObject]:
        """The last known objects, or none while the cluster does not serve the kind."""
        return self._objects.values() if self._informer.is_served else ()

    async def run(self) -> None:
        await self._informer.run()

    def _record_deletion(self, key: ServiceKey) -> None:
        document_key, now = DocumentKey(self.kind.name, key.namespace, key.name), time.monotonic()
        self.deletions[document_key] = Deletion(now, self._appeared_at.get(key, now), document_key)
        if len(self.deletions) > _MAX_DELETIONS:
            del self.deletions[next(iter(self.deletions))]

    def _update(self, changes: list[ObjectChange[JsonObject]]) -> None:
        header = {"apiVersion": "/".join(self.group_version_plural[:2]), "kind": self.kind.name}
        for change in changes:
            if change.object is None:
                self._objects.pop(change.key, None)
                self._appeared_at.pop(change.key, None)
            else:
                self._objects[change.key] = change.object | header
                self._appeared_at.setdefault(change.key, time.monotonic())
                self.deletions.pop(DocumentKey(self.kind.name, change.key.namespace, change.key.name), None)
        self._on_change()
