# SPDX-License-Identifier: Apache-2.0
"""Memoizes pure functions from one translation of the resources to the next.

Dependencies are not declared. A result depends on the function's arguments and, for a table argument, only on
the keys that the function looked up.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from itertools import compress, count, repeat
from operator import is_, is_not
from typing import NamedTuple, cast

from gtm.model.document_base import Part
from gtm.policy.incremental.tracking import (
    TrackedLookupTable,
    flatten_memo_arguments,
    invalidated_lookups,
    track_lookups,
)

_LastCallByFunctionAndName = dict[tuple[object, Hashable], tuple[tuple[object, ...], object]]
_ABSENT = object()


class _MapItemsCache(NamedTuple):
    """The state of one `map_items` call: the result for each item, and the table lookups behind it."""

    input_items: TrackedLookupTable
    result_by_item: TrackedLookupTable
    lookups_by_item: Mapping[Hashable, frozenset[Hashable]]


class Memo:
    """The cached calls of one translation. `previous_calls` is never modified; unused entries are dropped."""

    def __init__(self, previous_calls: _LastCallByFunctionAndName | None = None) -> None:
        self._calls: _LastCallByFunctionAndName = {}
        self._previous_calls = previous_calls or {}
        self._changes: dict[
            tuple[int, int], tuple[TrackedLookupTable, TrackedLookupTable, set[Hashable]]
        ] = {}
        """Changed keys by the ids of two tables. Each entry holds both tables so that the ids stay unique."""

    def next_generation(self) -> Memo:
        """Return the memo for the next translation."""
        return Memo(self._calls)

    def call_nested[Result, *FunctionArguments](
        self, function: Callable[[Memo, *FunctionArguments], Result], *arguments: *FunctionArguments
    ) -> Result:
        """Like `call`, but pass the function its own memo, which is kept even while the result is cached."""
        cached = self._previous_calls.get((function, None))
        if cached is None or not _is_same_argument(cached[0], arguments):
            inner = cast("tuple[Memo, Result]", cached[1])[0].next_generation() if cached else Memo()
            cached = arguments, (inner, function(inner, *arguments))
        self._calls[function, None] = arguments, cached[1]
        return cast("tuple[Memo, Result]", cached[1])[1]

    def call[Result, *FunctionArguments](
        self,
        cache_name: Hashable,
        function: Callable[[*FunctionArguments], Result],
        *arguments: *FunctionArguments,
    ) -> Result:
        """Return a function's result, cached under `cache_name`. Never mutate the arguments or the result."""
        key = function, cache_name
        cached = self._calls.get(key) or self._previous_calls.get(key)
        if cached is None or not _is_same_argument(cached[0], arguments):
            result = function(*arguments)
        else:
            result = cast("Result", cached[1])
        self._calls[key] = arguments, result
        return result

    def map_items[Item, Result, Key: Hashable, *FunctionArguments](
        self,
        function: Callable[[Item, *FunctionArguments], Result | None],
        items: Mapping[Key, Item],
        *arguments: *FunctionArguments,
        cache_name: Hashable = "",
    ) -> Mapping[Key, Result]:
        """Map a function over `items`, dropping None results. The order of the results is undefined.

        For dict and `TrackedTables` arguments, an item depends only on the keys looked up for it. The
        function must not rely on the order of those dicts or keep a reference to them.
        """
        flat_arguments = tuple(flatten_memo_arguments(arguments))
        table = cast("TrackedLookupTable", items)
        cached = self._calls.get((function, cache_name)) or self._previous_calls.get((function, cache_name))
        previous_arguments, previous_state = cached or (flat_arguments, _MapItemsCache({}, {}, {}))
        before = cast("_MapItemsCache", previous_state)
        stale = self._changed_keys(before.input_items, table) | self._invalidated_items(
            before, previous_arguments, flat_arguments
        )
        state = before._replace(input_items=table)
        if stale:
            state, changed = _recompute(state, stale, function, arguments)
            self._cache_changed_keys(before.result_by_item, state.result_by_item, changed)
        self._calls[function, cache_name] = flat_arguments, state
        return cast("Mapping[Key, Result]", state.result_by_item)

    def map_grouped[Item, GroupKeyT: Hashable, Result, Key: Hashable, *FunctionArguments](
        self,
        function: Callable[[Item, *FunctionArguments], Mapping[GroupKeyT, Result]],
        items: Mapping[Key, Item],
        *arguments: *FunctionArguments,
    ) -> Mapping[GroupKeyT, Mapping[Key, Result]]:
        """Like `map_items`, for a function that returns values by group. The result is by group and item."""
        new = cast("Mapping[Hashable, TrackedLookupTable]", self.map_items(function, items, *arguments))
        _, cached = self._previous_calls.get((function, Memo.map_grouped), ((), ({}, {})))
        old, before = cast(
            "tuple[Mapping[Hashable, TrackedLookupTable], Mapping[Hashable, TrackedLookupTable]]", cached
        )
        touched: dict[Hashable, dict[Hashable, object]] = {}
        for key in self._changed_keys(old, new):
            for group, value in {**dict.fromkeys(old.get(key, ()), _ABSENT), **new.get(key, {})}.items():
                if group not in touched:
                    touched[group] = dict(before.get(group, ()))
                if value is _ABSENT:
                    del touched[group][key]
                else:
                    touched[group][key] = value
        groups, changed = _copy_with_updates(
            before, {group: members or None for group, members in touched.items()}
        )
        self._cache_changed_keys(before, groups, changed)
        self._calls[function, Memo.map_grouped] = (), (new, groups)
        return cast("Mapping[GroupKeyT, Mapping[Key, Result]]", groups)

    def _invalidated_items(
        self,
        previous_state: _MapItemsCache,
        previous_arguments: Sequence[object],
        current_arguments: Sequence[object],
    ) -> set[Hashable]:
        """Return the items whose results depend on an argument or table entry that has changed."""
        invalidated: set[Hashable] = set()
        if previous_state.input_items:
            for number, (old, new) in enumerate(zip(previous_arguments, current_arguments, strict=True)):
                if isinstance(old, dict) and isinstance(new, dict):
                    invalidated.update(invalidated_lookups(number, old, new, self._changed_keys(old, new)))
                elif not _is_same_argument(old, new):
                    return set(previous_state.input_items)
        if invalidated:
            return {
                key
                for key, lookups in previous_state.lookups_by_item.items()
                if not invalidated.isdisjoint(lookups)
            }
        return invalidated

    def _changed_keys(self, old: TrackedLookupTable, new: TrackedLookupTable) -> set[Hashable]:
        """Return the keys that were added, removed or changed. Each pair of tables is compared once."""
        if old is new:
            return set()
        if not old:
            return set(new)
        if (id(old), id(new)) not in self._changes:
            candidates = compress(
                new, map(is_not, new.values(), map(old.get, new, repeat(_ABSENT)), strict=False)
            )
            changed = {key for key in candidates if not _is_same_argument(old.get(key, _ABSENT), new[key])}
            if len(old) + sum(key not in old for key in changed) > len(new):
                changed |= old.keys() - new.keys()
            self._cache_changed_keys(old, new, changed)
        return self._changes[id(old), id(new)][2]

    def _cache_changed_keys(
        self, old: TrackedLookupTable, new: TrackedLookupTable, changed_keys: set[Hashable]
    ) -> None:
        self._changes[id(old), id(new)] = old, new, changed_keys


def _recompute(
    cached_state: _MapItemsCache,
    stale_keys: set[Hashable],
    function: Callable[..., object],
    arguments: Sequence[object],
) -> tuple[_MapItemsCache, set[Hashable]]:
    """Recompute the stale items. Return the new state and the items whose results changed."""
    item_lookups: list[Hashable] = []
    table_numbers = count()
    lookups = _copy(cached_state.lookups_by_item)
    new_results: dict[Hashable, object] = {}
    proxies = [track_lookups(argument, item_lookups, table_numbers) for argument in arguments]
    items = cached_state.input_items
    # A full pass keeps the item order, so that its result can't depend on the process's hash seed.
    ordered_keys = items if stale_keys == items.keys() else stale_keys
    for key in ordered_keys:
        lookups.pop(key, None)
        new_results[key] = function(items[key], *proxies) if key in items else None
        if item_lookups:
            lookups[key] = frozenset(item_lookups)
            item_lookups.clear()
    results, changed = _copy_with_updates(cached_state.result_by_item, new_results)
    return _MapItemsCache(cached_state.input_items, results, lookups), changed


def _copy_with_updates(
    cached_results: TrackedLookupTable, updates: TrackedLookupTable
) -> tuple[TrackedLookupTable, set[Hashable]]:
    """Return the table with `updates` applied (None deletes) and the changed keys. Reuse equal objects."""
    if not cached_results:
        initial = {key: value for key, value in updates.items() if value is not None}
        return initial or cached_results, set(initial)
    changed = set()
    updated = _copy(cached_results)
    for key, value in updates.items():
        old = cached_results.get(key)
        if old is value or (old is not None and _is_same_argument(old, value)):
            continue
        changed.add(key)
        if value is None:
            del updated[key]
        else:
            updated[key] = value
    return updated if changed else cached_results, changed


def _copy[Key: Hashable, Item](table: Mapping[Key, Item]) -> dict[Key, Item]:
    """Copy a table. `copy` is faster than `dict()`, which reinserts every entry after any deletion."""
    return table.copy() if isinstance(table, dict) else dict(table)


def _is_same_argument(left: object, right: object) -> bool:
    """Compare arguments. Resources compare by identity, since equal ones can differ in visible key order."""
    if left is right:
        return True
    if isinstance(left, (tuple, list)) and isinstance(right, (tuple, list)):
        if len(left) != len(right):
            return False
        return all(map(is_, left, right, strict=False)) or all(
            left_item is right_item or _is_same_argument(left_item, right_item)
            for left_item, right_item in zip(left, right, strict=True)
        )
    if isinstance(left, dict) and isinstance(right, dict):
        return _is_same_argument(list(left.values()), list(right.values())) and list(left) == list(right)
    return Part not in type(left).__mro__ and left == right
