# SPDX-License-Identifier: Apache-2.0
"""Converts RDATA to canonical form (RFC 4034 section 6.2) for comparison and signing.

Workers load this module to sign, so it has few imports.
"""

from collections.abc import Mapping

from gtm.dns.protocol.message import RRType

_NAPTR = 35
_NAME_OFFSETS: Mapping[int, int] = {
    **dict.fromkeys(
        (RRType.NS, 3, 4, RRType.CNAME, 7, 8, 9, RRType.PTR, 14, 17, RRType.DNAME, RRType.ALIAS), 0
    ),
    **dict.fromkeys((RRType.MX, 18, 21, 26, 36), 2),
    RRType.SRV: 6,
}
"""The offset of the trailing domain names in the RDATA of each type."""


def canonical_rdata(rtype: int, rdata: bytes) -> bytes:
    """Lowercase the names in RDATA for the types listed in RFC 4034, as corrected by RFC 6840 section 5.1.
    Equivalent records give equal results (RFC 4343 section 3).
    """
    start = _NAME_OFFSETS.get(rtype)
    if start is not None:
        return rdata[:start] + rdata[start:].lower()
    if rtype == RRType.SOA:
        timers_offset = len(rdata) - 20
        return rdata[:timers_offset].lower() + rdata[timers_offset:]
    if rtype == _NAPTR:
        offset = 4
        for _ in range(3):
            offset += 1 + (rdata[offset] if offset < len(rdata) else 0)
        return rdata[:offset] + rdata[offset:].lower()
    return rdata


def count_labels(owner: bytes) -> int:
    """Return the RRSIG label count, which excludes the root and a wildcard (RFC 4034 section 3.1.3)."""
    count, offset = 0, 0
    while owner[offset]:
        count += 1
        offset += 1 + owner[offset]
    return count - (owner[:2] == b"\1*")
