# SPDX-License-Identifier: Apache-2.0
"""Records which clusters have a copy of a resource, and decides which copy is in effect. Pure.

The record is an annotation of the stored resource, so both change in one compare-and-swap. See ADR 0047.
"""

import hashlib
import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

import msgspec

from gtm.control.views.fleet import ApiJsonObject
from gtm.model.hosts.ownership import SYNC_SOURCE
from gtm.model.ids import DocumentKey
from gtm.policy.loader.generated_manifests import without_nulls

SOURCE = SYNC_SOURCE
"""Resource annotation that names the cluster from which it is synced."""
COPIES = "gtm.internal/copies"
"""Resource annotation that holds a `Copy` for each cluster, as JSON."""
_KINDS_SELECTED_BY_LABEL = ("Cluster", "GlobalService")
_DEPLOYMENT_TOOL_LABELS = (
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "applyset.kubernetes.io/",
    "argocd.argoproj.io/",
    "helm.sh/",
    "helm.toolkit.fluxcd.io/",
    "kustomize.toolkit.fluxcd.io/",
    "objectset.rio.cattle.io/",
)


class Copy(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One cluster's object, as it was last synced."""

    digest: str
    uid: str = ""
    generation: int = 0
    incarnation: str = ""
    """Shared by a cluster's copies until the cluster is rebuilt."""
    in_fleet: bool = False
    """Whether the cluster is a member of the fleet. A cluster that only holds manifests need not be."""
    adopts: bool = False
    trigger: str = ""
    """For a Rollout, the last value of the start annotation that started a run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncContext:
    """The controller's observations, apart from the objects and the resources."""

    liveness_by_cluster: Mapping[str, str | None] = field(default_factory=dict)
    seen_deleted: Collection[DocumentKey] = ()
    """The objects for which a watch delivered a delete event."""
    already_adopted: Collection[DocumentKey] = ()
    """The objects whose adopt annotation has taken effect."""

    def is_silent(self, cluster: str) -> bool:
        return self.liveness_by_cluster.get(cluster) in ("STALE", "LOST")


def annotations_of(manifest: ApiJsonObject) -> Mapping[str, str]:
    return (manifest.get("metadata") or {}).get("annotations") or {}


def digest_of(resource: ApiJsonObject) -> str:
    """Hash the spec and the metadata that gtm acts on. Deployment tools vary the rest between clusters."""
    labels = resource["metadata"].get("labels", {}) if resource["kind"] in _KINDS_SELECTED_BY_LABEL else {}
    content = [
        without_nulls(resource.get("spec"), ()),  # A newer release has more fields, which default to null.
        {name: value for name, value in labels.items() if not name.startswith(_DEPLOYMENT_TOOL_LABELS)},
        {
            name: value
            for name, value in annotations_of(resource).items()
            if name.startswith(("gtm.internal/", "istio.io/")) and name not in (SOURCE, COPIES)
        },
    ]
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()[:16]


def copies_of(resource: ApiJsonObject) -> dict[str, Copy]:
    """Return the copies by cluster. A resource that was applied directly, or synced by 0.3.0, has none."""
    annotations = annotations_of(resource)
    try:
        copies = msgspec.json.decode(annotations.get(COPIES, "{}"), type=dict[str, Copy])
    except msgspec.DecodeError:
        return {}
    return copies if annotations.get(SOURCE) in copies else {}


def other_copies(resource: ApiJsonObject, cluster: str, context: SyncContext) -> dict[str, Copy]:
    """Return the copies outside `cluster`, except those of clusters that were removed from the fleet."""
    return {
        name: copy
        for name, copy in copies_of(resource).items()
        if name != cluster and (name in context.liveness_by_cluster or not copy.in_fleet)
    }


def clusters_in_effect(resource: ApiJsonObject, copies: Mapping[str, Copy]) -> list[str]:
    """Return the clusters whose copy matches the resource."""
    digest = digest_of(resource)
    return sorted(name for name, copy in copies.items() if copy.digest == digest)


def with_copies(resource: ApiJsonObject, copies: Mapping[str, Copy]) -> ApiJsonObject:
    """Return the resource with a new record. If its source has no copy, another cluster replaces it."""
    source = annotations_of(resource)[SOURCE]
    if source not in copies:
        source = min(clusters_in_effect(resource, copies) or copies)
    record = msgspec.json.encode(dict(sorted(copies.items()))).decode()
    annotations = {**annotations_of(resource), SOURCE: source, COPIES: record}
    return {**resource, "metadata": {**resource["metadata"], "annotations": annotations}}


def prevailing_clusters(resource: ApiJsonObject, cluster: str, copy: Copy, context: SyncContext) -> list[str]:
    """Return the clusters that keep a differing copy from taking effect. With none, it takes effect."""
    previous = copies_of(resource).get(cluster)
    if copy.adopts and not (previous and previous.adopts):
        return []
    others = other_copies(resource, cluster, context)
    prevailing = clusters_in_effect(resource, others)
    source = annotations_of(resource)[SOURCE]
    if not prevailing and source in others and others[source].digest != copy.digest:
        prevailing = [source]  # No copy matches the resource, so the source is about to write its own.
    if previous and _is_edit(previous, copy):
        was_in_effect = previous.digest == digest_of(resource)
        if was_in_effect or all(map(context.is_silent, prevailing)):
            return []
    return prevailing


def _is_edit(previous: Copy, copy: Copy) -> bool:
    """An object that was created again, or restored from a backup, may be outdated."""
    return (
        copy.digest != previous.digest and copy.uid == previous.uid and copy.generation >= previous.generation
    )
