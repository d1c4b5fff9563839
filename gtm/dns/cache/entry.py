# SPDX-License-Identifier: Apache-2.0
"""The data structures of the response cache: entries, their variants, pools and metric labels.

gtm.dns.cache.response_cache creates and serves the entries.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

from gtm.dns.answer import Response
from gtm.dns.answer_table.steering import FALLBACK, VariantCycle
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
