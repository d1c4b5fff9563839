# SPDX-License-Identifier: Apache-2.0
"""Which VirtualServices have an authority: for callers inside, and for clients.

Pure. Owns who comes first, and who stands together; never reads what their rules say.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from gtm.model.document import VirtualService
from gtm.model.ids import DocumentKey
from gtm.policy.directory import MESH, Directory, breadth


class Holder(NamedTuple):
    """Who has an authority, and the `breadth` of the host by which it is named. `others` are younger
    documents that name the same host at the same Gateway: as in Istio all their rules count there."""

    document: VirtualService
    breadth: tuple[bool, int]
    others: tuple[VirtualService, ...] = ()


@dataclass(frozen=True, slots=True)
class Owners:
    """Which document has an authority: for callers inside, and for clients. `asked` are those of `clients`
    whose documents name a gateway."""

    inside: Mapping[str, VirtualService] = field(default_factory=dict)
    clients: Mapping[str, VirtualService] = field(default_factory=dict)
    asked: Mapping[str, Holder] = field(default_factory=dict)

    def owner(self, name: str, *, inside: bool, breadth: tuple[bool, int]) -> VirtualService | None:
        """Who has an authority on a side so that no route of Gateway API is asked there. For clients a route
        is asked that names a narrower host, whose `breadth` this is."""
        if inside:
            return self.inside.get(name)
        holder = self.asked.get(name)
        return holder.document if holder is not None and holder.breadth <= breadth else None

    @property
    def companies(self) -> dict[tuple[DocumentKey, ...], Holder]:
        """Who has an authority with others, each company once."""
        shared = [holder for holder in self.asked.values() if holder.others]
        return {tuple(each.key for each in (holder.document, *holder.others)): holder for holder in shared}

    def company(self, names: Iterable[str]) -> Iterator[tuple[tuple[VirtualService, ...], frozenset[str]]]:
        """The names by the younger documents whose rules count for clients beside the first one's."""
        found: dict[tuple[DocumentKey, ...], tuple[tuple[VirtualService, ...], set[str]]] = {}
        for name in sorted(names):
            others = self.asked[name].others if name in self.asked else ()
            found.setdefault(tuple(each.key for each in others), (others, set()))[1].add(name)
        yield from ((others, frozenset(mine)) for others, mine in found.values())

    def shares(
        self, document: VirtualService, names: Iterable[str]
    ) -> dict[tuple[bool, bool], frozenset[str]]:
        """Those of the names that the document has, by whether it has them inside and for clients."""
        found: dict[tuple[bool, bool], set[str]] = {}
        for name in sorted(names):
            sides = self.inside.get(name) is document, self.clients.get(name) is document
            if any(sides):
                found.setdefault(sides, set()).add(name)
        return {sides: frozenset(mine) for sides, mine in found.items()}

    def lost(self, document: VirtualService, name: str) -> VirtualService | None:
        """Who has an authority on a side that the document is surely meant for."""
        inside, named, _ = _meant_for(document)
        if inside and self.inside[name].key != document.key:
            return self.inside[name]
        first = self.clients.get(name) if named else None
        others = self.asked[name].others if name in self.asked else ()
        mine = first is None or document.key in {first.key, *(each.key for each in others)}
        return None if mine else first


NOBODY = Owners()
"""No VirtualService has any authority."""


def owners_of(documents: Iterable[VirtualService], directory: Directory) -> Owners:
    """The oldest document that names an authority has it, with those of the same host and Gateway; patterns
    come last, the longer ones first. Where a Gateway lets a host in for others alone, a document that names
    the Gateway doesn't get it.

    One without gateways is for callers inside, as in Istio; clients have it too where none names a gateway.
    """
    asking = [(document, _meant_for(document)) for document in documents if document.spec.http]
    sides = [[document for document, meant in asking if meant[side]] for side in range(3)]
    inside, named = _first(sides[0], directory, gated=False), _first(sides[1], directory, gated=True)
    # All that name no gateway are for callers inside, so as many are the same ones.
    unnamed = inside if len(sides[2]) == len(sides[0]) else _first(sides[2], directory, gated=False)
    clients = {name: holder.document for name, holder in {**unnamed, **named}.items()}
    return Owners({name: holder.document for name, holder in inside.items()}, clients, named)


def _meant_for(document: VirtualService) -> tuple[bool, bool, bool]:
    """Whether for callers inside, for clients of gateways that it names, and for any without naming one."""
    named = {
        gateways or document.spec.gateways
        for route in document.spec.http
        for gateways in [part.gateways for part in route.match] or [()]
    }
    unnamed = () in named
    return (
        unnamed or any(MESH in each for each in named),
        any(name != MESH for each in named for name in each),
        unnamed,
    )


def _first(documents: Sequence[VirtualService], directory: Directory, *, gated: bool) -> dict[str, Holder]:
    found: dict[str, Holder] = {}
    asked = [(host, document) for document in documents for host in document.spec.hosts]
    for host, document in sorted(asked, key=lambda each: breadth(each[0])):
        doors = directory.doors_of(document) if gated else []
        own = Holder(document, breadth(host))
        for names in directory.meant(document, host).values():
            for name in names:
                if gated and not any(door.admits(name) for door in doors):
                    continue
                holder = found.setdefault(name, own)
                if gated and holder.breadth == own.breadth and _is_company(document, holder, directory):
                    found[name] = holder._replace(others=(*holder.others, document))
    return found


def _is_company(document: VirtualService, holder: Holder, directory: Directory) -> bool:
    known = all(each is not document for each in (holder.document, *holder.others))
    return known and not directory.proxies_of(document).isdisjoint(directory.proxies_of(holder.document))
