# SPDX-License-Identifier: Apache-2.0
"""Decides what to write to the `epoch` key after a takeover or a loss of history. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from gtm.model.ids import Position
from gtm.model.lineage import Lineage, Takeover, descend_from
from gtm.model.world import World
from gtm.store import codec, keys
from gtm.store.codec import Epoch
from gtm.store.fold import listed_epoch
from gtm.store.protocol import Compare, Listing, Put


@dataclass(frozen=True, slots=True)
class EpochWrite:
    """A new `epoch` record, and the parts of the transaction that writes it."""

    epoch: Epoch
    compares: tuple[Compare, ...]
    operations: tuple[Put, ...]


def epoch_write(listing: Listing, epoch: Epoch) -> EpochWrite:
    """Return the write that replaces the listing's `epoch` record."""
    revision = next((entry.mod_revision for entry in listing.entries if entry.key == keys.EPOCH), 0)
    return EpochWrite(epoch, (Compare(keys.EPOCH, revision),), (Put(keys.EPOCH, codec.encode(epoch)),))


def listed_lineage(listing: Listing) -> Lineage:
    epoch = listed_epoch(listing)
    return epoch.lineage if epoch else Lineage()


def takeover_write(
    listing: Listing,
    *,
    lineage_id: str,
    site: str,
    lost_sites: Sequence[str],
    fork_revision: int | None = None,
    known: Sequence[Lineage] = (),
) -> EpochWrite:
    """Return the write that makes a fully listed store supersede its past, its rivals and `known`.

    `lineage_id` must be random. `fork_revision` defaults to the listing's revision.
    """
    listed = listed_epoch(listing) or Epoch(number=1, cluster_id=0)
    parents = (listed.lineage, *listed.rivals, *known)
    highest = max(listed.number, *(parent.epoch for parent in parents))
    number = Position(highest, listing.revision).next_epoch
    takeover = Takeover(
        id=lineage_id,
        site=site,
        lost_sites=tuple(sorted(lost_sites)),
        fork_revision=listing.revision if fork_revision is None else fork_revision,
        lacks_reports=not any(entry.key.startswith("clusters/") for entry in listing.entries),
    )
    lineage = descend_from(
        parents,
        lineage_id=lineage_id,
        epoch=number,
        takeover=takeover,
        cluster_ids=(listing.cluster_id, listed.cluster_id),
    )
    return epoch_write(listing, Epoch(number=number, cluster_id=listing.cluster_id, lineage=lineage))


def next_epoch(
    world: World, listing: Listing, *, history_regressed: bool, is_rejected: bool = False
) -> Epoch | None:
    """Return the epoch record that must be written before folding this listing, if any.

    `is_rejected` means that the listed lineage is out of date, as in a restored snapshot.
    """
    known_number = world.position.epoch
    listed = listed_epoch(listing)
    next_number = world.position.next_epoch
    if listed is None:
        return Epoch(number=next_number, cluster_id=listing.cluster_id)
    bumped = replace(listed, number=max(next_number, listed.number + 1), cluster_id=listing.cluster_id)
    if listed.cluster_id != listing.cluster_id or is_rejected:
        return bumped
    if listed.number > known_number:
        return None
    lost_history = (
        history_regressed
        or listed.number < known_number
        or (bool(listed.lineage.id) and listed.lineage.id != world.lineage.id)
        or world.epoch_cluster_id not in (0, listing.cluster_id)
        or listing.revision < world.position.revision
    )
    return bumped if lost_history else None


def with_new_lineage(epoch: Epoch, world: World, followed: Lineage, lineage_id: str) -> Epoch:
    """Give a new epoch a lineage that supersedes both the listed lineage and this process's lineage."""
    if epoch.number == 1 and not followed.id:
        return epoch  # a new store has no ancestors
    number = max(epoch.number, followed.epoch + 1)
    lineage = descend_from(
        (epoch.lineage, followed, world.lineage),
        lineage_id=lineage_id,
        epoch=number,
        takeover=followed.takeover if followed.supersedes(epoch.lineage) else epoch.lineage.takeover,
        cluster_ids=(epoch.cluster_id, world.epoch_cluster_id or epoch.cluster_id),
    )
    listed = epoch.lineage
    if (
        listed == followed
        and listed.supersedes(world.lineage)
        and listed.cluster_ids[:1] == (epoch.cluster_id,)
    ):
        # This process comes from a superseded store with a higher epoch. The listed store lost nothing.
        lineage = replace(lineage, continues=listed.continues or listed.id)
    rivals = tuple(rival for rival in epoch.rivals if rival.conflicts_with(lineage))
    return replace(epoch, number=number, lineage=lineage, rivals=rivals)
