# SPDX-License-Identifier: Apache-2.0
"""What pure functions gave at one reading of the documents, for the next reading to take over.

Owns when arguments are the same. Never knows what depends on what: a function rests on its arguments alone.
"""

from collections.abc import Callable, Hashable
from operator import is_
from typing import TypeVar, TypeVarTuple, cast

from gtm.model.part import Part

Result = TypeVar("Result")
Arguments = TypeVarTuple("Arguments")
_Calls = dict[tuple[object, Hashable], tuple[tuple[object, ...], object]]


class Memo:
    """The calls of one reading. Those `known` are never changed; what isn't asked again isn't handed on."""

    def __init__(self, known: _Calls | None = None) -> None:
        self._calls: _Calls = {}
        self._known = known or {}

    def following(self) -> "Memo":
        """That of the next reading."""
        return Memo(self._calls)

    def within(self, function: Callable[["Memo", *Arguments], Result], *arguments: *Arguments) -> Result:
        """`call` for a function that is given a memo of its own, which lasts while it needn't be called."""
        known = self._known.get((function, None))
        if known is None or not _same(known[0], arguments):
            inner = cast("tuple[Memo, Result]", known[1])[0].following() if known else Memo()
            known = arguments, (inner, function(inner, *arguments))
        self._calls[function, None] = arguments, known[1]
        return cast("tuple[Memo, Result]", known[1])[1]

    def call(
        self, name: Hashable, function: Callable[[*Arguments], Result], *arguments: *Arguments
    ) -> Result:
        """What the function gives; `name` tells its calls apart. Nobody may change arguments or result."""
        key = function, name
        known = self._calls.get(key) or self._known.get(key)
        if known is None or not _same(known[0], arguments):
            result = function(*arguments)
        else:
            result = cast("Result", known[1])
        self._calls[key] = arguments, result
        return result


def _same(one: object, other: object) -> bool:
    """Documents count by identity: equal ones may have their mappings in another order, which shows."""
    if one is other:
        return True
    if isinstance(one, (tuple, list)) and isinstance(other, (tuple, list)):
        return len(one) == len(other) and (all(map(is_, one, other)) or all(map(_same, one, other)))
    return Part not in type(one).__mro__ and one == other
