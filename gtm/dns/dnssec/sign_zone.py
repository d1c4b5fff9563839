# SPDX-License-Identifier: Apache-2.0
"""Signs a whole zone with an NSEC chain, for exports and secondaries that cannot sign online.

The chain allows zone enumeration. Online signing is in gtm.dns.responder.sign_response.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, pairwise

from gtm.dns.answer_table.table import ZoneTable
from gtm.dns.dnssec.records import NSEC, RRSIG
from gtm.dns.dnssec.signer import Signer
from gtm.dns.protocol.message import Rrset, RRType
from gtm.dns.protocol.name import is_within, labels_of
from gtm.dns.protocol.rdatatype import type_bitmap

_PARENT_SIDE_TYPES = frozenset((RRType.NS, RRType.DS))


def sign_whole_zone(zone: ZoneTable, rrsets: Iterable[Rrset], signer: Signer) -> Iterator[Rrset]:
    """Yield `rrsets`, which must be the whole zone, and then their NSEC and RRSIG records.

    Apart from one sort the work is lazy, so no step blocks the caller for long. Raises MissingPrivateKey.
    """
    assert zone.signing is not None
    apex = zone.origin.lower()
    by_owner: dict[bytes, dict[int, Rrset]] = {}
    order: dict[bytes, tuple[bytes, ...]] = {}
    for rrset in rrsets:
        yield rrset
        owner = rrset.owner.lower()
        if owner not in order:
            order[owner] = canonical_order(owner)
        by_owner.setdefault(owner, {})[rrset.rtype] = rrset
    soa = by_owner[apex][RRType.SOA]
    ttl = min(soa.ttl, int.from_bytes(soa.rdatas[0][-4:], "big"))
    names = _authoritative_names(sorted(order, key=order.__getitem__), by_owner, apex)
    for (owner, is_cut), (next_name, _) in pairwise(chain(names, ((apex, False),))):
        own_rrsets = {
            rtype: owned_rrset
            for rtype, owned_rrset in by_owner[owner].items()
            if not is_cut or rtype in _PARENT_SIDE_TYPES
        }
        nsec = Rrset(owner, NSEC, ttl, (next_name + type_bitmap(frozenset((*own_rrsets, NSEC, RRSIG))),))
        yield nsec
        for rrset in (*own_rrsets.values(), nsec):
            if not is_cut or rrset.rtype != RRType.NS:
                yield signer.sign(rrset, zone.origin, zone.signing)


def _authoritative_names(
    sorted_owners: Iterable[bytes], rrsets_by_owner: Mapping[bytes, Mapping[int, Rrset]], apex: bytes
) -> Iterator[tuple[bytes, bool]]:
    """Yield each authoritative name and whether it is a zone cut. Skip names below a cut."""
    cut: bytes | None = None
    for owner in sorted_owners:
        if cut is None or not is_within(owner, cut):
            cut = owner if owner != apex and RRType.NS in rrsets_by_owner[owner] else None
            yield owner, cut is not None


def canonical_order(lower_name: bytes) -> tuple[bytes, ...]:
    """Return the canonical sort key of a lower-case name (RFC 4034 section 6.1)."""
    return labels_of(lower_name)[::-1]
