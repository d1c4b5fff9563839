# SPDX-License-Identifier: Apache-2.0
"""The data structures of the response cache: entries, their variants and metric labels.

gtm.dns.cache.entry_factory creates the entries, and gtm.dns.cache.response_cache serves them.
"""

from collections.abc import Callable
from enum import StrEnum
from functools import lru_cache

import msgspec

from gtm.dns.answer import Response
from gtm.dns.answer_table.steering import FALLBACK, VariantCycle
from gtm.dns.answer_table.table import ZoneTable
from gtm.dns.protocol.message import Rcode

QueryCounter = list[int]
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


Frame = tuple[bytes, bytes, bytes]
"""A response's header after the ID, its OPT record up to RDLENGTH, and its whole OPT record if the query has
no options."""


class CachedVariant(msgspec.Struct, frozen=True, gc=False):
    """One rendered response, without the parts that it copies from a query."""

    frames: tuple[Frame, ...]
    """By `QueryForm.echoed_flags`."""
    body: bytes
    """The bytes between the question's name and the OPT record."""
    ede_option: bytes
    """The extended error, if any, which follows all other options."""
    counter: QueryCounter


class CacheEntry(msgspec.Struct, frozen=True, gc=False):
    """The variants of the response to `query` from `client`. Those that are not yet rendered are None."""

    variants: list[CachedVariant | None]
    next_variant_index: Callable[[], int]
    cycle: VariantCycle
    query: bytes
    client: bytes
    """The packed address, which is in the entry's locality."""
    is_steered: bool
    is_negative: bool


class EntriesByLocality(msgspec.Struct, frozen=True, gc=False):
    """The entries of a question whose response depends on the client. None means that it cannot be cached."""

    query: bytes
    uses_subnet: bool
    entries: dict[int, CacheEntry | None]


class SignedDenial(msgspec.Struct, frozen=True, gc=False):
    """Marks nonexistent names in a signed zone. Each of them needs its own signature."""

    zone: ZoneTable


@lru_cache(maxsize=1024)
def frames_of(header: bytes, opt_record: bytes) -> tuple[Frame, ...]:
    """Return a response's frame for each combination of RD (1), CD (2) and DO (4). `header` lacks the ID."""
    frames = []
    for flags in range(8):
        echoed = bytes((header[0] & 0xFE | flags & 1, header[1] & 0xEF | (flags & 2) << 3))
        opt = bytearray(opt_record)
        if opt:
            opt[7] = opt[7] & 0x7F | (flags & 4) << 5
        frames.append((echoed + header[2:], bytes(opt[:9]), bytes(opt)))
    return tuple(frames)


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


class QueryCounters:
    """The number of responses for each set of labels."""

    def __init__(self) -> None:
        self.by_labels: dict[QueryLabels, QueryCounter] = {}

    def get(
        self, qtype: int, rcode: int, decision: DnsAnswerKind, cluster_and_reason: str = ""
    ) -> QueryCounter:
        return self.by_labels.setdefault(query_labels(qtype, rcode, decision, cluster_and_reason), [0])

    def for_response(self, response: Response, cluster_and_reason: str) -> QueryCounter:
        decision = decision_of(response)
        if cluster_and_reason.partition(" ")[0] == FALLBACK:
            decision = DnsAnswerKind.FALLBACK
        return self.get(response.qtype, response.rcode, decision, cluster_and_reason)
