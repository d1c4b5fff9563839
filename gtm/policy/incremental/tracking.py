# SPDX-License-Identifier: Apache-2.0
"""Read-only proxies that record which keys a memoized function looks up in its arguments."""

from collections.abc import Hashable, ItemsView, Iterable, Iterator, Mapping
from copy import copy
from typing import NamedTuple

from gtm.model.document.index import TrackedTables

TrackedLookupTable = Mapping[Hashable, object]


class _MemoTableDependency(NamedTuple):
    """A dependency on a whole table: on all of its entries, or on whether it is empty."""

    table_number: int
    contents_or_emptiness: str


def flatten_memo_arguments(arguments: Iterable[object]) -> Iterator[object]:
    """Yield the arguments, with each `TrackedTables` replaced by its attributes."""
    for argument in arguments:
        if isinstance(argument, TrackedTables):
            yield from flatten_memo_arguments(vars(argument).values())
        else:
            yield argument


def track_lookups(argument: object, recorded_lookups: list[Hashable], table_numbers: Iterator[int]) -> object:
    """Wrap the dicts in an argument so that they record their lookups.

    `table_numbers` yields the position of each value in the result of `flatten_memo_arguments`.
    """
    if isinstance(argument, TrackedTables):
        proxy = copy(argument)
        vars(proxy).update(
            {
                name: track_lookups(value, recorded_lookups, table_numbers)
                for name, value in vars(argument).items()
            }
        )
        return proxy
    number = next(table_numbers)
    return _TrackingMapping(argument, recorded_lookups, number) if isinstance(argument, dict) else argument


def invalidated_lookups(
    table_number: int, old: TrackedLookupTable, new: TrackedLookupTable, changed_keys: set[Hashable]
) -> Iterator[Hashable]:
    """Yield the lookups in table `table_number` whose result may differ because of `changed_keys`."""
    yield from changed_keys
    if changed_keys:
        yield _MemoTableDependency(table_number, "all")
    if bool(old) != bool(new):
        yield _MemoTableDependency(table_number, "any")


class _TrackingMapping(TrackedLookupTable):
    """Records keys without their table. That is cheap, and at worst causes extra recomputation."""

    def __init__(
        self, table: TrackedLookupTable, recorded_lookups: list[Hashable], table_number: int
    ) -> None:
        self._table = table
        self._record_lookup = recorded_lookups.append
        self._contents_dependency = _MemoTableDependency(table_number, "all")
        self._emptiness_dependency = _MemoTableDependency(table_number, "any")

    def __getitem__(self, key: Hashable) -> object:
        self._record_lookup(key)
        return self._table[key]

    def __contains__(self, key: object) -> bool:
        self._record_lookup(key)
        return key in self._table

    def get(self, key: Hashable, default: object = None) -> object:
        self._record_lookup(key)
        return self._table.get(key, default)

    def items(self) -> ItemsView[Hashable, object]:
        self._record_lookup(self._contents_dependency)
        return self._table.items()

    def __iter__(self) -> Iterator[Hashable]:
        self._record_lookup(self._contents_dependency)
        return iter(self._table)

    def __len__(self) -> int:
        self._record_lookup(self._contents_dependency)
        return len(self._table)

    def __bool__(self) -> bool:
        self._record_lookup(self._emptiness_dependency)
        return bool(self._table)
