# SPDX-License-Identifier: Apache-2.0
"""Compares a cluster's objects with the fleet's resources to find the writes, deletions and statuses.

Pure. An object changes only a resource that came from the same cluster or that it may adopt.
"""

import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from gtm.control.views.fleet import ApiJsonObject
from gtm.model.ids import DocumentKey
from gtm.policy.finding import Severity
from gtm.policy.load import load_documents

JsonObject = ApiJsonObject

SOURCE = "gtm.internal/source"
"""Resource annotation that names the cluster from which it is synced."""
ADOPT = "gtm.internal/adopt"
"""Object annotation. `true` takes over an existing resource from another source."""
_PLURALS = {
    "WorkloadIdentity": "workloadidentities",
    "TelemetryProviders": "telemetryproviders",
    "AuthorizationPolicy": "authorizationpolicies",
    "ServiceEntry": "serviceentries",
    "Telemetry": "telemetries",
}
_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectSyncResult:
    """The sync result of one object. `reason_code` is a machine-readable word."""

    accepted: bool
    reason_code: str
    message: str


IN_EFFECT = ObjectSyncResult(
    accepted=True, reason_code="Accepted", message="the resource is in effect as specified"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncDiff:
    """The resources to write (in stored form) and to delete, and the results that are already known."""

    to_write: Mapping[DocumentKey, JsonObject] = field(default_factory=dict)
    to_delete: tuple[DocumentKey, ...] = ()
    known_results: Mapping[DocumentKey, ObjectSyncResult] = field(default_factory=dict)


def plural_of(kind: str) -> str:
    """Return a kind's plural name, as used in Kubernetes API URLs."""
    return _PLURALS.get(kind, f"{kind.lower()}{'es' if kind.endswith('s') else 's'}")


def key_of(manifest: JsonObject) -> DocumentKey:
    metadata = manifest.get("metadata") or {}
    return DocumentKey(str(manifest.get("kind")), metadata.get("namespace") or "", str(metadata.get("name")))


def compute_sync_diff(
    kubernetes_manifests: Collection[JsonObject],
    stored_resources: Iterable[JsonObject],
    source_cluster: str,
    listed_kinds: Collection[str],
) -> SyncDiff:
    """Return the changes that sync the fleet with the objects of cluster `source_cluster`, which has
    `listed_kinds`.

    An invalid object leaves its resource unchanged. A resource from another source is reported as a conflict.
    A cluster without any objects deletes nothing, because it may be new or restored.
    """
    stored_by_key = {key_of(manifest): manifest for manifest in stored_resources}
    to_write: dict[DocumentKey, JsonObject] = {}
    results: dict[DocumentKey, ObjectSyncResult] = {}
    oldest, duplicates = _oldest_and_duplicates(kubernetes_manifests)
    for key, manifest in oldest.items():
        desired_resource, errors = _to_stored_form(manifest, source_cluster)
        stored_resource = stored_by_key.get(key)
        if desired_resource is None:
            results[key] = ObjectSyncResult(accepted=False, reason_code="Invalid", message="; ".join(errors))
        elif (
            stored_resource is None
            or source_of(stored_resource) == source_cluster
            or _may_adopt(manifest, desired_resource, stored_resource)
        ):
            if desired_resource == stored_resource:
                results[key] = (
                    _duplicate_result(manifest, duplicates[key]) if key in duplicates else IN_EFFECT
                )
            else:
                to_write[key] = desired_resource
        else:
            results[key] = ObjectSyncResult(
                accepted=False,
                reason_code="Conflict",
                message=_ownership_conflict_message(key, stored_resource),
            )
    deleted = [
        key
        for key, manifest in stored_by_key.items()
        if kubernetes_manifests
        and source_of(manifest) == source_cluster
        and key not in oldest
        and key.kind in listed_kinds
    ]
    return SyncDiff(to_write=to_write, to_delete=tuple(sorted(deleted)), known_results=results)


def _oldest_and_duplicates(
    kubernetes_manifests: Iterable[JsonObject],
) -> tuple[dict[DocumentKey, JsonObject], dict[DocumentKey, JsonObject]]:
    """Return the oldest object for each key, and any newer duplicate (a `Gateway` of the other API)."""
    oldest: dict[DocumentKey, JsonObject] = {}
    duplicates: dict[DocumentKey, JsonObject] = {}
    for manifest in kubernetes_manifests:
        key = key_of(manifest)
        if key in oldest:
            manifest, duplicates[key] = sorted((oldest[key], manifest), key=_age_sort_key)
        oldest[key] = manifest
    return oldest, duplicates


def _age_sort_key(manifest: JsonObject) -> tuple[str, str]:
    return str((manifest.get("metadata") or {}).get("creationTimestamp")), str(manifest.get("apiVersion"))


def _duplicate_result(oldest_manifest: JsonObject, newer_manifest: JsonObject) -> ObjectSyncResult:
    message = (
        f"the {oldest_manifest['apiVersion']} object is in effect; "
        f"the newer {newer_manifest['apiVersion']} object is ignored"
    )
    return ObjectSyncResult(accepted=True, reason_code="Accepted", message=f"{message}. Give it another name")


def _to_stored_form(manifest: JsonObject, source_cluster: str) -> tuple[JsonObject | None, list[str]]:
    """Return the object in stored form, or its validation errors."""
    metadata = dict(manifest.get("metadata") or {})
    annotations = {
        name: value
        for name, value in (metadata.get("annotations") or {}).items()
        if name not in (ADOPT, _LAST_APPLIED)
    }
    metadata["annotations"] = {**annotations, SOURCE: source_cluster}
    documents, findings = load_documents(json.dumps({**manifest, "metadata": metadata}))
    errors = [
        f"{finding.path}: {finding.message}" for finding in findings if finding.severity is Severity.ERROR
    ]
    if errors or not documents:
        return None, errors or ["contains no resource"]
    return documents[0].model_dump(mode="json", by_alias=True), []


def source_of(stored_resource: JsonObject) -> str:
    """Return the cluster from which a resource is synced, or '' if it was applied directly."""
    return str(((stored_resource.get("metadata") or {}).get("annotations") or {}).get(SOURCE, ""))


def _may_adopt(manifest: JsonObject, desired_resource: JsonObject, stored_resource: JsonObject) -> bool:
    """Return whether the object may take over a resource: it asks to, or matches an unowned one."""
    asks_to_adopt = ((manifest.get("metadata") or {}).get("annotations") or {}).get(ADOPT) == "true"
    return asks_to_adopt or (
        not source_of(stored_resource) and desired_resource["spec"] == stored_resource["spec"]
    )


def _ownership_conflict_message(key: DocumentKey, stored_resource: JsonObject) -> str:
    source = source_of(stored_resource)
    origin = f"it is synced from cluster {source}" if source else "it was applied directly"
    return f"{key}: {origin}. Delete it there, or take it over with the annotation {ADOPT}: 'true'"
