# SPDX-License-Identifier: Apache-2.0
"""The Kubernetes client as `gtm sync` uses it: kinds are named by group, version and plural. IO."""

import json
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl

import msgspec

from gtm.kubernetes.client import (
    CONFLICT,
    JSON,
    NOT_FOUND,
    KubernetesApi,
    KubernetesApiError,
    watch_path,
)
from gtm.kubernetes.informer import WATCH_S
from gtm.model.errors import ConfigError, GtmError
from gtm.sync.reconcile import JsonObject

if TYPE_CHECKING:
    from kubernetes.aio.client import ApiClient

GroupVersionPlural = tuple[str, str, str]
"""Group, version and plural of a kind."""
KubernetesResourceVersion = str
"""The opaque `resourceVersion` of a Kubernetes object or list."""


class ClusterRefused(GtmError):
    """The API server rejected a request."""

    retry_after_s: float | None = None


@dataclass(frozen=True, slots=True)
class ObjectListing:
    """A list of objects, and the revision from which to watch them."""

    items: list[JsonObject]
    revision: KubernetesResourceVersion
    """The list's Kubernetes `resourceVersion`."""


def collection_path(group_version_plural: GroupVersionPlural) -> str:
    """Return the API path of a kind's objects in all namespaces."""
    return "/".join(("/apis", *group_version_plural))


class ClusterObjects:
    """Reads objects of any kind and writes their status."""

    def __init__(self, client: KubernetesApi | ApiClient) -> None:
        self._api = client if isinstance(client, KubernetesApi) else KubernetesApi.from_client(client)

    @property
    def api(self) -> KubernetesApi:
        """The client for informers. It calls `list` and `changes` if a subclass overrides them."""
        is_unmodified = (type(self).list, type(self).changes) == (ClusterObjects.list, ClusterObjects.changes)
        return self._api if is_unmodified else _SubclassAdapter(self)

    async def list(self, group_version_plural: GroupVersionPlural, selector: str) -> ObjectListing | None:
        """Return the objects that match a label selector, or None if the cluster does not serve the kind."""
        with _translate_errors():
            try:
                return ObjectListing(
                    *await self._api.list(
                        collection_path(group_version_plural), JsonObject, label_selector=selector
                    )
                )
            except KubernetesApiError as error:
                if error.code == NOT_FOUND:
                    return None
                raise

    async def changes(
        self, group_version_plural: GroupVersionPlural, selector: str, revision: str
    ) -> AsyncIterator[JsonObject]:
        """Yield the events after a revision until the watch ends."""
        path = watch_path(collection_path(group_version_plural), selector, revision, WATCH_S)
        with _translate_errors():
            async with self._api.watch(path, JSON, WATCH_S + 10.0) as lines:
                async for line in lines:
                    yield json.loads(line)

    async def patch_status(
        self, group_version_plural: GroupVersionPlural, manifest: JsonObject, status: JsonObject
    ) -> None:
        """Write an object's status, unless the object has been deleted."""
        with _translate_errors(NOT_FOUND):
            await self._api.patch(_status_path(group_version_plural, manifest), dict, {"status": status})

    async def read_again(self, group_version_plural: GroupVersionPlural, manifest: JsonObject) -> JsonObject:
        """Return the current version of an object, which is empty if the object has been deleted."""
        with _translate_errors():
            try:
                return await self._api.send("GET", _status_path(group_version_plural, manifest), dict)
            except KubernetesApiError as error:
                if error.code == NOT_FOUND:
                    return {}
                raise

    async def patch_shared_status(
        self, group_version_plural: GroupVersionPlural, manifest: JsonObject, status: JsonObject
    ) -> bool:
        """Write a status that other controllers write too. Return False if the object has changed."""
        patch = {"metadata": {"resourceVersion": manifest["metadata"]["resourceVersion"]}, "status": status}
        updated: JsonObject | None = None
        with _translate_errors(NOT_FOUND, CONFLICT):
            updated = await self._api.patch(_status_path(group_version_plural, manifest), dict, patch)
        return updated is not None


def _status_path(group_version_plural: GroupVersionPlural, manifest: JsonObject) -> str:
    (group, version, plural), metadata = group_version_plural, manifest["metadata"]
    scope = f"namespaces/{metadata['namespace']}/" if metadata.get("namespace") else ""
    return f"/apis/{group}/{version}/{scope}{plural}/{metadata['name']}/status"


class _SubclassAdapter(KubernetesApi):
    """Serves an informer's requests from a subclass of ClusterObjects, which is a released interface."""

    def __init__(self, cluster_client: ClusterObjects) -> None:
        super().__init__(None)
        self._cluster = cluster_client

    async def send[Decoded](
        self, method: str, path: str, response_type: type[Decoded], body: object = None, **_: str
    ) -> Decoded:
        try:
            listing = await self._cluster.list(*_parse_collection_url(path)[:2])
        except ClusterRefused as error:
            raise KubernetesApiError(0, str(error), error.retry_after_s) from error
        if listing is None:
            raise KubernetesApiError(NOT_FOUND, path)
        page = {"metadata": {"resourceVersion": listing.revision}, "items": listing.items}
        return msgspec.json.decode(msgspec.json.encode(page), type=response_type)

    @asynccontextmanager
    async def watch(
        self, path: str, accept_header: str, timeout_s: float
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        try:
            yield (
                msgspec.json.encode(event)
                async for event in self._cluster.changes(*_parse_collection_url(path))
            )
        except ClusterRefused as error:
            raise KubernetesApiError(0, str(error), error.retry_after_s) from error


def _parse_collection_url(path: str) -> tuple[GroupVersionPlural, str, str]:
    collection, _, text = path.partition("?")
    (group, version, plural), query = collection.split("/")[2:], dict(parse_qsl(text))
    return (group, version, plural), query.get("labelSelector", ""), query.get("resourceVersion", "")


@contextmanager
def _translate_errors(*ignored_http_statuses: int) -> Iterator[None]:
    try:
        yield
    except KubernetesApiError as error:
        if error.code not in ignored_http_statuses:
            rejection = ClusterRefused(f"the cluster's API: {error}")
            rejection.retry_after_s = error.retry_after_s
            raise rejection from error


@asynccontextmanager
async def open_cluster(kubeconfig: Path | None) -> AsyncIterator[ClusterObjects]:
    """Connect with a kubeconfig or with the pod's service account. Raises ConfigError."""
    async with AsyncExitStack() as stack:
        try:
            api = await stack.enter_async_context(KubernetesApi(kubeconfig))
        except ConfigError as error:
            if kubeconfig is not None:
                raise
            raise ConfigError(
                [f"this process is not running in a pod; pass --kubeconfig: {error}"]
            ) from error
        yield ClusterObjects(api)
