# SPDX-License-Identifier: Apache-2.0
"""Identifies a store's history, and ranks the histories that takeovers and restores create (ADR 0045)."""

from collections.abc import Iterable, Sequence
from itertools import chain, zip_longest

import msgspec

_MAX_ANCESTORS = 32


class Takeover(msgspec.Struct, frozen=True, kw_only=True):
    """An operator's decision that the store of `site` replaces the store of `lost_sites`."""

    id: str
    """The ID of the lineage that began with this takeover."""
    site: str
    lost_sites: tuple[str, ...] = ()
    fork_revision: int = 0
    """The last revision that the surviving store shares with the lost sites' store."""
    lacks_reports: bool = False
    """Whether the store began without the agents' reports, as it does from a backup."""


class Lineage(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A store's history. The default is a store that was never taken over or restored."""

    id: str = ""
    epoch: int = 0
    """The epoch number at which this history began."""
    ancestors: tuple[str, ...] = ()
    """The IDs of the histories that this history replaces, latest first."""
    takeover: Takeover | None = None
    """The last takeover. A restore inherits it."""
    earlier_takeovers: tuple[str, ...] = ()
    """The ancestors that were takeovers. Restores cannot push them out of this list."""
    cluster_ids: tuple[int, ...] = ()
    """The etcd cluster IDs of this history and its ancestors. 0 is an unknown ID."""
    continues: str = ""
    """The ancestor whose data this history continues without loss, if only the epoch number was raised."""

    @property
    def takeover_id(self) -> str:
        return self.takeover.id if self.takeover else ""

    def has_all_writes_of(self, lineage_id: str) -> bool:
        """Return whether no takeover or restore has happened since the store had this lineage ID."""
        return lineage_id == self.id or bool(self.continues and lineage_id == self.continues)

    @property
    def origin_id(self) -> str:
        """The ID to record for `has_all_writes_of`. It stays the same when only the epoch is raised."""
        return self.continues or self.id

    def supersedes(self, other: Lineage) -> bool:
        """Return whether this history replaces `other`.

        A takeover also replaces later restores of its ancestors, which the lost sites record on their own.
        """
        if self.takeover_id != other.takeover_id:
            return other.takeover is None or other.takeover_id in self.earlier_takeovers
        return self.id != other.id and (not other.id or other.id in self.ancestors)

    def conflicts_with(self, other: Lineage) -> bool:
        """Return whether each history has a takeover that the other lacks."""
        return self.takeover_id != other.takeover_id and not (
            self.supersedes(other) or other.supersedes(self)
        )


def latest_lineages(lineages: Iterable[Lineage]) -> tuple[Lineage, ...]:
    """Return the lineages that have an ID and that no other supersedes, highest epoch first."""
    distinct = {lineage.id: lineage for lineage in lineages if lineage.id}.values()
    latest = [lineage for lineage in distinct if not any(other.supersedes(lineage) for other in distinct)]
    return tuple(sorted(latest, key=lambda lineage: (-lineage.epoch, lineage.id))[:_MAX_ANCESTORS])


def descend_from(
    parents: Sequence[Lineage],
    *,
    lineage_id: str,
    epoch: int,
    takeover: Takeover | None,
    cluster_ids: Sequence[int],
) -> Lineage:
    """Return a lineage that supersedes all `parents`."""
    ancestors = _most_recent((parent.id, *parent.ancestors) for parent in parents if parent.id)
    takeovers = _most_recent(
        (parent.takeover_id, *parent.earlier_takeovers) for parent in parents if parent.takeover
    )
    return Lineage(
        id=lineage_id,
        epoch=epoch,
        ancestors=ancestors,
        takeover=takeover,
        earlier_takeovers=tuple(earlier for earlier in takeovers if takeover and earlier != takeover.id),
        cluster_ids=_most_recent([cluster_ids, *(parent.cluster_ids for parent in parents)]),
    )


def _most_recent[T](histories: Iterable[Sequence[T]]) -> tuple[T, ...]:
    """Interleave lists that begin with their latest item, so that the limit drops the oldest of each."""
    items = chain.from_iterable(zip_longest(*histories))
    return tuple(dict.fromkeys(item for item in items if item is not None))[:_MAX_ANCESTORS]
