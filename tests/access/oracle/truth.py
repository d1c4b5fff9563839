# SPDX-License-Identifier: Apache-2.0
"""A truth value is True, False or None. None means that the documentation permits both answers."""

from collections.abc import Iterable

Truth = bool | None


def negate(value: Truth) -> Truth:
    return None if value is None else not value


def any_of(values: Iterable[Truth]) -> Truth:
    found = set(values)
    return True if True in found else None if None in found else False


def all_of(values: Iterable[Truth]) -> Truth:
    return negate(any_of(map(negate, values)))


def unanimous(values: Iterable[Truth]) -> Truth:
    """Return the value on which all readings agree, or None."""
    found = set(values)
    return found.pop() if len(found) == 1 else None
