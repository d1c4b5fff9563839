# SPDX-License-Identifier: Apache-2.0
"""Writes small MaxMind files (format 2.0), so that tests need none from outside."""

import struct
from collections.abc import Mapping
from ipaddress import IPv4Network, ip_network
from pathlib import Path

Value = str | int | bool | Mapping[str, "Value"] | list["Value"]
_MARKER = b"\xab\xcd\xefMaxMind.com"


def _head(kind: int, size: int) -> bytes:
    extra = b""
    if size >= 29:
        if size >= 285:
            extra = struct.pack("!H", size - 285)
            size = 30
        else:
            extra, size = bytes((size - 29,)), 29
    if kind > 7:
        return bytes((size, kind - 7)) + extra
    return bytes((kind << 5 | size,)) + extra


def _unsigned(kind: int, value: int) -> bytes:
    data = value.to_bytes((value.bit_length() + 7) // 8, "big")
    return _head(kind, len(data)) + data


def _metadata(count: int) -> bytes:
    """Encode the metadata. Readers require a specific integer type for each number."""
    numbers = {
        "binary_format_major_version": (5, 2), "binary_format_minor_version": (5, 0), "build_epoch": (9, 1),
        "ip_version": (5, 6), "node_count": (6, count), "record_size": (5, 32),
    }  # fmt: skip
    texts: dict[str, Value] = {"database_type": "Test", "description": {"en": "test"}, "languages": []}
    data = _head(7, len(numbers) + len(texts))
    data += b"".join(_encode(key) + _unsigned(*value) for key, value in numbers.items())
    return data + b"".join(_encode(key) + _encode(value) for key, value in texts.items())


def _encode(value: Value) -> bytes:
    if isinstance(value, bool):
        return _head(14, int(value))
    if isinstance(value, str):
        data = value.encode()
        return _head(2, len(data)) + data
    if isinstance(value, int):
        return _unsigned(6, value)
    if isinstance(value, Mapping):
        return _head(7, len(value)) + b"".join(_encode(k) + _encode(v) for k, v in value.items())
    return _head(11, len(value)) + b"".join(_encode(item) for item in value)


def write_mmdb(path: Path, networks: Mapping[str, Value]) -> None:
    """Write an IPv6 database with these networks. A network must come after any network that contains it."""
    tree: list[list[int | None]] = [[None, None]]
    leaves: dict[int, bytes] = {}
    for number, (text, value) in enumerate(networks.items()):
        network = ip_network(text)
        offset = 96 if isinstance(network, IPv4Network) else 0
        bits = format(int(network.network_address), "0128b")
        _insert(tree, bits[: offset + network.prefixlen], -1 - number)
        leaves[-1 - number] = _encode(value)
    data, offsets = b"", {}
    for leaf, encoded in leaves.items():
        offsets[leaf] = len(data)
        data += encoded
    count = len(tree)
    records = b""
    for pair in tree:
        for child in pair:
            if child is None:
                target = count
            elif child >= 0:
                target = child
            else:
                target = count + 16 + offsets[child]
            records += target.to_bytes(4, "big")
    path.write_bytes(records + bytes(16) + data + _MARKER + _metadata(count))


def _insert(tree: list[list[int | None]], bits: str, leaf: int) -> None:
    node = 0
    for bit in bits[:-1]:
        child = tree[node][int(bit)]
        if child is None or child < 0:
            tree.append([child, child])
            child = tree[node][int(bit)] = len(tree) - 1
        node = child
    tree[node][int(bits[-1])] = leaf
