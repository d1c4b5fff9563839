# SPDX-License-Identifier: Apache-2.0
"""Caches rendered responses by the bytes of the query and rotates through their variants.

A repeated query differs only in its 2-byte ID, so a plain query costs one dictionary lookup. A query with
options or mixed case costs a few. All caches are bounded, and nonexistent names are never cached.
"""

from collections.abc import Callable, Iterator
from ipaddress import ip_address
from itertools import cycle

from gtm.dns.answer import ResponderSettings, Response, respond
from gtm.dns.answer_table.steering import VariantCycle, static_cycle
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.cache.entry import (
    CachedDnsVariant,
    CacheEntry,
    DnsAnswerKind,
    LocalityResponsePool,
    QueryCounter,
    QueryLabels,
    VariantRotationKey,
    decision_of,
    query_labels,
    with_fallback_decision,
)
from gtm.dns.cache.fast_negative import NegativeResponder
from gtm.dns.cache.fast_static import StaticResponder
from gtm.dns.cache.query_key import EdnsShape, EdnsShapeCache, is_valid_qname
from gtm.dns.geo.ranges import IPAddress
from gtm.dns.protocol.edns import UDP_SIZE, caveat_options
from gtm.dns.protocol.message import Rcode, RRType
from gtm.dns.responder.lookup_result import LookupResult

CACHE_LIMIT = 49152
"""The maximum entries per generation across all localities, and the maximum raw keys that point to them."""

_MAX_HOSTS = 65536
_BARE_SIZES = frozenset((4, 15))
"""The bytes after the QNAME in a query without options: type and class, with or without an empty OPT."""

_CACHED_DENIAL_TYPES = frozenset((*range(1, 66), 257))
"""Signed denials are cached only for these types, so that a flood of types cannot evict everything else."""

_SINGLE_VARIANT_CYCLE = static_cycle(1)
_ALWAYS_FIRST = cycle((0,)).__next__


class ResponseCache:
    """One worker's response cache. `pick_cycle_start` returns a random position in a cycle of a given length.

    The caller keeps `now` at wall-clock time. `caches` holds the results of `cache_of` by host.
    `last_query_had_valid_cookie` means that the last query answered proved its source address.
    """

    def __init__(
        self,
        table: AnswerTable,
        secrets: ResponderSettings,
        pick_cycle_start: Callable[[int], int],
    ) -> None:
        self._secrets = secrets
        self._pick_cycle_start = pick_cycle_start
        self._counters: dict[QueryLabels, QueryCounter] = {}
        self._negative_counters: dict[tuple[int, int, DnsAnswerKind], QueryCounter] = {}
        self._rotations: dict[VariantRotationKey, tuple[VariantCycle, Callable[[], int]]] = {}
        self.dropped = 0
        self.now = 0.0
        self.last_query_had_valid_cookie = False
        self.removed_name_queries: dict[bytes, int] = {}
        """The address queries that got no answer, for each lowercase name that the supervisor watches."""
        self.set_table(table)

    @property
    def secrets(self) -> ResponderSettings:
        """The server settings and keys that responses use."""
        return self._secrets

    def set_secrets(self, secrets: ResponderSettings, table: AnswerTable | None = None) -> None:
        """Switch to new secrets, and to `table` if one is given."""
        self._secrets = secrets
        self.set_table(table or self.table)

    def set_table(self, table: AnswerTable) -> None:
        """Switch to a new table and discard all cached responses.

        A name whose cycle is unchanged keeps its counter, so its shares stay exact.
        """
        self.table = table
        self._previous_rotations = self._rotations
        self._rotations = {}
        nocookie_size = self._secrets.nocookie_size  # a query without options has no cookie
        max_size = min(UDP_SIZE, max(nocookie_size, 512)) if nocookie_size else UDP_SIZE
        self._negative_responder = NegativeResponder(table, max_size, self._secrets.signer)
        self._static_responder = StaticResponder(table, max_size)
        locality_count = len(table.localities.names)
        self._udp_pools = [LocalityResponsePool() for _ in range(locality_count)]
        self._tcp_pools = [LocalityResponsePool() for _ in range(locality_count)]
        self._entry_count = self._raw_key_count = 0
        self._located_clients: dict[str, tuple[int, IPAddress]] = {}
        self.caches: dict[str, dict[bytes, CacheEntry]] = {}
        self._shapes = EdnsShapeCache(self._secrets, table.localities, self._locate_client, self.now)

    def _find(self, pool: LocalityResponsePool, key: bytes) -> CacheEntry | None:
        """Return the entry for `key`, promoting it from the older generation if necessary."""
        entry = pool.young.get(key)
        if entry is None and pool.old:
            entry = pool.old.pop(key, None)
            if entry is not None:
                self._store(pool, key, entry)
        return entry

    def _store(self, pool: LocalityResponsePool, key: bytes, entry: CacheEntry) -> None:
        """Store an entry. When the young generations together reach the limit, evict all the old ones."""
        if self._entry_count >= CACHE_LIMIT:
            for locality_pool in (*self._udp_pools, *self._tcp_pools):
                locality_pool.rotate()
            self._entry_count = self._raw_key_count = 0
        self._entry_count += 1
        pool.young[key] = entry

    def _index_raw(self, pool: LocalityResponsePool, raw_query_key: bytes, entry: CacheEntry) -> None:
        """Also index the entry by these raw query bytes."""
        if self._raw_key_count >= CACHE_LIMIT:
            for locality_pool in (*self._udp_pools, *self._tcp_pools):
                locality_pool.raw.clear()
            self._raw_key_count = 0
        self._raw_key_count += 1
        pool.raw[raw_query_key] = entry

    def single_locality_cache(self) -> dict[bytes, CacheEntry] | None:
        """Return the cache for plain UDP queries if there is only one locality, otherwise None."""
        return self._udp_pools[0].raw if len(self._udp_pools) == 1 else None

    def locality(self, client_ip: str) -> int:
        """Return the locality index for a client address."""
        return self._locate_client(client_ip)[0]

    def _locate_client(self, client_ip: str) -> tuple[int, IPAddress]:
        """Return the locality index and parsed address for `client_ip`, using a bounded cache."""
        located = self._located_clients.get(client_ip)
        if located is None:
            if len(self._located_clients) >= _MAX_HOSTS:
                self._located_clients.clear()
            address = ip_address(client_ip.partition("%")[0])
            located = self._located_clients[client_ip] = (self.table.localities.locate(address), address)
        return located

    def cache_of(self, client_ip: str) -> dict[bytes, CacheEntry]:
        """Return the cache for this client's plain UDP queries."""
        if len(self.caches) >= _MAX_HOSTS:
            self.caches.clear()
        cache = self.caches[client_ip] = self._udp_pools[self.locality(client_ip)].raw
        return cache

    def next_response(self, entry: CacheEntry, message_id: bytes) -> bytes | None:
        """Return the next variant of a cached response with this message ID."""
        index = entry.next_variant_index()
        variant = entry.variants[index] or self.render_variant(entry, index)
        if variant is None:
            return None
        variant[1][0] += 1
        return message_id + variant[0]

    def answer(self, query: bytes, client_ip: str, transport: str = "udp") -> bytes | None:
        """Respond to a query that missed the caller's cache.

        The first zero byte is taken as the end of the QNAME. That is safe because only well-formed names are
        cached, and a name that is well-formed up to that byte ends there.
        """
        self.last_query_had_valid_cookie = False
        qname_end = query.find(b"\0", 12) + 1
        if not qname_end:
            return self._answer_uncached(query, client_ip, transport)
        name = query[12:qname_end]
        lower_name = name.lower()
        if len(query) - qname_end in _BARE_SIZES:
            return self._answer_without_options(query, qname_end, name, lower_name, client_ip, transport)
        shape = self._shapes.get(client_ip, query[qname_end + 4 :], transport, self.now)
        self.last_query_had_valid_cookie = shape is not None and shape.has_valid_cookie
        if shape is None or not shape.can_use_response_cache:
            return self._answer_uncached(query, client_ip, transport)
        return self._answer_with_options(query, qname_end, lower_name, shape, client_ip, transport)

    def _answer_without_options(
        self, query: bytes, qname_end: int, name: bytes, lower_name: bytes, client_ip: str, transport: str
    ) -> bytes | None:
        """Answer a query without options. An uncached lowercase name probably does not exist."""
        if name == lower_name:
            negative = self._answer_negative(query, transport)
            if negative is not None:
                return negative
        pool = (self._udp_pools if transport == "udp" else self._tcp_pools)[self.locality(client_ip)]
        key = query[2:12] + lower_name + query[qname_end:]
        entry = self._find(pool, key)
        if entry is None:
            negative = self._answer_negative(query, transport) if name != lower_name else None
            if negative is not None:
                return negative
            address = self._locate_client(client_ip)[1]
            entry = self._create_entry(b"\0\0" + key, qname_end, address, transport, self.locality(client_ip))
            if entry is None:
                return self._answer_uncached(query, client_ip, transport)
            self._store(pool, key, entry)
        if name == lower_name:
            if transport == "udp":
                self._index_raw(pool, key, entry)
            return self.next_response(entry, query[:2])
        wire = self.next_response(entry, query[:2])
        return None if wire is None else wire[:12] + name + wire[qname_end:]

    def _answer_with_options(
        self,
        query: bytes,
        qname_end: int,
        lower_name: bytes,
        shape: EdnsShape,
        client_ip: str,
        transport: str,
    ) -> bytes | None:
        """Answer from the normalized query's entry, with this query's QNAME case and EDNS options."""
        ecs_address = shape.ecs_address
        if ecs_address is not None and self.table.zones_ignoring_ecs and is_valid_qname(query, qname_end):
            ecs_address = ecs_address if self.table.uses_ecs(lower_name) else None
        if ecs_address is None or self.table.localities.is_located_by_resolver(ecs_address):
            locality, address = self._locate_client(client_ip)
        else:
            locality, address = self.table.localities.locate(ecs_address), ecs_address
        pool = (self._udp_pools if transport == "udp" else self._tcp_pools)[locality]
        key = query[2:12] + lower_name + query[qname_end : qname_end + 4] + shape.normalized_opt
        entry = self._find(pool, key)
        if entry is None:
            if not is_valid_qname(query, qname_end):
                return self._answer_uncached(query, client_ip, transport)
            normalized_query = query[: qname_end + 4] + shape.normalized_opt
            wire = self._answer_negative(
                normalized_query,
                transport,
                len(shape.rdlength_and_unscoped_options),
                shape.max_response_bytes,
            )
            if wire is not None:
                return wire[:-2] + shape.rdlength_and_unscoped_options
            entry = self._create_entry(b"\0\0" + key, qname_end, address, transport, locality)
            if entry is None:
                return self._answer_uncached(query, client_ip, transport)
            self._store(pool, key, entry)
        index = entry.next_variant_index()
        variant = entry.variants[index] or self.render_variant(entry, index)
        if variant is None:
            return None
        body, counter = variant
        counter[0] += 1
        options = (
            shape.rdlength_and_scoped_options
            if entry.is_steered and ecs_address is shape.ecs_address
            else shape.rdlength_and_unscoped_options
        )
        ede_size = 0
        if entry.ede_option_encodings:  # the extended error follows all other options
            ede_option = next(option for option in entry.ede_option_encodings if body.endswith(option))
            ede_size = len(ede_option)
            options = (
                (int.from_bytes(options[:2], "big") + ede_size).to_bytes(2, "big") + options[2:] + ede_option
            )
        if len(body) - ede_size + len(options) > shape.max_response_bytes:
            draw = entry.cycle.draw_by_variant[index]
            response = self._respond(query, self._locate_client(client_ip)[1], transport, draw)
            return response.wire if response else None
        return query[:2] + body[:10] + query[12:qname_end] + body[qname_end - 2 : -2 - ede_size] + options

    def _answer_negative(
        self,
        query: bytes,
        transport: str,
        response_opt_tail_size: int = 2,
        max_response_bytes: int = 65535,
    ) -> bytes | None:
        """Return NXDOMAIN or NODATA if the fast path can prove it and the options still fit."""
        negative = self._negative_responder.answer(query, self.now, over_tcp=transport != "udp")
        if negative is None or len(negative[0]) - 2 + response_opt_tail_size > max_response_bytes:
            return None
        wire, rcode, qtype, decision = negative
        counter = self._negative_counters.get((qtype, rcode, decision))
        if counter is None:
            counter = self._counter(qtype, rcode, decision, "")
            self._negative_counters[qtype, rcode, decision] = counter
        counter[0] += 1
        if self.removed_name_queries:
            self._count_removed_name_query(query, qtype)
        return wire

    def _count_removed_name_query(self, query: bytes, qtype: int) -> None:
        name = query[12 : query.find(b"\0", 12) + 1].lower()
        if name in self.removed_name_queries and qtype in (RRType.A, RRType.AAAA):
            self.removed_name_queries[name] += 1

    def _create_entry(
        self, normalized_query: bytes, qname_end: int, client: IPAddress, transport: str, locality_index: int
    ) -> CacheEntry | None:
        """Create a cache entry, or return None unless the response is repeatable and the name exists."""
        static_answer = (
            self._static_responder.answer(normalized_query, qname_end, transport)
            if is_valid_qname(normalized_query, qname_end)
            else None
        )
        if static_answer is not None:
            return self._create_static_entry(
                normalized_query, client, transport, locality_index, *static_answer
            )
        response = self._respond(normalized_query, client, transport, 0)
        if response is None or response.lookup_result is None or not response.is_repeatable:
            return None
        result = response.lookup_result
        if (
            not result.any_name_matched_exactly
            or result.used_wildcard_or_dname
            or not is_valid_qname(normalized_query, qname_end)
        ):
            return None
        is_signed_or_steered = (
            result.is_signed or result.selection is not None
        )  # a name with CNAME targets has both variants
        if not result.answer and not (is_signed_or_steered and response.qtype in _CACHED_DENIAL_TYPES):
            return None
        variant_cycle, next_index = self._rotation(result, result.cycle(self.table))
        entry = CacheEntry(
            next_variant_index=next_index,
            variants=[None] * len(variant_cycle.draw_by_variant),
            cycle=variant_cycle,
            normalized_query=normalized_query,
            client=client,
            transport=transport,
            rcode=response.rcode,
            qtype=response.qtype,
            decision=decision_of(response),
            is_steered=result.selection is not None,
            locality_index=locality_index,
            ede_option_encodings=caveat_options(result.caveat),
        )
        if variant_cycle.draw_by_variant[0] == 0:
            self._render(entry, 0, response)
        return entry

    def _create_static_entry(
        self,
        normalized_query: bytes,
        client: IPAddress,
        transport: str,
        locality_index: int,
        response_wire: bytes,
        qtype: int,
    ) -> CacheEntry:
        """Create an entry with a single variant."""
        return CacheEntry(
            next_variant_index=_ALWAYS_FIRST,
            variants=[(response_wire[2:], self._counter(qtype, Rcode.NOERROR, DnsAnswerKind.STATIC, ""))],
            cycle=_SINGLE_VARIANT_CYCLE,
            normalized_query=normalized_query,
            client=client,
            transport=transport,
            rcode=Rcode.NOERROR,
            qtype=qtype,
            decision=DnsAnswerKind.STATIC,
            is_steered=False,
            locality_index=locality_index,
        )

    def _rotation(
        self, result: LookupResult, variant_cycle: VariantCycle
    ) -> tuple[VariantCycle, Callable[[], int]]:
        """Return the shared cycle and counter for (name, type, locality). One variant needs no counter."""
        if len(variant_cycle.variant_by_draw) == 1:
            return variant_cycle, _ALWAYS_FIRST
        rotation = self._rotations.get(result.rotation_key) or self._previous_rotations.get(
            result.rotation_key
        )
        if rotation is None or rotation[0] != variant_cycle:
            rotation = (variant_cycle, self._start_rotation(variant_cycle.variant_by_draw))
        self._rotations[result.rotation_key] = rotation
        return rotation

    def _start_rotation(self, variant_order: tuple[int, ...]) -> Callable[[], int]:
        start = self._pick_cycle_start(len(variant_order))
        variant_order = variant_order[start:] + variant_order[:start]
        return cycle(variant_order).__next__

    def render_variant(self, entry: CacheEntry, variant_index: int) -> CachedDnsVariant | None:
        """Render and cache the variant at `variant_index`."""
        draw = entry.cycle.draw_by_variant[variant_index]
        response = self._respond(entry.normalized_query, entry.client, entry.transport, draw)
        return None if response is None else self._render(entry, variant_index, response)

    def _render(self, entry: CacheEntry, variant_index: int, rendered_response: Response) -> CachedDnsVariant:
        label = entry.cycle.metric_labels[variant_index]
        decision = with_fallback_decision(entry.decision, label)
        variant = (rendered_response.wire[2:], self._counter(entry.qtype, entry.rcode, decision, label))
        entry.variants[variant_index] = variant
        return variant

    def _answer_uncached(self, query: bytes, client_ip: str, transport: str) -> bytes | None:
        """Answer without caching, but advance the same counters as cached responses do."""
        client = self._locate_client(client_ip)[1]
        response = self._respond(query, client, transport, 0)
        if response is None:
            self.dropped += 1
            return None
        label = ""
        result = response.lookup_result
        if result is not None and (result.answer or result.selection):
            variant_cycle = result.cycle(self.table)
            if len(variant_cycle.variant_by_draw) > 1:
                variant_cycle, next_index = self._rotation(result, variant_cycle)
                index = next_index()
                label = variant_cycle.metric_labels[index]
                draw = variant_cycle.draw_by_variant[index]
                response = self._respond(query, client, transport, draw) or response
            elif variant_cycle.metric_labels:
                label = variant_cycle.metric_labels[0]
        elif self.removed_name_queries:
            self._count_removed_name_query(query, response.qtype)
        self._count(
            response.qtype, response.rcode, with_fallback_decision(decision_of(response), label), label
        )
        return response.wire

    def _respond(self, query: bytes, client: IPAddress, transport: str, draw: int) -> Response | None:
        return respond(
            query, client, self.table, transport=transport, now=self.now, draw=draw, secrets=self._secrets
        )

    def _counter(
        self, qtype: int, rcode: int, decision: DnsAnswerKind, cluster_and_reason: str
    ) -> QueryCounter:
        return self._counters.setdefault(query_labels(qtype, rcode, decision, cluster_and_reason), [0])

    def _count(self, qtype: int, rcode: int, decision: DnsAnswerKind, cluster_and_reason: str = "") -> None:
        self._counter(qtype, rcode, decision, cluster_and_reason)[0] += 1

    def count_transfer(self, query: bytes) -> None:
        """Count a zone transfer, which gtm.dns.transfer answers."""
        qname_end = query.find(b"\0", 12) + 1
        self._count((query[qname_end] << 8) | query[qname_end + 1], Rcode.NOERROR, DnsAnswerKind.STATIC)

    def counts(self) -> Iterator[tuple[QueryLabels, int]]:
        """Yield query counts by type, RCODE, decision and cluster. The counts survive table changes."""
        return ((labels, counter[0]) for labels, counter in self._counters.items())
