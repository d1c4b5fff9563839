# SPDX-License-Identifier: Apache-2.0
"""Converts between a record's store key and its place in `World`. Pure.

A key template and a path name the same variables. With the template `clusters/{cluster}/services/{ns}/{name}`
and the path `services[ns, name][cluster]`, the record at `clusters/eu/services/shop/web` is
`world.services[ServiceKey("shop", "web")]["eu"]`.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from operator import itemgetter
from typing import Any

from gtm.model.ids import DocumentKey, ServiceKey

type _Segments = tuple[str, ...]

_KEY_TYPES: Mapping[tuple[str, ...], Callable[..., object]] = {
    ("ns", "name"): ServiceKey,
    ("kind", "ns", "name"): DocumentKey,
}
"""The type of a map key with these variables. Any other combination is a plain tuple."""


class RecordLocation:
    """One or two levels of maps in a field of `World`. The constructor does all the parsing."""

    def __init__(self, key_template: str, world_path: str) -> None:
        self.field = world_path.partition("[")[0]
        variables = re.findall(r"\{(\w+)\}", key_template)
        levels = [tuple(level.split(", ")) for level in re.findall(r"\[(.+?)\]", world_path)]
        outer, *inner = (_key_reader(level, variables) for level in levels)
        self._outer_key, self._inner_key = outer, inner[0] if inner else None
        placeholders = {
            name: f"{{{depth}}}" if len(level) == 1 else f"{{{depth}[{index}]}}"
            for depth, level in enumerate(levels)
            for index, name in enumerate(level)
        }
        self._store_key = key_template.format_map(placeholders).format

    def map_keys(self, variable_segments: _Segments) -> tuple[object, ...]:
        """Return a record's keys within the field, outermost first."""
        outer = self._outer_key(variable_segments)
        return (outer,) if self._inner_key is None else (outer, self._inner_key(variable_segments))

    def records(self, field_value: Mapping[Any, Any]) -> Iterator[tuple[str, Any]]:
        """Yield each record of the field with its store key."""
        for outer, value in field_value.items():
            if self._inner_key is None:
                yield self._store_key(outer), value
            else:
                for inner, record in value.items():
                    yield self._store_key(outer, inner), record


def _key_reader(level: tuple[str, ...], variables: list[str]) -> Callable[[_Segments], object]:
    """Return a function that builds one map key from the variable segments of a store key."""
    pick = itemgetter(*map(variables.index, level))
    if key_type := _KEY_TYPES.get(level):
        return lambda segments: key_type(*pick(segments))
    return pick
