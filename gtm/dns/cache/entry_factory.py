# SPDX-License-Identifier: Apache-2.0
"""Turns the responses of gtm.dns.answer into cache entries, and decides which of them can be reused."""

from collections.abc import Callable
from ipaddress import ip_address
from itertools import cycle

from gtm.dns.answer import Response
from gtm.dns.answer_table.steering import VariantCycle
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.cache.entry import (
    CachedVariant,
    CacheEntry,
    EntriesByLocality,
    QueryCounters,
    SignedDenial,
    VariantRotationKey,
    frames_of,
)
from gtm.dns.cache.query_form import QueryForm
from gtm.dns.dnssec.records import NSEC, RRSIG
from gtm.dns.geo.ranges import IPAddress
from gtm.dns.protocol.edns import caveat_options
from gtm.dns.protocol.message import Rcode, placeholder_labels
from gtm.dns.responder.lookup_result import LookupResult, LookupStepKind

Cached = CacheEntry | EntriesByLocality | SignedDenial
Rotation = tuple[VariantCycle, Callable[[], int]]
"""A cycle of variants, and the function that returns the next variant's index."""
Respond = Callable[[bytes, IPAddress, str, int], Response | None]
"""Responds to a query from a client over a transport, with a draw."""

_ALWAYS_FIRST = cycle((0,)).__next__
_ANY_CLIENT = bytes(4)
_REFERRAL = LookupStepKind.REFERRAL
_REDIRECTS = (LookupStepKind.CNAME, LookupStepKind.DNAME)
_OPT_SIZE = 11


class EntryFactory:
    """Creates the entries for one table.

    A name whose cycle is the same in `previous` keeps its place in that cycle, so its shares stay exact.
    """

    def __init__(
        self,
        table: AnswerTable,
        respond: Respond,
        counters: QueryCounters,
        pick_cycle_start: Callable[[int], int],
        previous: EntryFactory | None,
    ) -> None:
        self._table = table
        self._respond = respond
        self._counters = counters
        self._pick_cycle_start = pick_cycle_start
        self.rotations: dict[VariantRotationKey, Rotation] = {}
        self._previous_rotations = previous.rotations if previous is not None else {}

    def for_name(self, form: QueryForm, lower_name: bytes, transport: str) -> Cached:
        """Return what the cache holds for a name that the table has."""
        query = form.normalized_query(lower_name)
        entry, result = self._create(query, _ANY_CLIENT, transport)
        if entry is not None and result is not None and not result.varies_by_locality:
            return entry
        locality = self._table.localities.locate_packed(_ANY_CLIENT)
        return EntriesByLocality(query, self._table.uses_ecs(lower_name), {locality: entry})

    def for_names_below(
        self, form: QueryForm, encloser: bytes, prefix_size: int, transport: str
    ) -> Cached | None:
        """Return what the cache holds for all names with this closest encloser and length, if anything.

        They share the response for a placeholder name, unless its records depend on the name.
        """
        name = placeholder_labels(prefix_size) + encloser
        query = form.normalized_query(name, unsigned=form.wants_signatures)
        response = self._respond(query, ip_address(_ANY_CLIENT), transport, 0)
        result = response.lookup_result if response is not None else None
        if result is None or result.zone is None or result.additional:
            return None
        if any(step.kind in _REDIRECTS for step in result.steps):
            return None
        if form.wants_signatures and result.zone.signing is not None:
            is_denial = result.rcode == Rcode.NXDOMAIN and form.qtype not in (NSEC, RRSIG)
            return SignedDenial(result.zone) if is_denial else None
        return self.for_name(form, name, transport)

    def for_locality(self, query: bytes, client: bytes, transport: str) -> CacheEntry | None:
        return self._create(query, client, transport)[0]

    def _create(
        self, query: bytes, client: bytes, transport: str
    ) -> tuple[CacheEntry | None, LookupResult | None]:
        response = self._respond(query, ip_address(client), transport, 0)
        result = response.lookup_result if response is not None else None
        if response is None or result is None or not response.is_repeatable:
            return None, None
        if result.steps[-1].kind is _REFERRAL:  # it depends on the DO bit, even in an unsigned zone
            return None, None
        variant_cycle, next_index = self.rotation(result)
        entry = CacheEntry(
            variants=[None] * len(variant_cycle.draw_by_variant),
            next_variant_index=next_index,
            cycle=variant_cycle,
            query=query,
            client=client,
            is_steered=result.selection is not None,
            is_negative=not (result.answer or result.selection),
        )
        if variant_cycle.draw_by_variant[0] == 0:
            self._store_variant(entry, 0, response)
        return entry, result

    def rotation(self, result: LookupResult) -> Rotation:
        """Return the rotation that all queries for this name, type and locality share."""
        variant_cycle = result.cycle(self._table)
        order = variant_cycle.variant_by_draw
        if len(order) == 1:
            return variant_cycle, _ALWAYS_FIRST
        key = result.rotation_key if result.varies_by_locality else (*result.rotation_key[:2], 0)
        rotation = self.rotations.get(key) or self._previous_rotations.get(key)
        if rotation is None or rotation[0] != variant_cycle:
            start = self._pick_cycle_start(len(order))
            rotation = variant_cycle, cycle(order[start:] + order[:start]).__next__
        self.rotations[key] = rotation
        return rotation

    def render(self, entry: CacheEntry, index: int, transport: str) -> CachedVariant | None:
        """Render and store a variant. Return None if the signing budget does not allow that now."""
        draw = entry.cycle.draw_by_variant[index]
        response = self._respond(entry.query, ip_address(entry.client), transport, draw)
        return None if response is None else self._store_variant(entry, index, response)

    def _store_variant(self, entry: CacheEntry, index: int, response: Response) -> CachedVariant | None:
        if response.lookup_result is None:
            return None
        wire, ede_option = response.wire, b""
        body_end = len(wire)
        if entry.query[11]:
            ede_option = next(filter(wire.endswith, caveat_options(response.lookup_result.caveat)), b"")
            body_end -= _OPT_SIZE + len(ede_option)
        variant = entry.variants[index] = CachedVariant(
            frames=frames_of(wire[2:12], wire[body_end:]),
            body=wire[entry.query.index(0, 12) + 1 : body_end],
            ede_option=ede_option,
            counter=self._counters.for_response(response, entry.cycle.metric_labels[index]),
        )
        return variant
