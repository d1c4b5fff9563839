# SPDX-License-Identifier: Apache-2.0
"""Encodes, parses and rewrites the RDATA of SVCB and HTTPS records (RFC 9460).

SvcParam keys must be unique and ascending, and consistent with `mandatory` and `no-default-alpn`.
"""

import re
import struct
from collections.abc import Callable, Mapping, Sequence
from ipaddress import AddressValueError, IPv4Address, IPv6Address

from gtm.dns.protocol.message import name_end
from gtm.dns.protocol.name import name_from_text
from gtm.dns.protocol.rdatatype import RdataError
from gtm.dns.rdata.fields import Token, base64_to_bytes, parse_uint, unescape_to_bytes

MANDATORY, ALPN, NO_DEFAULT_ALPN, PORT, IPV4HINT, ECH, IPV6HINT, DOHPATH, OHTTP = range(9)
KEYS: Mapping[str, int] = {
    "mandatory": MANDATORY, "alpn": ALPN, "no-default-alpn": NO_DEFAULT_ALPN, "port": PORT,
    "ipv4hint": IPV4HINT, "ech": ECH, "ipv6hint": IPV6HINT, "dohpath": DOHPATH, "ohttp": OHTTP,
}  # fmt: skip
_ITEM_SIZES: Mapping[int, int] = {MANDATORY: 2, IPV4HINT: 4, IPV6HINT: 16}
"""The size in bytes of each item in a value."""
_PARAMETER = struct.Struct("!HH")
_INVALID_KEY = 65535


def encode_svcb(fields: Sequence[Token], origin: bytes) -> bytes:
    """Encode `PRIORITY TARGET KEY=VALUE ...`. Raises RdataError."""
    if len(fields) < 2:
        raise RdataError(f"has {len(fields)} fields; expected at least 2: a priority and a target")
    priority = parse_uint(fields[0].text, 16)
    target = name_from_text(fields[1].text, origin)
    params: dict[int, bytes] = {}
    for field in fields[2:]:
        name, _, value = field.text.partition("=")
        key = _parse_param_key(name)
        if key in params:
            raise RdataError(f"parameter {name} appears twice")
        params[key] = _encode_param_value(key, name, value, "=" in field.text)
    _validate_params(params)
    return priority.to_bytes(2, "big") + target + pack_parameters(params)


def _parse_param_key(key_name: str) -> int:
    """Parse a SvcParam key, given by name or as keyNNNNN (RFC 9460 section 2.1)."""
    key = KEYS.get(key_name.lower())
    digits = key_name[3:]
    if key is None and re.fullmatch("key(0|[1-9][0-9]{0,4})", key_name, re.IGNORECASE):
        key = int(digits)
    if key is None or key >= _INVALID_KEY:
        raise RdataError(f"{key_name}: is not an SVCB parameter; write an unknown one as keyNNNNN")
    return key


def _encode_param_value(key_number: int, key_name: str, text: str, has_value: bool) -> bytes:
    if key_name[:3].lower() == "key":
        return _check_wire_value(key_number, key_name, unescape_to_bytes(text))
    reader = _READERS.get(key_number)
    if key_number in (NO_DEFAULT_ALPN, OHTTP):
        if text:
            raise RdataError(f"{key_name}: takes no value")
        return b""
    if reader is None:
        return unescape_to_bytes(text)
    if not has_value or not text:
        raise RdataError(f"{key_name}: has no value")
    try:
        return reader(text)
    except AddressValueError as error:
        raise RdataError(f"{key_name}: {error}") from None


def _check_wire_value(key_number: int, key_name: str, param_value: bytes) -> bytes:
    """Validate the value of a keyNNNNN parameter, which is already in wire format (RFC 9460 section 2.1)."""
    item_size = _ITEM_SIZES.get(key_number)
    if key_number == ALPN:
        rest = param_value
        while rest and 0 < rest[0] < len(rest):
            rest = rest[1 + rest[0] :]
        is_valid = bool(param_value) and not rest
    elif key_number == PORT:
        is_valid = len(param_value) == 2
    elif item_size is not None:
        is_valid = bool(param_value) and not len(param_value) % item_size
    else:
        is_valid = not param_value or key_number not in (NO_DEFAULT_ALPN, OHTTP)
    if not is_valid:
        raise RdataError(f"{key_name}: is not a valid value in wire format; use the parameter's name instead")
    return param_value


def _split_svcb_value_list(text: str) -> list[bytes]:
    """Split a list at commas. A comma or backslash in an item is escaped twice (RFC 9460 appendix A.1)."""
    items: list[bytes] = []
    current = bytearray()
    remaining = iter(unescape_to_bytes(text))
    for byte in remaining:
        if byte == 0x5C:
            current.append(next(remaining, 0x5C))
        elif byte == 0x2C:
            items.append(bytes(current))
            current.clear()
        else:
            current.append(byte)
    items.append(bytes(current))
    return items


def _alpn(text: str) -> bytes:
    data = b""
    for item in _split_svcb_value_list(text):
        if not 0 < len(item) < 256:
            raise RdataError("alpn: a protocol must be 1 to 255 bytes long")
        data += bytes((len(item),)) + item
    return data


def _mandatory(text: str) -> bytes:
    keys = [_parse_param_key(name) for name in text.split(",")]
    if len(set(keys)) != len(keys) or MANDATORY in keys:
        raise RdataError("mandatory: must not repeat a key or list itself (RFC 9460 section 8)")
    return b"".join(key.to_bytes(2, "big") for key in sorted(keys))


def _dohpath(text: str) -> bytes:
    data = unescape_to_bytes(text)
    if b"{?dns" not in data or not data.startswith(b"/"):
        raise RdataError(
            "dohpath: must be a relative URI template with the variable dns (RFC 9461 section 5)"
        )
    return data


_READERS: Mapping[int, Callable[[str], bytes]] = {
    MANDATORY: _mandatory,
    ALPN: _alpn,
    PORT: lambda text: parse_uint(text, 16).to_bytes(2, "big"),
    IPV4HINT: lambda text: b"".join(IPv4Address(item).packed for item in text.split(",")),
    IPV6HINT: lambda text: b"".join(IPv6Address(item).packed for item in text.split(",")),
    ECH: base64_to_bytes,
    DOHPATH: _dohpath,
}


def _validate_params(svc_params: Mapping[int, bytes]) -> None:
    if NO_DEFAULT_ALPN in svc_params and ALPN not in svc_params:
        raise RdataError("no-default-alpn: requires alpn (RFC 9460 section 7.1.1)")
    mandatory_keys = svc_params.get(MANDATORY, b"")
    for offset in range(0, len(mandatory_keys), 2):
        key = int.from_bytes(mandatory_keys[offset : offset + 2], "big")
        if key not in svc_params:
            raise RdataError(f"mandatory: key{key} is missing")


def pack_parameters(svc_params: Mapping[int, bytes]) -> bytes:
    """Encode the parameters in ascending key order (RFC 9460 section 2.2)."""
    return b"".join(
        _PARAMETER.pack(key, len(svc_params[key])) + svc_params[key] for key in sorted(svc_params)
    )


def split_svcb(rdata: bytes) -> tuple[int, bytes, dict[int, bytes]]:
    """Split RDATA into its priority, target and parameters. Raises RdataError if it is malformed."""
    try:
        end = name_end(rdata, 2)
        target = rdata[2:end]
        params: dict[int, bytes] = {}
        previous_key = -1
        while end < len(rdata):
            key, length = _PARAMETER.unpack_from(rdata, end)
            end += 4
            if key <= previous_key or end + length > len(rdata):
                raise RdataError("its parameters are out of order or truncated")
            params[key] = rdata[end : end + length]
            previous_key = key
            end += length
    except IndexError, struct.error:
        raise RdataError("its parameters are truncated") from None
    return int.from_bytes(rdata[:2], "big"), target, params


def with_hints(rdata: bytes, ipv4_hints: Sequence[bytes], ipv6_hints: Sequence[bytes]) -> bytes:
    """Replace the record's address hints. A family without addresses loses its hint and is removed from
    `mandatory`.
    """
    priority, target, params = split_svcb(rdata)
    for key, addresses in ((IPV4HINT, ipv4_hints), (IPV6HINT, ipv6_hints)):
        params.pop(key, None)
        if addresses:
            params[key] = b"".join(addresses)
    mandatory_keys = params.pop(MANDATORY, b"")
    remaining_keys = [
        mandatory_keys[offset : offset + 2]
        for offset in range(0, len(mandatory_keys), 2)
        if int.from_bytes(mandatory_keys[offset : offset + 2]) in params
    ]
    if remaining_keys:
        params[MANDATORY] = b"".join(remaining_keys)
    return priority.to_bytes(2, "big") + target + pack_parameters(params)
