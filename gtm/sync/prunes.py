# SPDX-License-Identifier: Apache-2.0
"""Groups deleted objects into prunes, so that a prune is evaluated as a whole and not in small parts. Pure.

A GitOps tool decides what to prune before it deletes the first object. An object that appeared after that
deletion therefore belongs to another prune. Otherwise, short-lived objects would delay each other's
deletion, and add up to a mass deletion that nobody made.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from gtm.model.ids import DocumentKey, MonotonicTime

_PAUSE_S = 5.0
"""A prune ends after such a pause. Argo CD pauses for two seconds between sync waves."""
_MAX_DURATION_S = 120.0


class Deletion(NamedTuple):
    """An object that a watch reported as deleted, or as no longer selected."""

    deleted_at: MonotonicTime
    appeared_at: MonotonicTime
    key: DocumentKey


@dataclass(slots=True)
class Prune:
    started_at: MonotonicTime
    ends_at: MonotonicTime = 0.0
    keys: list[DocumentKey] = field(default_factory=list)


def unfinished_prunes(deletions: Iterable[Deletion], now: MonotonicTime) -> list[Prune]:
    """Return the prunes that may still delete more objects."""
    prunes: list[Prune] = []
    for deletion in sorted(deletions, key=lambda each: each.deleted_at):
        prunes = [prune for prune in prunes if deletion.deleted_at < prune.ends_at]
        prune = next((each for each in prunes if deletion.appeared_at <= each.started_at), None)
        if prune is None:
            prunes.append(prune := Prune(deletion.deleted_at))
        prune.keys.append(deletion.key)
        prune.ends_at = min(deletion.deleted_at + _PAUSE_S, prune.started_at + _MAX_DURATION_S)
    return [prune for prune in prunes if now < prune.ends_at]
