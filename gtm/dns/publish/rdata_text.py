# SPDX-License-Identifier: Apache-2.0
"""Converts record data to and from the zone file format that providers' APIs use. Pure."""

from collections.abc import Iterable

import dns.exception
import dns.name
import dns.rdata
import dns.rdataclass
import dns.rdatatype


def rdata_to_text(rtype: int, rdata: bytes) -> str:
    rdtype = dns.rdatatype.RdataType.make(rtype)
    return dns.rdata.from_wire(dns.rdataclass.IN, rdtype, rdata, 0, len(rdata)).to_text()


def parse_rdatas(rtype: int, texts: Iterable[str]) -> tuple[bytes, ...]:
    """Convert values in zone file format to canonical RDATA. Return none if a value is unreadable."""
    rdtype, root = dns.rdatatype.RdataType.make(rtype), dns.name.root
    try:
        values = [
            dns.rdata.from_text(dns.rdataclass.IN, rdtype, text, root, relativize=False) for text in texts
        ]
    except dns.exception.DNSException, ValueError:
        return ()
    return tuple(sorted(value.to_digestable() for value in values))


def type_number(name: str) -> int:
    """Return a record type's number, or the reserved number 0 for a provider's own type."""
    try:
        return int(dns.rdatatype.from_text(name))
    except dns.exception.DNSException, ValueError:
        return 0
