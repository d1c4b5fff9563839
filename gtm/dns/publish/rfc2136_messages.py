# SPDX-License-Identifier: Apache-2.0
"""Builds dynamic updates (RFC 2136) whose prerequisites make each change a compare-and-swap. Pure.

The prerequisite is the name's exact registry RRset (section 2.4.2), or the absence of that RRset and of the
records to be written (section 2.4.3). The server therefore rejects a stale update as a whole (section 3.2).
"""

from collections.abc import Iterable, Iterator, Sequence

import dns.name
import dns.rdata
import dns.rdataclass
import dns.rdatatype
import dns.update

from gtm.dns.protocol.message import RRType
from gtm.dns.publish.diff import NameChange
from gtm.dns.publish.txt_registry import REGISTRY_TTL_S, render_claim

MAX_NAMES_PER_UPDATE = 40
_IN = dns.rdataclass.IN


def batches(changes: Sequence[NameChange]) -> Iterator[tuple[NameChange, ...]]:
    """Split changes into batches that fit in 64 KiB and that a server applies quickly."""
    for start in range(0, len(changes), MAX_NAMES_PER_UPDATE):
        yield tuple(changes[start : start + MAX_NAMES_PER_UPDATE])


def render_update(origin: bytes, changes: Iterable[NameChange], message_id: int) -> dns.update.UpdateMessage:
    """Build one atomic UPDATE message for these changes."""
    message = dns.update.UpdateMessage(_name(origin), id=message_id)
    for change in changes:
        _add_records(message, change)
        _add_prerequisites(message, change)
    return message


def replace_txt(
    message: dns.update.UpdateMessage, name: bytes, expected: Sequence[bytes], rdatas: Sequence[bytes]
) -> None:
    """Add a compare-and-swap of a name's TXT records."""
    owner = _name(name)
    if expected:
        message.present(owner, *(_rdata(RRType.TXT, rdata) for rdata in expected))
    else:
        message.absent(owner, dns.rdatatype.TXT)
    message.delete(owner, dns.rdatatype.TXT)
    for rdata in rdatas:
        message.add(owner, REGISTRY_TTL_S, _rdata(RRType.TXT, rdata))


def _add_prerequisites(message: dns.update.UpdateMessage, change: NameChange) -> None:
    for rtype in change.required_absent_types:
        message.absent(_name(change.name), dns.rdatatype.RdataType.make(rtype))


def _add_records(message: dns.update.UpdateMessage, change: NameChange) -> None:
    name = _name(change.name)
    types = sorted(change.old_rrsets.keys() | change.new_rrsets.keys())
    changed = [rtype for rtype in types if change.old_rrsets.get(rtype) != change.new_rrsets.get(rtype)]
    for rtype in changed:  # first, because a server ignores data beside a CNAME (section 3.4.2.2)
        message.delete(name, dns.rdatatype.RdataType.make(rtype))
    for rtype in changed:
        records = change.new_rrsets.get(rtype)
        if records:
            for rdata in records.rdatas:
                message.add(name, records.ttl, _rdata(rtype, rdata))
    claims = [render_claim(change.new_claim)] if change.new_claim else []
    replace_txt(message, change.registry_name, change.expected_registry_rdatas, claims)


def _name(wire: bytes) -> dns.name.Name:
    return dns.name.from_wire(wire, 0)[0]


def _rdata(rtype: int, wire: bytes) -> dns.rdata.Rdata:
    return dns.rdata.from_wire(_IN, dns.rdatatype.RdataType.make(rtype), wire, 0, len(wire))
