# SPDX-License-Identifier: Apache-2.0
"""Wire formats of DNSKEY, DS, CDS, NSEC and RRSIG records (RFC 4034, RFC 9824). Pure."""

import struct
from enum import IntEnum
from hashlib import sha256, sha384

from gtm.dns.protocol.canonical import canonical_rdata, count_labels
from gtm.dns.protocol.message import CLASS_IN, Rrset
from gtm.dns.protocol.name import MAX_LABEL, MAX_NAME
from gtm.dns.protocol.rdatatype import type_bitmap

RRSIG, NSEC, DNSKEY, CDS, CDNSKEY, NXNAME = 46, 47, 48, 59, 60, 128
KEY_TYPES = frozenset((DNSKEY, CDS, CDNSKEY))
"""Types that are signed by a key in the parent's DS RRset (RFC 7344 section 4.1)."""

ZONE_FLAG, SEP_FLAG = 0x0100, 0x0001
SHA256, SHA384 = 2, 4
_RRSIG_HEAD = struct.Struct("!HBBIIIH")
_RR_HEADER = struct.Struct("!HHIH")


class Algorithm(IntEnum):
    """Supported signing algorithms (RFC 6605, RFC 8080)."""

    ECDSAP256SHA256 = 13
    ED25519 = 15


def dnskey_rdata(algorithm: int, public_key: bytes, *, is_ksk: bool) -> bytes:
    """Return DNSKEY RDATA. `is_ksk` sets the SEP flag (RFC 4034 section 2.1.1)."""
    return struct.pack("!HBB", ZONE_FLAG | (SEP_FLAG if is_ksk else 0), 3, algorithm) + public_key


def key_tag(dnskey: bytes) -> int:
    """Compute the key tag (RFC 4034 appendix B)."""
    total = sum(dnskey[1::2]) + (sum(dnskey[::2]) << 8)
    return (total + (total >> 16)) & 0xFFFF


def ds_rdata(owner: bytes, dnskey: bytes, digest_type: int = SHA256) -> bytes:
    """Return the DS or CDS RDATA of a key at the apex `owner` (RFC 4034 section 5.1.4)."""
    digest_value = (sha384 if digest_type == SHA384 else sha256)(owner.lower() + dnskey).digest()
    return struct.pack("!HBB", key_tag(dnskey), dnskey[3], digest_type) + digest_value


NXNAME_BITMAP = type_bitmap(frozenset((RRSIG, NSEC, NXNAME)))
"""The NSEC type bitmap of a nonexistent name (RFC 9824 section 3.1)."""


def nsec_rdata(owner: bytes, types: frozenset[int], *, is_zone_cut: bool = False) -> bytes:
    """Return RDATA for an NSEC record that covers only `owner` (RFC 9824 section 3).

    The next name is the owner's immediate successor. At a zone cut that name belongs to the child zone, so
    the first name after the subtree is used instead (section 3.4).
    """
    name = owner.lower()
    if is_zone_cut or len(name) + 2 > MAX_NAME:
        return _name_after_subtree(name) + type_bitmap(types)
    return b"\1\0" + name + type_bitmap(types)


def _name_after_subtree(name: bytes) -> bytes:
    """Append a zero byte to the first label, or increment its last byte if there is no room."""
    size = name[0]
    if size < MAX_LABEL and len(name) < MAX_NAME:
        return bytes((size + 1,)) + name[1 : 1 + size] + b"\0" + name[1 + size :]
    label = name[1 : 1 + size].rstrip(b"\xff") or b"\xfe"
    next_byte = label[-1] + 1 if label[-1] != 0x40 else 0x5B  # upper case sorts as lower case
    return bytes((len(label),)) + label[:-1] + bytes((next_byte,)) + name[1 + size :]


def rrsig_head(
    rrset: Rrset,
    original_ttl: int,
    signer_name: bytes,
    algorithm: int,
    tag: int,
    inception: int,
    expiration: int,
) -> bytes:
    """Return RRSIG RDATA without the signature (RFC 4034 section 3.1)."""
    labels = count_labels(rrset.owner)
    return (
        _RRSIG_HEAD.pack(rrset.rtype, algorithm, labels, original_ttl, expiration, inception, tag)
        + signer_name.lower()
    )


def canonical_rrset(rrset: Rrset, ttl: int) -> bytes:
    """Return the RRset in canonical form and order, for signing (RFC 4034 section 3.1.8.1)."""
    owner = rrset.owner.lower()
    wire = b""
    for rdata in sorted({canonical_rdata(rrset.rtype, rdata) for rdata in rrset.rdatas}):
        wire += owner + _RR_HEADER.pack(rrset.rtype, CLASS_IN, ttl, len(rdata)) + rdata
    return wire
