# SPDX-License-Identifier: Apache-2.0
"""The spelling of a target's address or host name, which resources and commands share."""

import re
from ipaddress import IPv6Address, ip_address

from gtm.model.syntax.ip_prefix import is_address

_NAME = re.compile(r"([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9])?\.)*[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
_MAX_NAME_LENGTH = 253


def canonical_host_name(text: str, expected_description: str) -> str:
    name = text.lower().removesuffix(".")
    if len(name) > _MAX_NAME_LENGTH or not _NAME.fullmatch(name) or name.rpartition(".")[2].isdecimal():
        hint = "; write it without a scheme, port, path or brackets" if ":" in text or "/" in text else ""
        raise ValueError(f"{text[:_MAX_NAME_LENGTH]!r} is not {expected_description}{hint}")
    return name


def canonical_ip_or_host_name(text: str) -> str:
    """Return the one spelling of an IP address or a host name. Raises ValueError."""
    if not is_address(text):
        return canonical_host_name(text, "an IP address or a host name")
    address = ip_address(text)
    if address.is_unspecified or address.is_multicast:
        raise ValueError(f"{text} is not a unicast address")
    if isinstance(address, IPv6Address) and address.scope_id:
        raise ValueError(f"{text!r} has a zone index, which DNS cannot return")
    return str(address)


def address_in_target_key(target_key: str) -> str:
    """Return the address or CNAME in a target's key."""
    endpoint = target_key.partition(" ")[0]
    return endpoint if is_address(endpoint) else (endpoint.rpartition(":")[0] or endpoint).strip("[]")
