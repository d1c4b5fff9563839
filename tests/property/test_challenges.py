# SPDX-License-Identifier: Apache-2.0
"""A challenge changes no other name's answer, in generated zones: at gtm, and at a secondary."""

from itertools import product

import dns.rdata
import pytest
from hypothesis import HealthCheck, assume, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from gtm.dns.answer import ResponderSettings
from gtm.dns.answer_table import table as table_module
from gtm.dns.answer_table.challenge_nodes import obstacle
from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.dnssec.signer import Signer
from gtm.dns.protocol.key_set import Signing
from gtm.dns.protocol.message import Rcode, RRType
from gtm.dns.protocol.name import is_within, name_from_text
from gtm.dns.records.node import Records
from gtm.dns.responder.lookup import lookup
from gtm.dns.responder.sign_response import sign_lookup_result
from gtm.dns.table import compile_table
from gtm.dns.transfer.flatten import zone_records
from gtm.dns.transfer.journal import zone_delta
from gtm.dns.zone import Zone, ZoneError, zone_from_document
from tests.support.challenges import value
from tests.support.host_owners import Fleet, listing, zone

ORIGIN = name_from_text("example.com.")
DATA = {"A": "192.0.2.7", "TXT": "static", "MX": "0 a.a", "CNAME": "away.example.net.", "HTTPS": "1 a.b"}
REDIRECTS = {"NS": "ns.example.net.", "DNAME": "example.net."}
TYPES = (RRType.A, RRType.TXT, RRType.MX, RRType.HTTPS)
PATHS = [".".join(labels) for depth in range(3) for labels in product("ab", repeat=depth)]
OWNERS = [f"{label}.{path}".rstrip(".") for label in ("a", "b", "*", "_acme-challenge") for path in PATHS]


def wire(relative):
    return name_from_text(relative, ORIGIN) if relative else ORIGIN


NAMES = {ORIGIN, *map(wire, OWNERS), *(wire(f"x.{owner}") for owner in OWNERS)}
NAMES |= {wire(f"{'x' * len('_acme-challenge')}.{path}".rstrip(".")) for path in PATHS}
WILDCARDS = st.sampled_from([owner for owner in OWNERS if owner.startswith("*")])
CHALLENGES = st.sets(st.sampled_from([wire(owner) for owner in OWNERS if owner.startswith("_")]), max_size=4)
TEXT = bytes([43]) + value(0).encode()
SETTINGS = settings(deadline=None, suppress_health_check=list(HealthCheck))


def build(records, hosts, addresses=("192.0.2.9",)):
    parts = [{"name": name, "type": kind, "values": [(DATA | REDIRECTS)[kind]]} for name, kind in records]
    document = zone(records=parts, transfer={"allow": [{"address": "127.0.0.1"}]})
    targets = [{"cluster": "fra", "address": address, "check": False} for address in addresses]
    services = [listing("shop/web", *(f"{host}.example.com" for host in hosts), targets=targets)]
    return compile_table([zone_from_document(document)], Fleet(*services if hosts else ()).cycle.plan)


@st.composite
def contents(draw):
    owners = st.sampled_from(OWNERS) | WILDCARDS
    records = draw(st.dictionaries(owners, st.sampled_from([*DATA, *DATA, *REDIRECTS]), max_size=4)).items()
    hosts = sorted(draw(st.sets(owners, max_size=2)))
    try:
        return records, hosts, build(records, hosts)
    except ZoneError:
        return assume(False)


def with_challenges(table, names):
    return table.with_challenges({ORIGIN: dict.fromkeys(sorted(names), (TEXT,))} if names else {})


def records_of(result):
    sections = result.answer, result.authority, result.glue, result.additional
    return result.rcode, result.authoritative, sections


class NoSignatures(Signer):
    """Signatures follow from the RRsets, which include the NSEC records."""

    def sign(self, rrset, *_, **__):
        return rrset


def signed_answer(table, name, rtype):
    result = lookup(table, name, rtype, 0, 0, dnssec_ok=True)
    sign_lookup_result(table, result, rtype, NoSignatures({}, 0), lambda: None)
    return records_of(result)


@SETTINGS
@given(contents(), CHALLENGES)
def test_a_challenge_changes_no_other_answer_or_denial(content, challenges):
    signed = replace(content[2].zones[ORIGIN], signing=Signing((), 0))
    before = content[2].with_zones({ORIGIN: signed}, None)
    after = with_challenges(before, challenges)
    after = type(after).from_bytes(after.to_bytes())
    served = {name for name in challenges if not obstacle(signed, name)}
    for name, rtype in product(NAMES - served, TYPES):
        assert signed_answer(after, name, rtype) == signed_answer(before, name, rtype)
    for name in served:
        static = signed.nodes[name].sets.get(RRType.TXT) if name in signed.nodes else None
        expected = {TEXT, *(static.rdatas if static else ())}
        assert set(lookup(after, name, RRType.TXT, 0, 0).answer[0].rdatas) == expected
        nsec = signed_answer(after, name, RRType.SRV)[2][1][-1]
        assert "TXT" in dns.rdata.from_wire("IN", "NSEC", nsec.rdatas[0], 0, len(nsec.rdatas[0])).to_text()


@SETTINGS
@given(contents(), CHALLENGES, st.permutations(sorted(NAMES)))
def test_the_response_cache_shares_no_entry_between_a_challenge_and_another_name(content, challenges, order):
    table = with_challenges(content[2], challenges)
    cache = ResponseCache(table, ResponderSettings(), lambda _: 0)
    for name in order:
        query = bytes.fromhex("000100000001000000000000") + name + b"\0\x10\0\1"
        response, expected = cache.answer(query, "127.0.0.1"), lookup(table, name, RRType.TXT, 0, 0)
        assert response[3] & 15 == expected.rcode
        assert (TEXT in response) == any(TEXT in rrset.rdatas for rrset in expected.answer)
        assert int.from_bytes(response[6:8]) == sum(len(rrset.rdatas) for rrset in expected.answer)


def transfer(table):
    return list(zone_records(table, table.zones[ORIGIN], 0))


def secondary(table):
    """Return a table with only the transferred records, as ordinary ones."""
    records = {ORIGIN: {RRType.SOA: table.zones[ORIGIN].nodes[ORIGIN].sets[RRType.SOA]}}
    for rrset in transfer(table):
        assert rrset.rtype not in records.setdefault(rrset.owner, {})
        records[rrset.owner][rrset.rtype] = Records(rrset.ttl, rrset.rdatas)
    assert all(len(sets) == 1 for sets in records.values() if RRType.CNAME in sets)
    return compile_table([Zone(origin=ORIGIN, records=records)])


@SETTINGS
@given(contents(), CHALLENGES)
def test_a_secondary_serves_the_challenges_and_keeps_the_records_of_all_other_names(content, challenges):
    table = content[2]
    before, after = secondary(table), secondary(with_challenges(table, challenges))
    served = {name for name in challenges if not obstacle(table.zones[ORIGIN], name)}
    for name in served:
        assert TEXT in lookup(after, name, RRType.TXT, 0, 0).answer[0].rdatas
    for name, rtype in product(NAMES - served, TYPES):
        old, new = (lookup(each, name, rtype, 0, 0) for each in (before, after))
        if b"\1*" in name[1:]:
            continue  # no finite set of records can keep the names below a literal `*`
        assert new.answer == old.answer
        if new.answer:
            assert new.rcode == old.rcode
        elif any(is_within(each, name) for each in served):
            assert new.rcode == Rcode.NOERROR


@pytest.mark.parametrize("kind", REDIRECTS)
def test_a_wildcard_that_a_transfer_cannot_copy_is_an_obstacle(kind):
    table, name = build([("*", kind)], []), wire("_acme-challenge.a")
    assert f"*.example.com. has {'a DNAME' if kind == 'DNAME' else 'NS records'}" in obstacle(
        table.zones[ORIGIN], name
    )
    assert transfer(with_challenges(table, [name])) == transfer(table)


@SETTINGS
@given(contents(), CHALLENGES, CHALLENGES, st.booleans())
def test_an_incremental_transfer_follows_challenges_and_failovers(content, first, second, has_moved):
    records, hosts, table = content
    old = with_challenges(table, first)
    new = with_challenges(build(records, hosts, ["192.0.2.10"]) if has_moved else table, second)
    delta = zone_delta(ORIGIN, new, old)
    assert set(transfer(old)) - set(delta.removed) | set(delta.added) == set(transfer(new))


def test_a_challenge_encodes_no_zone_and_leaves_the_digest_as_it_was(monkeypatch):
    table = build([("a", "A")], ["*.b"])
    monkeypatch.setattr(table_module, "_encode_zone", lambda _: pytest.fail("a zone was encoded"))
    challenged = with_challenges(table, [wire("_acme-challenge.a.b")])
    assert challenged.digest != table.digest
    assert challenged.zones[ORIGIN] is table.zones[ORIGIN]
    assert with_challenges(challenged, []).digest == table.digest
