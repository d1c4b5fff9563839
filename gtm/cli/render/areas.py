# SPDX-License-Identifier: Apache-2.0
"""Merges the table rows of built-in client areas, of which there are dozens."""

from collections.abc import Callable, Hashable, Iterable, Sequence

from gtm.model.geography.areas import AREA_NAMES, UNLOCATED, area_of_locality

_MAX_NAMED = 3
_PREFIX = "clients:"


def group_areas[Item](
    items: Iterable[Item], source_of: Callable[[Item], str], key: Callable[[Item], Hashable]
) -> list[list[Item]]:
    """Group the items of areas that have the same key. The item of any other source is a group of its own."""
    groups: dict[Hashable, list[Item]] = {}
    for index, item in enumerate(items):
        kind, _, name = source_of(item).partition(":")
        is_area = kind == "clients" and (area_of_locality(name) or name == UNLOCATED)
        groups.setdefault((key(item),) if is_area else index, []).append(item)
    return list(groups.values())


def name_sources(sources: Sequence[str], *, abbreviate: bool = True) -> str:
    """Name one group, such as `clients:a, b, c and 4 more`."""
    if len(sources) == 1:
        return sources[0]
    names = [source.removeprefix(_PREFIX) for source in sources]
    if set(names) >= set(AREA_NAMES):
        return f"{_PREFIX}all areas" + (f" and {UNLOCATED}" if UNLOCATED in names else "")
    if abbreviate and len(names) > _MAX_NAMED:
        return f"{_PREFIX}{', '.join(names[:_MAX_NAMED])} and {len(names) - _MAX_NAMED} more"
    return _PREFIX + ", ".join(names)
