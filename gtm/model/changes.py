# SPDX-License-Identifier: Apache-2.0
"""Finds the entries that differ between two versions of an immutable mapping."""

from collections import deque
from collections.abc import Mapping
from itertools import compress
from operator import is_not
from typing import cast
from weakref import ref

from gtm.model.persistent_map import Map

_MIN_CACHED_ENTRIES = 64
_recent_results: deque[tuple[ref[object], ref[object], frozenset[object]]] = deque(maxlen=8)
"""The planner and each output compare the same two maps. Weak references keep no old state alive."""


def changed_keys[Key](after: Mapping[Key, object], before: Mapping[Key, object]) -> set[Key]:
    """Return the keys that were added, removed or bound to another object, even an equal one.

    It runs no Python code per entry. If both have the same keys in the same order, it hashes none.
    """
    if after is before:
        return set()
    if len(after) < _MIN_CACHED_ENTRIES or not (isinstance(after, Map) and isinstance(before, Map)):
        return _scan(after, before)
    for cached_after, cached_before, keys in _recent_results.copy():  # another thread may append
        if cached_after() is after and cached_before() is before:
            return cast("set[Key]", set(keys))
    changed = _scan(after, before)
    _recent_results.append((ref(after), ref(before), frozenset(changed)))
    return changed


def _scan[Key](after: Mapping[Key, object], before: Mapping[Key, object]) -> set[Key]:
    keys = list(after)
    if keys == list(before):
        return set(compress(keys, map(is_not, after.values(), before.values(), strict=False)))
    rebound = compress(after, map(is_not, after.values(), map(before.get, after), strict=False))
    return set(after).symmetric_difference(before).union(rebound)
