# SPDX-License-Identifier: Apache-2.0
"""An inverted index that finds the resources that apply to a service without testing each one.

The index only narrows the candidates. Each kind's own predicate makes the final decision.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence

from gtm.model.ids import DocumentKey

IndexKeys = Sequence[Hashable]
"""The lookup keys of a service, such as hosts and labels."""
Rank = tuple[int, DocumentKey] | tuple[int]
"""The sort key of an item. Age and resource key stay stable when other items are added or removed."""
type Ranked[Item] = Mapping[Rank, Item] | Iterable[Item]
"""Items keyed by rank, or an iterable that is already in order."""


def key_by_rank[Item](items: Ranked[Item]) -> Mapping[Rank, Item]:
    """Return the items keyed by rank."""
    return items if isinstance(items, Mapping) else {(number,): item for number, item in enumerate(items)}


def sort_by_rank[Item](items: Mapping[Rank, Item]) -> list[Item]:
    """Return the items sorted by rank."""
    return [items[rank] for rank in sorted(items)]


class TrackedTables:
    """A class with no state but its attributes, so gtm.policy.incremental.memo can track dict reads."""


class Index[IndexSubject, Item](TrackedTables):
    """Indexes items by the keys that they require of a subject.

    `alternative_key_sets` gives each item's alternative, non-empty key sets, as a function or by rank.
    Whenever `is_match` is true, the result of `subject_keys` must include every key of one alternative.
    """

    def __init__(
        self,
        items: Ranked[Item],
        *,
        alternative_key_sets: Callable[[Item], Iterable[IndexKeys]] | Mapping[Rank, Iterable[IndexKeys]],
        subject_keys: Callable[[IndexSubject], Iterable[Hashable]],
        is_match: Callable[[IndexSubject, Item], bool],
    ) -> None:
        self._items = key_by_rank(items)
        self._subject_keys = subject_keys
        self._is_match = is_match
        if callable(alternative_key_sets):
            alternative_key_sets = {rank: alternative_key_sets(item) for rank, item in self._items.items()}
        requirements = [
            (rank, keys) for rank, alternatives in alternative_key_sets.items() for keys in alternatives
        ]
        counts = Counter(key for _, keys in requirements for key in keys)
        self._ranks_by_key: dict[Hashable, list[Rank]] = {}
        for rank, keys in requirements:
            # Index by the rarest key, because it narrows the search most.
            rarest_key = min(keys, key=counts.__getitem__) if len(keys) > 1 else keys[0]
            self._ranks_by_key.setdefault(rarest_key, []).append(rank)

    def of(self, subject: IndexSubject) -> tuple[Item, ...]:
        """Return the items that match a subject, in rank order."""
        return tuple(map(self._items.__getitem__, self._ranks(subject))) if self._ranks_by_key else ()

    def subjects_by_item(self, subjects: Iterable[IndexSubject]) -> list[tuple[Item, list[IndexSubject]]]:
        """Return each item with its matching subjects, both in input order."""
        subjects_by_rank: dict[Rank, list[IndexSubject]] = {rank: [] for rank in self._items}
        if self._ranks_by_key:
            for subject in subjects:
                for rank in self._ranks(subject):
                    subjects_by_rank[rank].append(subject)
        return [(self._items[rank], matching) for rank, matching in subjects_by_rank.items()]

    def _ranks(self, subject: IndexSubject) -> list[Rank]:
        candidates = {rank for key in self._subject_keys(subject) for rank in self._ranks_by_key.get(key, ())}
        return [rank for rank in sorted(candidates) if self._is_match(subject, self._items[rank])]
