# SPDX-License-Identifier: Apache-2.0
"""The result of an authoritative lookup: its response sections, selected cluster and trace of steps."""

from collections.abc import Mapping
from enum import StrEnum

import msgspec

from gtm.dns.answer_table.steering import (
    Shares,
    SteeredSet,
    VariantCycle,
    answer_label,
    static_cycle,
    steered_cycle,
)
from gtm.dns.answer_table.table import AnswerTable, ZoneTable
from gtm.dns.protocol.edns import DegradedAnswerReason
from gtm.dns.protocol.message import Rcode, Rrset

NameTypeAndLocality = tuple[bytes, int, int]
"""The name, record type and client locality of an answer."""


class LookupStepKind(StrEnum):
    """What happened at one name during a lookup."""

    ZONE = "zone"
    OUTSIDE = "outside"
    MISSING = "missing"
    REFERRAL = "referral"
    DNAME = "dname"
    CNAME = "cname"
    WILDCARD = "wildcard"
    STATIC = "static"
    STEERED = "steered"
    ANY = "any"
    NODATA = "nodata"
    NXDOMAIN = "nxdomain"
    LOOP = "loop"
    OVERFLOW = "overflow"
    UNRESOLVED = "unresolved"


class LookupStep(msgspec.Struct, frozen=True):
    """One step of a lookup, with the `name` at which it happened and the data that it used."""

    kind: LookupStepKind
    name: bytes
    related_name_or_cluster: bytes = b""


class SteeredSelection(msgspec.Struct, frozen=True):
    """The steered set behind an answer, and the selected cluster.

    `affinity_prefixlen` is the length of the client prefix that shares this answer, or None without affinity.
    `reason_by_cluster_index` explains each cluster's share, by index. `cname_cluster_indices` holds the
    indices of the clusters that are answered with a CNAME.
    """

    steered: SteeredSet
    shares: Shares
    cluster: str
    affinity_prefixlen: int | None = None
    reason_by_cluster_index: Mapping[int, str] = msgspec.field(default_factory=dict)
    cname_cluster_indices: frozenset[int] = frozenset()


class LookupResult(msgspec.Struct):
    """The result of a lookup.

    `glue` must fit in the response, but `additional` may be dropped. `rotation_key` is the name, type and
    locality of the final answer, and identifies its rotation counter; `rotated_record_count` is the number of
    records to rotate. `varies_by_locality` means that a steered name took part.
    `caveat` is sent as an extended error.
    `is_signed` means that the last name's zone, and this result, are signed.
    """

    rcode: Rcode = Rcode.NOERROR
    authoritative: bool = True
    zone: ZoneTable | None = None
    answer: list[Rrset] = msgspec.field(default_factory=list)
    authority: list[Rrset] = msgspec.field(default_factory=list)
    glue: list[Rrset] = msgspec.field(default_factory=list)
    additional: list[Rrset] = msgspec.field(default_factory=list)
    selection: SteeredSelection | None = None
    rotation_key: NameTypeAndLocality = (b"", 0, 0)
    rotated_record_count: int = 1
    varies_by_locality: bool = False
    caveat: DegradedAnswerReason = DegradedAnswerReason.NONE
    is_signed: bool = False
    steps: list[LookupStep] = msgspec.field(default_factory=list)
    prefix_by_dname_owner: dict[bytes, bytes] = msgspec.field(default_factory=dict)
    """For each DNAME that was applied, the labels below its owner."""

    def cycle(self, table: AnswerTable) -> VariantCycle:
        if self.selection is not None and self.selection.affinity_prefixlen is not None:
            reason = self.selection.reason_by_cluster_index.get(
                self.selection.steered.clusters.index(self.selection.cluster)
            )
            return VariantCycle((0,), (answer_label(self.selection.cluster, reason),), (0,))
        if self.selection is not None:
            return steered_cycle(
                self.selection.steered,
                table.variants(self.selection.shares),
                self.selection.reason_by_cluster_index,
            )
        return static_cycle(self.rotated_record_count)
