# SPDX-License-Identifier: Apache-2.0
"""Maps record type mnemonics to IANA numbers. Other types are written as TYPEnnn (RFC 3597)."""

from collections.abc import Mapping
from functools import lru_cache

TYPE_NUMBERS: Mapping[str, int] = {
    "A": 1, "NS": 2, "MD": 3, "MF": 4, "CNAME": 5, "SOA": 6, "MB": 7, "MG": 8, "MR": 9, "NULL": 10, "WKS": 11,
    "PTR": 12, "HINFO": 13, "MINFO": 14, "MX": 15, "TXT": 16, "RP": 17, "AFSDB": 18, "X25": 19, "ISDN": 20,
    "RT": 21, "NSAP": 22, "NSAP-PTR": 23, "SIG": 24, "KEY": 25, "PX": 26, "GPOS": 27, "AAAA": 28, "LOC": 29,
    "NXT": 30, "SRV": 33, "NAPTR": 35, "KX": 36, "CERT": 37, "A6": 38, "DNAME": 39, "OPT": 41, "APL": 42,
    "DS": 43, "SSHFP": 44, "IPSECKEY": 45, "RRSIG": 46, "NSEC": 47, "DNSKEY": 48, "DHCID": 49, "NSEC3": 50,
    "NSEC3PARAM": 51, "TLSA": 52, "SMIMEA": 53, "HIP": 55, "NINFO": 56, "CDS": 59, "CDNSKEY": 60,
    "OPENPGPKEY": 61, "CSYNC": 62, "ZONEMD": 63, "SVCB": 64, "HTTPS": 65, "DSYNC": 66, "SPF": 99, "NID": 104,
    "L32": 105, "L64": 106, "LP": 107, "EUI48": 108, "EUI64": 109, "NXNAME": 128, "TKEY": 249, "TSIG": 250,
    "IXFR": 251, "AXFR": 252, "MAILB": 253, "MAILA": 254, "ANY": 255, "URI": 256, "CAA": 257, "AVC": 258,
    "AMTRELAY": 260, "RESINFO": 261, "WALLET": 262, "TA": 32768, "DLV": 32769,
}  # fmt: skip
TYPE_NAMES: Mapping[int, str] = {number: name for name, number in TYPE_NUMBERS.items()}
_ALIAS = 65401
"""ALIAS is unregistered and appears only in zones (gtm.dns.compiler.alias). The number is from PowerDNS."""

_META = frozenset((41, *range(128, 256)))  # OPT, and RFC 6895 section 3.1's Q and Meta types


class RdataError(ValueError):
    """RDATA that is invalid for its type."""


def type_number(text: str) -> int:
    """Return the number for a type mnemonic or `TYPEnnn` (RFC 3597 section 5). Raises RdataError."""
    upper = text.upper()
    number = _ALIAS if upper == "ALIAS" else TYPE_NUMBERS.get(upper)
    digits = upper[4:]
    if number is None and upper.startswith("TYPE") and digits.isascii() and digits.isdigit():
        number = int(digits) if len(digits) < 6 else None
    if number is None or not 0 < number < 65536:
        raise RdataError(f"{text} is not a record type")
    if number in _META:
        raise RdataError(f"{text} is a query type, not a record type")
    return number


def type_name(rtype: int) -> str:
    """Return the type's mnemonic, or `TYPEnnn` if it has none."""
    return "ALIAS" if rtype == _ALIAS else TYPE_NAMES.get(rtype, f"TYPE{rtype}")


@lru_cache(maxsize=4096)
def type_bitmap(types: frozenset[int]) -> bytes:
    """Encode an NSEC type bitmap (RFC 4034 section 4.1.2)."""
    windows: dict[int, bytearray] = {}
    for rtype in types:
        window = windows.setdefault(rtype >> 8, bytearray(32))
        window[(rtype & 0xFF) >> 3] |= 0x80 >> (rtype & 7)
    bitmap = b""
    for number, window in sorted(windows.items()):
        bits = bytes(window).rstrip(b"\0")
        bitmap += bytes((number, len(bits))) + bits
    return bitmap
