# SPDX-License-Identifier: Apache-2.0
"""A second answerer, straight from the algorithm of RFC 1034 section 4.3.2 with RFC 4592 and 6672, as slow
and plain as it comes. It shares no code with gtm: dnspython reads the zones.

Names are tuples of lower-case labels, the root excluded. Answers are sets, as gtm's are read by compare.seen.
"""

from dataclasses import dataclass, field

import dns.name
import dns.rdata
import dns.rdatatype
import dns.zone

from tests.conformance.compare import Record, Seen, record_of

Name = tuple[bytes, ...]
Data = dict[Name, dict[str, tuple[int, list[dns.rdata.Rdata]]]]

_HINFO = dns.rdata.from_text("IN", "HINFO", '"RFC8482" ""')
_LONGEST_CHAIN = 16


def labels(name: dns.name.Name) -> Name:
    """The labels in lower case, the root excluded."""
    return tuple(label.lower() for label in name.labels if label)


def text_of(name: Name) -> str:
    """As dnspython writes it."""
    return dns.name.Name((*name, b"")).to_text()


def wire_length(name: Name) -> int:
    """Octets of the wire form."""
    return sum(len(label) + 1 for label in name) + 1


@dataclass
class SimpleZone:
    """One zone: data by owner and type."""

    apex: Name
    data: Data

    @classmethod
    def parse(cls, text: str, origin: str) -> SimpleZone:
        """Read by dnspython."""
        zone = dns.zone.from_text(text, origin, relativize=False, check_origin=False)
        data: Data = {}
        for name, node in zone.nodes.items():
            for found in node.rdatasets:
                kind = dns.rdatatype.to_text(found.rdtype)
                data.setdefault(labels(name), {})[kind] = (found.ttl, list(found))
        return cls(labels(dns.name.from_text(origin)), data)

    def exists(self, name: Name) -> bool:
        """A name exists when it or anything below it has data (RFC 4592 section 2.2.3)."""
        return any(owner[len(owner) - len(name) :] == name for owner in self.data if len(owner) >= len(name))

    def types(self, name: Name) -> dict[str, tuple[int, list[dns.rdata.Rdata]]]:
        """The sets at a name."""
        return self.data.get(name, {})


@dataclass
class _Reply:
    rcode: int = 0
    aa: bool = True
    answer: set[Record] = field(default_factory=set)
    authority: set[Record] = field(default_factory=set)
    additional: set[Record] = field(default_factory=set)


class SimpleAnswerer:
    """Answers from all its zones."""

    def __init__(self, zones: list[SimpleZone]) -> None:
        self.zones = zones

    def answer(self, qname: Name, qtype: str, *, dnssec_ok: bool = False) -> Seen:
        """The whole answer, never truncated."""
        reply = _Reply()
        visited: list[Name] = []
        name: Name | None = qname
        while name is not None and name not in visited and len(visited) < _LONGEST_CHAIN:
            visited.append(name)
            zone = self._nearest(name, qtype)  # step 2
            if zone is None:
                if not reply.answer:
                    reply.rcode, reply.aa = 5, False
                break
            name = self._descend(zone, name, qtype, dnssec_ok, reply)  # step 3
        return Seen(
            rcode=reply.rcode,
            aa=reply.aa,
            tc=False,
            answer=frozenset(reply.answer),
            authority=frozenset(reply.authority),
            additional=frozenset(reply.additional),
        )

    def _nearest(self, name: Name, qtype: str) -> SimpleZone | None:
        """The zone nearest above; DS at an apex is the parent's where that is served (RFC 4035 3.1.4.1)."""
        around = [zone for zone in self.zones if name[len(name) - len(zone.apex) :] == zone.apex]
        around = [zone for zone in around if len(zone.apex) <= len(name)]
        around.sort(key=lambda zone: -len(zone.apex))
        if qtype == "DS" and len(around) > 1 and around[0].apex == name:
            return around[1]
        return around[0] if around else None

    def _descend(self, zone: SimpleZone, qname: Name, qtype: str, do: bool, reply: _Reply) -> Name | None:
        """Step 3: label by label down from the apex."""
        for depth in range(len(zone.apex), len(qname) + 1):
            here = qname[len(qname) - depth :]
            if not zone.exists(here):
                return self._wildcard(zone, qname, here[1:], qtype, reply)  # 3c
            types = zone.types(here)
            if "NS" in types and here != zone.apex and not (here == qname and qtype == "DS"):
                _referral(zone, here, do, reply)  # 3b
                return None
            if "DNAME" in types and here != qname:
                return _dname(zone, qname, here, qtype, reply)  # RFC 6672 section 3.2
        return _match(zone, qname, zone.types(qname), qtype, reply)  # 3a

    def _wildcard(
        self, zone: SimpleZone, qname: Name, encloser: Name, qtype: str, reply: _Reply
    ) -> Name | None:
        source = (b"*", *encloser)
        if not zone.exists(source):
            reply.rcode = 3
            _add_soa(zone, reply)
            return None
        return _match(zone, qname, zone.types(source), qtype, reply)


def _target(rdata: dns.rdata.Rdata, field_name: str = "target") -> Name:
    name = getattr(rdata, field_name)
    assert isinstance(name, dns.name.Name)
    return labels(name)


def _number(rdata: dns.rdata.Rdata, field_name: str) -> int:
    value = getattr(rdata, field_name)
    assert isinstance(value, int)
    return value


def _add(section: set[Record], owner: Name, found: tuple[int, list[dns.rdata.Rdata]]) -> None:
    ttl, rdatas = found
    section.update(record_of(text_of(owner), ttl, rdata) for rdata in rdatas)


def _add_soa(zone: SimpleZone, reply: _Reply) -> None:
    ttl, rdatas = zone.types(zone.apex)["SOA"]
    _add(reply.authority, zone.apex, (min(ttl, _number(rdatas[0], "minimum")), rdatas))


def _match(
    zone: SimpleZone,
    qname: Name,
    types: dict[str, tuple[int, list[dns.rdata.Rdata]]],
    qtype: str,
    reply: _Reply,
) -> Name | None:
    if "CNAME" in types:
        _add(reply.answer, qname, types["CNAME"])
        return None if qtype in ("CNAME", "ANY") else _target(types["CNAME"][1][0])
    if qtype == "ANY" and types:
        _add(reply.answer, qname, (3600, [_HINFO]))
    elif qtype in types:
        _add(reply.answer, qname, types[qtype])
        _follow_targets(zone, qname, types[qtype][1], reply)  # step 6
    else:
        _add_soa(zone, reply)
    return None


def _dname(zone: SimpleZone, qname: Name, owner: Name, qtype: str, reply: _Reply) -> Name | None:
    ttl, rdatas = zone.types(owner)["DNAME"]
    _add(reply.answer, owner, (ttl, rdatas))
    target = (*qname[: len(qname) - len(owner)], *_target(rdatas[0]))
    if wire_length(target) > 255:
        reply.rcode = 6
        return None
    cname = dns.rdata.from_text("IN", "CNAME", text_of(target))
    _add(reply.answer, qname, (ttl, [cname]))
    return None if qtype == "CNAME" else target


def _referral(zone: SimpleZone, cut: Name, do: bool, reply: _Reply) -> None:
    reply.aa = bool(reply.answer)
    types = zone.types(cut)
    _add(reply.authority, cut, types["NS"])
    if do and "DS" in types:
        _add(reply.authority, cut, types["DS"])
    _follow_targets(zone, cut, types["NS"][1], reply)


def _follow_targets(zone: SimpleZone, owner: Name, rdatas: list[dns.rdata.Rdata], reply: _Reply) -> None:
    for rdata in rdatas:
        kind = dns.rdatatype.to_text(rdata.rdtype)
        if kind not in ("NS", "MX", "SRV", "SVCB", "HTTPS"):
            continue
        name = _target(rdata, "exchange" if kind == "MX" else "target")
        service = kind in ("SVCB", "HTTPS")
        if service and not name and _number(rdata, "priority"):
            name = owner
        if name[len(name) - len(zone.apex) :] != zone.apex or len(name) < len(zone.apex):
            continue
        for wanted in ("A", "AAAA"):
            found = _addresses_at(zone, name).get(wanted)
            if found:
                _add(reply.additional, name, found)
        if service and name != owner and kind in zone.types(name):
            _add(reply.additional, name, zone.types(name)[kind])


def _addresses_at(zone: SimpleZone, name: Name) -> dict[str, tuple[int, list[dns.rdata.Rdata]]]:
    if zone.exists(name):
        return zone.types(name)
    while not zone.exists(name):
        name = name[1:]
    return zone.types((b"*", *name))
