# SPDX-License-Identifier: Apache-2.0
"""Encodes record types with a special presentation format, such as LOC, APL, IPSECKEY, HIP and NSEC3."""

import base64
import binascii
import re
import struct
from collections.abc import Sequence
from ipaddress import ip_interface
from typing import Any

lazy import dns.exception
lazy import dns.rdata

from gtm.dns.protocol.name import name_from_text
from gtm.dns.protocol.rdatatype import RdataError
from gtm.dns.rdata.fields import (
    FieldEncoder,
    Token,
    base64_rest,
    base64_to_bytes,
    encode_type_bitmap,
    hex_to_bytes,
    ipv4,
    ipv6,
    parse_uint,
)


def encode_nsec3_salt(field: Token, _: bytes) -> bytes:
    """Encode an NSEC3 salt: hexadecimal, or `-` for none (RFC 5155 section 3.3)."""
    data = b"" if field.text == "-" else hex_to_bytes(field.text)
    if len(data) > 255:
        raise RdataError("the salt is longer than 255 bytes")
    return bytes((len(data),)) + data


def next_hash_and_types(fields: Sequence[Token], origin: bytes) -> bytes:
    """Encode NSEC3's next hashed owner (unpadded base32hex) and type bitmap (RFC 5155 section 3.3)."""
    text = fields[0].text.upper()
    try:
        data = base64.b32hexdecode(text + "=" * (-len(text) % 8))
    except binascii.Error, ValueError:
        raise RdataError(f"{fields[0].text}: is not base 32 with extended hex alphabet") from None
    if not 0 < len(data) < 256:
        raise RdataError("the hash must be 1 to 255 bytes long")
    return bytes((len(data),)) + data + encode_type_bitmap(fields[1:], origin)


def eui(byte_count: int) -> FieldEncoder:
    """Return an encoder for hexadecimal bytes joined by hyphens (RFC 7043)."""

    def encode(field: Token, _: bytes) -> bytes:
        parts = field.text.split("-")
        if len(parts) != byte_count or any(len(part) != 2 for part in parts):
            raise RdataError(f"{field.text}: is not {byte_count} bytes in the form xx-xx-...")
        return hex_to_bytes("".join(parts))

    return encode


def encode_ilnp_node_id(field: Token, _: bytes) -> bytes:
    """Encode 64 bits written as four hexadecimal groups (RFC 6742 section 2.1)."""
    groups = field.text.split(":")
    if len(groups) != 4 or not all(1 <= len(group) <= 4 for group in groups):
        raise RdataError(f"{field.text}: is not four groups of 16 bits, such as 14:4fff:ff20:ee64")
    return b"".join(hex_to_bytes(group.zfill(4)) for group in groups)


def nsap(field: Token, _: bytes) -> bytes:
    """Encode an NSAP address: `0x` and hexadecimal digits, with optional dots (RFC 1706 section 7)."""
    if not field.text.lower().startswith("0x"):
        raise RdataError(f"{field.text}: doesn't begin with 0x")
    return hex_to_bytes(field.text[2:].replace(".", ""))


def encode_apl(fields: Sequence[Token], _: bytes) -> bytes:
    """Encode APL items, `[!]FAMILY:ADDRESS/LENGTH`, without trailing zero bytes (RFC 3123 section 5)."""
    data = b""
    for field in fields:
        text = field.text.removeprefix("!")
        family, _colon, prefix = text.partition(":")
        try:
            interface = ip_interface(prefix)
        except ValueError as error:
            raise RdataError(f"{field.text}: {error}") from None
        if {"1": 4, "2": 6}.get(family) != interface.version or "/" not in prefix:
            raise RdataError(f"{field.text}: is not [!]FAMILY:ADDRESS/LENGTH with family 1 or 2")
        address = interface.ip.packed.rstrip(b"\0")
        negated = 0x80 if field.text.startswith("!") else 0
        data += bytes((0, int(family), interface.network.prefixlen, negated | len(address))) + address
    return data


def _encode_gateway_field(gateway_type: int, field: Token, origin: bytes) -> bytes:
    if gateway_type == 0:
        if field.text != ".":
            raise RdataError("with gateway type 0, the gateway must be a dot")
        return b""
    if gateway_type == 3:
        return name_from_text(field.text, origin)
    if gateway_type not in (1, 2):
        raise RdataError(f"{gateway_type}: is not a gateway type; use 0 to 3")
    return (ipv4 if gateway_type == 1 else ipv6)(field, origin)


def ipseckey(fields: Sequence[Token], origin: bytes) -> bytes:
    """Encode IPSECKEY: precedence, gateway type, algorithm, gateway and key (RFC 4025 section 3)."""
    if len(fields) < 4:
        raise RdataError(f"has {len(fields)} fields; expected at least 4")
    precedence, gateway_type, algorithm = (parse_uint(field.text, 8) for field in fields[:3])
    header = bytes((precedence, gateway_type, algorithm))
    return header + _encode_gateway_field(gateway_type, fields[3], origin) + base64_rest(fields[4:], origin)


def amtrelay(fields: Sequence[Token], origin: bytes) -> bytes:
    """Encode AMTRELAY: precedence, discovery bit, type and relay (RFC 8777 section 4.3)."""
    if len(fields) != 4:
        raise RdataError(f"has {len(fields)} fields; expected 4")
    precedence, gateway_type = parse_uint(fields[0].text, 8), parse_uint(fields[2].text, 7)
    discovery = parse_uint(fields[1].text, 1)
    return bytes((precedence, discovery << 7 | gateway_type)) + _encode_gateway_field(
        gateway_type, fields[3], origin
    )


def encode_hip(fields: Sequence[Token], origin: bytes) -> bytes:
    """Encode HIP: algorithm, HIT, public key and rendezvous servers (RFC 8005 section 6)."""
    if len(fields) < 3:
        raise RdataError(f"has {len(fields)} fields; expected at least 3")
    hit, key = hex_to_bytes(fields[1].text), base64_to_bytes(fields[2].text)
    if not 0 < len(hit) < 256 or not key:
        raise RdataError("the host identity tag must be 1 to 255 bytes long, and the key must not be empty")
    servers = b"".join(name_from_text(field.text, origin) for field in fields[3:])
    header = bytes((len(hit), parse_uint(fields[0].text, 8))) + len(key).to_bytes(2, "big")
    return header + hit + key + servers


def encode_loc(fields: Sequence[Token], _: bytes) -> bytes:
    """Encode LOC: `d [m [s]] N|S d [m [s]] E|W altitude[m] [size [horizontal [vertical]]]` (RFC 1876)."""
    # dnspython accepts only upper-case hemispheres, a lower-case unit, and no final decimal point.
    text = " ".join(re.sub(r"\.?M?$", "", field.text.upper()) for field in fields)
    if not re.match(r"[\d. ]+ [NS] [\d. ]+ [EW]", text):
        raise RdataError(f"{text}: has no angle followed by N or S, or none followed by E or W")
    try:
        record: Any = dns.rdata.from_text("IN", "LOC", text)
        # dnspython truncates the altitude, a float, which would turn 0.29 m into 28 cm.
        data: bytes = record.to_wire()[:12] + (round(record.altitude) + 10_000_000).to_bytes(4, "big")
        dns.rdata.from_wire("IN", "LOC", data, 0, len(data))  # checks more ranges than the text parser
    except (dns.exception.DNSException, ArithmeticError, ValueError, struct.error) as error:
        expected = (
            "a latitude up to 90 degrees, a longitude up to 180, an altitude and up to three precisions"
        )
        raise RdataError(f"{text}: {error}; expected {expected}") from None
    return data
