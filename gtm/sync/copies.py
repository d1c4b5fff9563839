# SPDX-License-Identifier: Apache-2.0
"""Records which clusters have a copy of a resource, and decides which copy is in effect. Pure.

The record is an annotation of the stored resource, so both change in one compare-and-swap. See ADR 0047.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

import msgspec

from gtm.control.views.fleet import ApiJsonObject
from gtm.control.writes.sync_copies import annotations_of, copies_of, digest_of
from gtm.model.ids import DocumentKey
from gtm.model.sync_record import COPIES, SOURCE, Copy


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncContext:
    """The controller's observations, apart from the objects and the resources."""

    liveness_by_cluster: Mapping[str, str | None] = field(default_factory=dict)
    seen_deleted: Collection[DocumentKey] = ()
    """The objects for which a watch delivered a delete event."""
    being_pruned: Collection[DocumentKey] = ()
    """The deleted objects whose resources stay until their prune has ended."""
    was_member: bool = False
    """Whether this process has seen its cluster among the fleet's members."""

    def is_silent(self, cluster: str) -> bool:
        return self.liveness_by_cluster.get(cluster) in ("STALE", "LOST")


def other_copies(resource: ApiJsonObject, cluster: str, context: SyncContext) -> dict[str, Copy]:
    """Return the copies outside `cluster`, except deleted ones and those of removed clusters."""
    return {
        name: copy
        for name, copy in copies_of(resource).items()
        if name != cluster
        and not copy.is_deleted
        and (name in context.liveness_by_cluster or not copy.in_fleet)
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
