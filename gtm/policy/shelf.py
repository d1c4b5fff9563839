# SPDX-License-Identifier: Apache-2.0
"""A world's documents by kind and age, as they are written. Pure; never reads what they say."""

from typing import TypeVar, cast

from gtm.model.document import Document
from gtm.model.ids import DocumentKey
from gtm.model.part import DocumentBase
from gtm.model.world import World

Kind = TypeVar("Kind", bound=DocumentBase)
_NEW = 1 << 62
"""Later than any revision: what isn't stored yet comes last."""


class Shelf:
    """All documents, told apart in one pass."""

    def __init__(self, world: World) -> None:
        self._kinds: dict[type, list[tuple[int, DocumentKey, Document]]] = {}
        for key, document in world.documents.items():
            self._kinds.setdefault(type(document), []).append((world.created.get(key, _NEW), key, document))

    def of(self, *kinds: type[Kind]) -> list[Kind]:
        """Those of some kinds, the oldest first, ties by key."""
        found = [each for kind, own in self._kinds.items() if issubclass(kind, kinds) for each in own]
        return cast("list[Kind]", [document for _, _, document in sorted(found)])
