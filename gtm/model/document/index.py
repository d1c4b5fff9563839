# SPDX-License-Identifier: Apache-2.0
"""Finding the documents that are for a service without trying each of them.

Owns the narrowing alone. Never says whom a document is for: each kind's own test has the last word.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Generic, TypeVar

Subject = TypeVar("Subject")
Item = TypeVar("Item")
Marks = Sequence[Hashable]
"""What a service is known by, such as hosts and labels."""


class Index(Generic[Subject, Item]):
    """Items by what they ask of a subject.

    `asks` gives an item's alternatives, none of them empty. Wherever `fits` holds, the subject's `marks` must
    include all of one alternative.
    """

    def __init__(
        self,
        items: Iterable[Item],
        *,
        asks: Callable[[Item], Iterable[Marks]],
        marks: Callable[[Subject], Iterable[Hashable]],
        fits: Callable[[Subject, Item], bool],
    ) -> None:
        self._items, self._marks, self._fits = tuple(items), marks, fits
        asked = [(number, each) for number, item in enumerate(self._items) for each in asks(item)]
        counts = Counter(mark for _, each in asked for mark in each)
        self._filed: dict[Hashable, list[int]] = {}
        for number, each in asked:
            # The rarest: a label that all documents ask for tells none apart.
            self._filed.setdefault(min(each, key=counts.__getitem__), []).append(number)

    def of(self, subject: Subject) -> tuple[Item, ...]:
        """The items that fit, in the order that they were given in."""
        return tuple(map(self._items.__getitem__, self._numbers(subject))) if self._filed else ()

    def among(self, subjects: Iterable[Subject]) -> list[tuple[Item, list[Subject]]]:
        """Every item with the subjects that it fits, both in the order that they were given in."""
        found: list[tuple[Item, list[Subject]]] = [(item, []) for item in self._items]
        for subject in subjects if self._filed else ():
            for number in self._numbers(subject):
                found[number][1].append(subject)
        return found

    def _numbers(self, subject: Subject) -> list[int]:
        near = {number for mark in self._filed.keys() & self._marks(subject) for number in self._filed[mark]}
        return [number for number in sorted(near) if self._fits(subject, self._items[number])]
