# SPDX-License-Identifier: Apache-2.0
"""The data structures of the response cache: entries, their variants, pools and metric labels.

gtm.dns.cache.response_cache creates and serves the entries. The compiled loop, the front cache,
receives the same variants in its own format.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Protocol

from gtm.dns.answer import ResponderSettings, Response
from gtm.dns.answer_table.steering import FALLBACK, VariantCycle
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.geo.ranges import IPAddress
from gtm.dns.protocol.message import Rcode

QueryCounter = list[int]
CachedDnsVariant = tuple[bytes, QueryCounter]
VariantRotationKey = tuple[bytes, int, int]
QueryLabels = tuple[int, int, str, str]
"""Metric labels: query type, RCODE, decision, and the cluster and reason joined by a space (or empty)."""


class DnsAnswerKind(StrEnum):
    """The kind of answer that a query got: the `decision` label of gtm_dns_queries_total."""

    STEERED = "steered"
    FALLBACK = "fallback"
    STATIC = "static"
    NODATA = "nodata"
    NXDOMAIN = "nxdomain"
    REFERRAL = "referral"
    REFUSED = "refused"
    ERROR = "error"


@dataclass(frozen=True, slots=True, kw_only=True)
class NativeCacheVariant:
    """One variant of a response, in the format of the compiled loop.

    `name` is lowercase. `header` is the 12-byte header, whose counts exclude OPT. `records_wire` holds the
    records between the question and OPT, and `ede_option` the last EDNS option. `requires_dnssec_ok`
    restricts the entry to queries with the DO bit, in a table that has a signed zone.
    """

    name: bytes
    qtype: int
    locality_index: int
    is_steered: bool
    next_variant_index: Callable[[], int]
    variant_count: int
    variant_index: int
    header: bytes
    records_wire: bytes
    ede_option: bytes
    metric_labels: QueryLabels
    requires_dnssec_ok: bool


class FrontCache(Protocol):
    """A cache that answers queries before Python sees them and shares its counters (gtm.dns.native)."""

    def set_table(self, table: AnswerTable, secrets: ResponderSettings) -> bool:
        """Switch to this table and clear the cache."""

    def create_rotation(self, variant_order: Sequence[int]) -> Callable[[], int] | None:
        """Return a shared counter over the cycle, or None if one cannot be allocated."""

    def add_entry(self, entry: NativeCacheVariant) -> bool:
        """Add an entry. Return False if the cache is full."""

    def clear(self) -> None:
        """Clear the cache."""

    def counts(self) -> Iterator[tuple[QueryLabels, int]]:
        """Yield the number of queries answered by label set. A label set may appear twice."""


@dataclass(slots=True)
class CacheEntry:
    """All response variants for one normalized query. Unrendered ones are None.

    `next_variant_index` returns the next index. `ede_option_encodings` holds the encodings of the extended
    error, if any, that ends an EDNS response.
    """

    next_variant_index: Callable[[], int]
    variants: list[CachedDnsVariant | None]
    cycle: VariantCycle
    normalized_query: bytes
    client: IPAddress
    transport: str
    rcode: int
    qtype: int
    decision: DnsAnswerKind
    is_steered: bool
    locality_index: int
    ede_option_encodings: tuple[bytes, ...] = ()


class LocalityResponsePool:
    """The entries of one locality and transport, by normalized query. Entries in use survive the eviction of
    the older of two generations. `raw` indexes them by the exact bytes of queries without options.
    """

    __slots__ = ("old", "raw", "young")

    def __init__(self) -> None:
        self.raw: dict[bytes, CacheEntry] = {}
        self.young: dict[bytes, CacheEntry] = {}
        self.old: dict[bytes, CacheEntry] = {}

    def rotate(self) -> None:
        """Start a new generation and evict the oldest."""
        self.old = self.young
        self.young = {}
        self.raw.clear()  # in place, because the socket loop holds a reference to this dictionary


_LABELED_META_TYPES = frozenset((251, 252, 255))
"""The types above 65 that get their own metric label: IXFR, AXFR and ANY."""


def query_labels(qtype: int, rcode: int, decision: DnsAnswerKind, cluster_and_reason: str) -> QueryLabels:
    """Return the metric labels for a response. Rare query types share one label."""
    return qtype if qtype <= 65 or qtype in _LABELED_META_TYPES else 0, rcode, decision, cluster_and_reason


def to_native_entry(
    entry: CacheEntry,
    variant_index: int,
    response: Response,
    metric_labels: QueryLabels,
    *,
    table_has_signed_zone: bool,
) -> NativeCacheVariant | None:
    """Convert a variant for the compiled loop.

    Return None if it is truncated or depends on more than the name, type and locality.
    `table_has_signed_zone` means that the table has a signed zone, so the DO bit matters too.
    """
    result, wire = response.lookup_result, response.wire
    if result is None or (result.authority and not result.is_signed) or wire[2] & 0x02:
        return None
    qname_end = entry.normalized_query.find(b"\0", 12) + 1
    edns_flags = (
        entry.normalized_query[qname_end + 11]
        if table_has_signed_zone and len(entry.normalized_query) > qname_end + 4
        else 0
    )
    if edns_flags & 0xC0 == 0xC0:  # the CO flag changes the RCODE of a denial
        return None
    ede_option = entry.ede_option_encodings[0] if entry.ede_option_encodings else b""
    opt_size = 11 + len(ede_option) if len(entry.normalized_query) > qname_end + 4 else 0
    expected_additionals = sum(len(rrset.rdatas) for rrset in (*result.glue, *result.additional))
    additionals = int.from_bytes(wire[10:12], "big") - (opt_size > 0)
    if additionals != expected_additionals or (opt_size and not wire.endswith(ede_option)):
        return None
    return NativeCacheVariant(
        name=entry.normalized_query[12:qname_end],
        qtype=entry.qtype,
        locality_index=entry.locality_index,
        is_steered=entry.is_steered,
        next_variant_index=entry.next_variant_index,
        variant_count=len(entry.variants),
        variant_index=variant_index,
        header=wire[:10] + additionals.to_bytes(2, "big"),
        records_wire=wire[qname_end + 4 : len(wire) - opt_size],
        ede_option=ede_option,
        metric_labels=metric_labels,
        requires_dnssec_ok=edns_flags & 0x80 != 0,
    )


def decision_of(response: Response) -> DnsAnswerKind:
    """Classify a response for the query metrics."""
    result = response.lookup_result
    if result is None:
        return DnsAnswerKind.REFUSED if response.rcode == Rcode.REFUSED else DnsAnswerKind.ERROR
    if result.rcode == Rcode.NXDOMAIN:
        return DnsAnswerKind.NXDOMAIN
    if result.selection is not None:
        return DnsAnswerKind.STEERED
    if not result.authoritative:
        return DnsAnswerKind.REFERRAL
    return DnsAnswerKind.STATIC if result.answer else DnsAnswerKind.NODATA


def with_fallback_decision(decision: DnsAnswerKind, cluster_and_reason: str) -> DnsAnswerKind:
    """Return FALLBACK for an answer steered to the fallback addresses, otherwise `decision`."""
    if decision == DnsAnswerKind.STEERED and cluster_and_reason.partition(" ")[0] == FALLBACK:
        return DnsAnswerKind.FALLBACK
    return decision
