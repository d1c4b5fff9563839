# SPDX-License-Identifier: Apache-2.0
"""Finds the entries that differ between two versions of an immutable mapping."""

from collections.abc import Mapping
from itertools import compress
from operator import is_not
from typing import TypeVar

_Key = TypeVar("_Key")


def changed_keys(now: Mapping[_Key, object], before: Mapping[_Key, object]) -> set[_Key]:
    """Return the keys that were added, removed or bound to another object, even an equal one.

    It runs no Python code per entry. If both have the same key objects in the same order, it hashes none.
    """
    if now is before:
        return set()
    if len(now) == len(before) and not any(map(is_not, now, before)):
        return set(compress(now, map(is_not, now.values(), before.values())))
    rebound = compress(now, map(is_not, now.values(), map(before.get, now)))
    return set(now).symmetric_difference(before).union(rebound)
