# SPDX-License-Identifier: Apache-2.0
"""Indexes the stored resources by kind and age, without reading their specs. Pure."""

from collections.abc import Hashable, Mapping
from itertools import repeat
from typing import cast

from gtm.model.document import Document
from gtm.model.document.index import Rank, sort_by_rank
from gtm.model.document_base import DocumentBase
from gtm.model.ids import DocumentKey
from gtm.model.world import World
from gtm.policy.incremental.memo import Memo

_UNSTORED_REVISION = 1 << 62
"""Greater than any revision, so that resources not yet stored sort last."""


class DocumentsByKind:
    """All resources by kind. With a memo, an unchanged kind returns the same mapping object."""

    def __init__(self, world: World, memo: Memo | None = None) -> None:
        self._world = world
        self._memo = memo or Memo()

    def of[DocumentKindT: DocumentBase](self, *kinds: type[DocumentKindT]) -> list[DocumentKindT]:
        """Return the resources of the given kinds, oldest first, then by key."""
        return sort_by_rank(self.by_age(*kinds))

    def by_age[DocumentKindT: DocumentBase](
        self, *kinds: type[DocumentKindT]
    ) -> Mapping[Rank, DocumentKindT]:
        """Return the resources of the given kinds, keyed by a rank of age and key."""
        documents = self._world.documents_of(*kinds)
        create_revisions = self._memo.call(kinds, _create_revisions_of, list(documents), self._world.created)
        return cast("Mapping[Rank, DocumentKindT]", self._ranked((kinds, "age"), documents, create_revisions))

    def by_key[DocumentKindT: DocumentBase](self, kind: type[DocumentKindT]) -> Mapping[Rank, DocumentKindT]:
        """Return the resources of one kind, keyed by a rank that ignores age."""
        documents = self._world.documents_of(kind)
        return cast("Mapping[Rank, DocumentKindT]", self._ranked(kind, documents, [0] * len(documents)))

    def _ranked(
        self, cache_name: Hashable, documents: Mapping[DocumentKey, Document], create_revisions: list[int]
    ) -> dict[Rank, Document]:
        # Cache the ranks separately, because identical rank objects compare much faster.
        ranks = self._memo.call(cache_name, _ranks, create_revisions, list(documents))
        return self._memo.call(cache_name, _keyed_by_rank, ranks, list(documents.values()))


def _create_revisions_of(keys: list[DocumentKey], create_revisions: Mapping[DocumentKey, int]) -> list[int]:
    return list(map(create_revisions.get, keys, repeat(_UNSTORED_REVISION)))


def _ranks(create_revisions: list[int], keys: list[DocumentKey]) -> list[Rank]:
    return list(zip(create_revisions, keys, strict=True))


def _keyed_by_rank(ranks: list[Rank], documents: list[Document]) -> dict[Rank, Document]:
    return dict(zip(ranks, documents, strict=True))
