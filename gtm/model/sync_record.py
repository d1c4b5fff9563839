# SPDX-License-Identifier: Apache-2.0
"""The annotations in which sync records a resource's source and each cluster's copy of it. Pure."""

from collections.abc import Mapping

import msgspec

SOURCE = "gtm.internal/source"
"""Resource annotation that names the cluster from which it is synced."""
COPIES = "gtm.internal/copies"
"""Resource annotation that holds a `Copy` for each cluster, as JSON."""
CONFIRM_DELETION = "gtm.internal/confirm-deletion"
"""Object annotation that lists the digests of the held deletions to carry out, separated by commas."""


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
    held: str = ""
    """If the object went in a mass deletion, the digest that confirms it."""
    blocked: str = ""
    """If the object is gone but another safety check keeps the resource, that check's message."""
    held_edit: str = ""
    """If the object has a later edit that removes too many DNS names, the digest that confirms it."""

    @property
    def is_deleted(self) -> bool:
        return bool(self.held or self.blocked)


def recorded_copies(annotations: Mapping[str, str]) -> dict[str, Copy]:
    """Return the copies by cluster. A resource has none if it was applied directly or stored by 0.3.0."""
    try:
        copies = msgspec.json.decode(annotations.get(COPIES, "{}"), type=dict[str, Copy])
    except msgspec.DecodeError:
        return {}
    return copies if annotations.get(SOURCE) in copies else {}


def held_edits(annotations: Mapping[str, str]) -> dict[str, str]:
    """Return the digest of each cluster's edit that waits for a confirmation."""
    if '"held_edit"' not in annotations.get(COPIES, ""):
        return {}
    copies = recorded_copies(annotations)
    return {name: copy.held_edit for name, copy in copies.items() if copy.held_edit and not copy.is_deleted}


def deleted_copy(annotations: Mapping[str, str]) -> Copy | None:
    """Return the last copy of a resource that stays in effect although no cluster has its object."""
    record = annotations.get(COPIES, "")
    if '"held"' not in record and '"blocked"' not in record:  # Every planning cycle asks for every resource.
        return None
    copies = recorded_copies(annotations)
    return copies[annotations[SOURCE]] if copies and all(c.is_deleted for c in copies.values()) else None
