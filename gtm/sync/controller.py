# SPDX-License-Identifier: Apache-2.0
"""The controller that syncs Kubernetes objects to the fleet's resources and updates their status.

It reconciles shortly after each change, and periodically to refresh status. All writes go through the
managers' API, with its safety checks and audit log. A kind that cannot be listed causes no changes. Deletions
that fail a safety check are logged and retried. Rejected objects are logged too, because gtm writes no status
on Istio and Gateway API objects.
"""

import asyncio
import json
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import get_args

import structlog

from gtm.api.client import ApiClient as Managers
from gtm.kubernetes.client import UNREACHABLE, retry_after
from gtm.model.document import KINDS
from gtm.model.document_base import API_VERSION
from gtm.model.errors import ConfigError, GtmError, GuardRefused
from gtm.model.ids import DocumentKey
from gtm.retry import Backoff
from gtm.sync.kubernetes_client import ClusterObjects, ClusterRefused
from gtm.sync.object_cache import KindAvailability, ObjectCache, SyncedKind
from gtm.sync.reconcile import (
    IN_EFFECT,
    JsonObject,
    ObjectSyncResult,
    SyncDiff,
    compute_sync_diff,
    key_of,
    source_of,
)
from gtm.sync.rollouts import (
    START,
    conflicting_rollouts,
    pending_trigger,
    render_rollout_status,
    rollout_name,
)
from gtm.sync.status import cluster_state, findings_by_document, render_status, service_state
from gtm.waiting import wait_for_event

_log = structlog.get_logger()

DEBOUNCE_S = 0.2
MAX_RETRY_S = 3.0
"""The longest backoff after a failed comparison."""
RESYNC_INTERVAL_S = 20.0
"""Interval at which shares and health are refreshed in the status when no object changes."""
WRITE_BATCH_SIZE = 100
"""Resources per transaction. etcd allows 128 operations."""
GTM_API_GROUP = API_VERSION.partition("/")[0]
"""API group of gtm's own kinds, the only ones whose status gtm writes."""
EXPORT_LABEL_SELECTOR = "gtm.internal/export=true"
"""Label that selects the Istio and Gateway API objects to sync. gtm's own kinds do not need it."""


def watched_kinds() -> tuple[SyncedKind, ...]:
    """Return the kinds to watch: gtm's, Istio's and Gateway API's. The last two both have a `Gateway`."""
    versions_by_kind: dict[tuple[str, str], list[str]] = {}
    for name, model in KINDS.items():
        for api_version in get_args(model.model_fields["api_version"].annotation):
            group, _, version = api_version.partition("/")
            if group != "config.istio.io":  # removed from Istio years ago
                versions_by_kind.setdefault((name, group), []).append(version)
    return tuple(
        SyncedKind(name, group, tuple(versions), "" if group == GTM_API_GROUP else EXPORT_LABEL_SELECTOR)
        for (name, group), versions in versions_by_kind.items()
    )


class SyncController:
    """Syncs one cluster. `source_cluster` marks its resources, so no other cluster overwrites them."""

    def __init__(
        self, cluster_client: ClusterObjects, managers: Managers, source_cluster: str, audit_reason: str
    ) -> None:
        self._cluster_client = cluster_client
        self._managers = managers
        self._source_cluster = source_cluster
        self._audit_reason = audit_reason
        self._changed = asyncio.Event()
        self._caches = tuple(ObjectCache(cluster_client, kind, self._changed.set) for kind in watched_kinds())
        self._last_warning: str = ""
        self._rejected: Mapping[DocumentKey, ObjectSyncResult] = {}
        self._analyzed_resources: object = None
        self._findings: Mapping[str, Sequence[str]] = {}

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for cache in self._caches:
                group.create_task(cache.run())
            for cache in self._caches:
                await cache.responded.wait()
            backoff = Backoff(0.5, MAX_RETRY_S)
            while True:
                self._changed.clear()
                try:
                    await self._reconcile()
                except (GtmError, *UNREACHABLE) as error:
                    self._warn_once("not_followed", str(error).partition("\n")[0] or type(error).__name__)
                    await backoff.wait(retry_after(error))
                    continue
                backoff.reset()
                if await wait_for_event(self._changed, RESYNC_INTERVAL_S):
                    await asyncio.sleep(DEBOUNCE_S)

    async def _reconcile(self) -> None:
        """Compare all objects with the stored resources, write the differences, and update each status."""
        objects = [(cache, manifest) for cache in self._caches for manifest in cache.objects]
        # Istio and Gateway API both have a Gateway. Delete neither kind until both have been listed.
        undetermined = {
            cache.kind.name for cache in self._caches if cache.availability is KindAvailability.ASKED
        }
        served_kinds = {
            cache.kind.name for cache in self._caches if cache.availability is KindAvailability.KNOWN
        } - undetermined
        stored = await self._managers.get("documents")
        diff = compute_sync_diff(
            [manifest for _, manifest in objects], stored, self._source_cluster, served_kinds
        )
        results = dict(diff.known_results) | await self._write(diff)
        self._log_rejected({key: result for key, result in results.items() if result != IN_EFFECT})
        await self._delete(diff.to_delete)
        await self._analyze(stored)
        cluster_statuses = await self._managers.get("clusters")
        shares_by_service = {row["service"]: row["clusters"] for row in await self._managers.get("shares")}
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        for cache, manifest in objects:
            if cache.kind.group == GTM_API_GROUP and cache.kind.name != "Rollout":
                key = key_of(manifest)
                state = {
                    **_status_fields(manifest, cluster_statuses, shares_by_service),
                    "findings": self._findings.get(str(key), ()),
                }
                status = render_status(manifest, results[key], state if results[key].accepted else {}, now)
                await self._write_status(cache, manifest, status)
        if rollouts := [(cache, manifest) for cache, manifest in objects if cache.kind.name == "Rollout"]:
            await self._sync_rollouts(rollouts, results, now)

    async def _sync_rollouts(
        self,
        caches_and_manifests: Sequence[tuple[ObjectCache, JsonObject]],
        results: Mapping[DocumentKey, ObjectSyncResult],
        now_timestamp: str,
    ) -> None:
        """Start the runs that annotations ask for, and update each Rollout's status."""
        accepted = [manifest for _, manifest in caches_and_manifests if results[key_of(manifest)].accepted]
        try:
            rows = {row["name"]: row for row in await self._managers.get("rollouts")}
        except ConfigError:
            if accepted:
                raise
            rows = {}  # a manager of 0.1.0 knows neither the kind nor the route
        pending = [
            manifest
            for manifest in accepted
            if pending_trigger(manifest, rows.get(rollout_name(manifest), {}))
        ]
        text = f"another Rollout of this service is pending too; remove the annotation {START} from one"
        rejections = dict.fromkeys(conflicting_rollouts(pending), text)
        for manifest in pending:
            if (name := rollout_name(manifest)) not in rejections:
                body = {"reason": self._audit_reason, "trigger": pending_trigger(manifest, {})}
                try:
                    rows[name] = await self._managers.post(f"rollouts/{name}/start", body)
                    _log.info("rollout_started", rollout=name, trigger=body["trigger"])
                except (ConfigError, GuardRefused) as error:
                    rejections[name] = "; ".join(str(error).splitlines())
        for cache, manifest in caches_and_manifests:
            key = key_of(manifest)
            name = rollout_name(manifest)
            status = render_rollout_status(
                manifest,
                results[key],
                rows.get(name, {}),
                start_error=rejections.get(name, ""),
                findings=self._findings.get(str(key), ()),
                now_timestamp=now_timestamp,
            )
            await self._write_status(cache, manifest, status)

    async def _write(self, diff: SyncDiff) -> dict[DocumentKey, ObjectSyncResult]:
        """Write in batches. Retry a rejected batch one by one, so that a bad resource blocks no other."""
        keys = list(diff.to_write)
        results: dict[DocumentKey, ObjectSyncResult] = {}
        for start in range(0, len(keys), WRITE_BATCH_SIZE):
            batch = keys[start : start + WRITE_BATCH_SIZE]
            try:
                await self._apply([diff.to_write[key] for key in batch])
                results |= dict.fromkeys(batch, IN_EFFECT)
            except (ConfigError, GuardRefused):
                for key in batch:
                    results[key] = await self._apply_one(diff.to_write[key])
        return results

    async def _apply_one(self, document: JsonObject) -> ObjectSyncResult:
        try:
            await self._apply([document])
        except (ConfigError, GuardRefused) as error:
            return ObjectSyncResult(accepted=False, reason_code="Refused", message=str(error))
        return IN_EFFECT

    async def _apply(self, documents: Sequence[JsonObject]) -> None:
        text = "\n---\n".join(json.dumps(document) for document in documents)
        response = await self._managers.post("documents", {"text": text, "reason": self._audit_reason})
        if response["written"]:
            _log.info("documents_followed", written=response["written"])

    async def _delete(self, keys: Sequence[DocumentKey]) -> None:
        if not keys:
            return
        targets = [[key.kind, key.namespace, key.name] for key in keys]
        try:
            await self._managers.delete("documents", {"documents": targets, "reason": self._audit_reason})
            _log.info("documents_deleted", documents=[str(key) for key in keys])
        except GuardRefused as error:
            self._warn_once("deletion_refused", str(error), documents=[str(key) for key in keys])
            # The others stay one batch, so that the check for a mass deletion still applies.
            named = {line.partition(": ")[0] for line in str(error).splitlines()}
            others = [key for key in keys if str(key) not in named]
            if len(others) < len(keys):
                await self._delete(others)

    async def _analyze(self, stored_resources: Sequence[JsonObject]) -> None:
        """Refresh the findings if the resources changed. A dry run of any resource returns them all."""
        own_resource = next(
            (manifest for manifest in stored_resources if source_of(manifest) == self._source_cluster), None
        )
        if own_resource is not None and stored_resources != self._analyzed_resources:
            response = await self._managers.post(
                "documents", {"text": json.dumps(own_resource), "dry_run": True}
            )
            self._findings, self._analyzed_resources = (
                findings_by_document(response["findings"]),
                stored_resources,
            )

    async def _write_status(self, cache: ObjectCache, manifest: JsonObject, status: JsonObject) -> None:
        if status != manifest.get("status"):
            try:
                await self._cluster_client.patch_status(cache.group_version_plural, manifest, status)
            except ClusterRefused as error:
                if error.retry_after_s:
                    raise
                # For example, the CRD is outdated. The other objects still get their status.
                self._warn_once("status_refused", str(error).splitlines()[0], document=str(key_of(manifest)))

    def _log_rejected(self, rejected_results: Mapping[DocumentKey, ObjectSyncResult]) -> None:
        """Log each rejected object once, and again if the reason changes."""
        for key, result in rejected_results.items():
            if self._rejected.get(key) != result:
                _log.warning("document_not_followed", document=str(key), reason=result.message)
        self._rejected = rejected_results

    def _warn_once(self, log_event: str, reason: str, **fields: object) -> None:
        """Log a warning unless it repeats the previous one."""
        if reason != self._last_warning:
            _log.warning(log_event, reason=reason, **fields)
        self._last_warning = reason


def _status_fields(
    manifest: JsonObject, cluster_statuses: Sequence[JsonObject], shares_by_service: Mapping[str, JsonObject]
) -> JsonObject:
    """Return the status fields of an accepted object; empty for a service that has no plan yet."""
    key = key_of(manifest)
    if key.kind == "Cluster":
        return cluster_state(cluster_statuses, key.name)
    shares = shares_by_service.get(f"{key.namespace}/{key.name}") if key.kind == "GlobalService" else None
    return service_state(shares) if shares is not None else {}
