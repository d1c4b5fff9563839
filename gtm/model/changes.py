# SPDX-License-Identifier: Apache-2.0
"""Finds the entries that differ between two versions of an immutable mapping."""

from collections.abc import Mapping
from itertools import compress
from operator import is_not
from typing import TypeVar

_Key = TypeVar("_Key")


def changed_keys(after: Mapping[_Key, object], before: Mapping[_Key, object]) -> set[_Key]:
    """Return the keys that were added, removed or bound to another object, even an equal one.

    It runs no Python code per entry. If both have the same key objects in the same order, it hashes none.
    """
    if after is before:
        return set()
    if len(after) == len(before) and not any(map(is_not, after, before)):
        return set(compress(after, map(is_not, after.values(), before.values())))
    rebound = compress(after, map(is_not, after.values(), map(before.get, after)))
    return set(after).symmetric_difference(before).union(rebound)
