# SPDX-License-Identifier: Apache-2.0
"""A name's last known records by cluster, and the text in which each DNS output stores them. Pure.

An RRset does not show which cluster an address belongs to, or which addresses a force-down has withheld.
"""

import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple

from gtm.dns.protocol.message import RRType
from gtm.dns.protocol.name import name_from_text, name_to_text

UNKNOWN_CLUSTER = "(last-known)"
_UNSAFE_CHARACTERS = re.compile(r"[^\w.()-]", re.ASCII)
_ENTRY = re.compile(r"([^/]+)/(A|AAAA|CNAME)/(\d{1,9})/(\d{0,5})/(.+)")


class ClusterRecords(NamedTuple):
    """One cluster's part of an RRset. `weight` is None if the output has no weights."""

    rtype: int
    rdatas: tuple[bytes, ...]
    cluster: str = UNKNOWN_CLUSTER
    ttl: int = 0
    weight: int | None = None
    address_weights: tuple[int, ...] = ()


def rdatas_of(shares: Iterable[ClusterRecords]) -> set[bytes]:
    return {rdata for share in shares for rdata in share.rdatas}


def without_rdatas(shares: Iterable[ClusterRecords], removed: Collection[bytes]) -> list[ClusterRecords]:
    result = []
    for share in shares:
        if rdatas := tuple(rdata for rdata in share.rdatas if rdata not in removed):
            is_whole = rdatas == share.rdatas
            result.append(share if is_whole else share._replace(rdatas=rdatas, address_weights=()))
    return result


def render_history(shares: Iterable[ClusterRecords]) -> str:
    """Return entries of the form `CLUSTER/TYPE/TTL/WEIGHT/VALUE[/VALUE...]`, joined by `+`."""
    entries = []
    for share in shares:
        to_text = name_to_text if share.rtype == RRType.CNAME else ip_address
        cluster = _UNSAFE_CHARACTERS.sub("_", share.cluster)  # an adopted record may have any identifier
        weight = "" if share.weight is None else share.weight
        if values := "/".join(str(to_text(rdata)) for rdata in share.rdatas if rdata):
            entries.append(f"{cluster}/{RRType(share.rtype).name}/{share.ttl}/{weight}/{values}")
    return "+".join(entries)


def parse_history(text: str) -> list[ClusterRecords]:
    """Return the valid entries. Someone may have edited the text."""
    shares = []
    for match in filter(None, map(_ENTRY.fullmatch, text.split("+"))):
        cluster, type_name, ttl, weight, values = match.groups()
        with suppress(ValueError):
            rdatas = tuple(parse_target(type_name, value) for value in values.split("/"))
            rtype = int(RRType[type_name])
            shares.append(ClusterRecords(rtype, rdatas, cluster, int(ttl), int(weight) if weight else None))
    return shares


def parse_target(type_name: str, text: str) -> bytes:
    """Return the RDATA of an A, AAAA or CNAME record. Raises ValueError."""
    if type_name == "CNAME":
        return name_from_text(text.removesuffix(".") + ".")
    address = ip_address(text)
    if (address.version == 4) != (type_name == "A"):
        raise ValueError(f"{text} is not valid in an {type_name} record")
    return address.packed
