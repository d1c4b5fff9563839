# SPDX-License-Identifier: Apache-2.0
"""Outgoing AXFR (RFC 5936) and IXFR (RFC 1995), with dnspython as the secondary."""

import asyncio
import socket
from dataclasses import replace
from itertools import count

import dns.dnssec
import dns.message
import dns.opcode
import dns.rcode
import dns.rdataclass
import dns.rdatatype
import dns.tsig
import dns.xfr
import pytest
from prometheus_client import CollectorRegistry

from gtm.dns.answer import ResponderSettings, answer
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.protocol.tsig import TsigKey, keys_by_name
from gtm.dns.table import compile_table
from gtm.dns.transfer.flatten import zone_records
from gtm.dns.transfer.journal import ZoneJournals, serial_of
from gtm.dns.transfer.notify import Notifier
from gtm.dns.zone import parse_zone
from gtm.model.document import TransferPart
from tests.support.dns import CLIENT, CLIENT_MAP, ZONE, plan, route, service
from tests.support.dns_transfer import (
    ALLOW_ALL,
    ORIGIN,
    content,
    fresh,
    of_type,
    transfer_into,
    worker_table,
    zone_of,
)
from tests.support.dnssec import NOW, active_pair, signed, signer

SECRET = b"0123456789abcdef0123456789abcdef"
SECRETS = ResponderSettings(tsig_keys=keys_by_name([TsigKey(b"\3ns2\4test\0", "hmac-sha256", SECRET)]))
KEY = dns.tsig.Key("ns2.test", SECRET, "hmac-sha256")


def test_axfr_sends_the_whole_zone_with_a_snapshot_of_steered_names_rfc5936_2_2() -> None:
    """RFC 5936 section 2.2: SOA first and last, everything else once. Steered names have every address that
    clients of the map's default locality may get."""
    copy = fresh()
    assert transfer_into(copy, worker_table(ZONE, plan(), 7), ZoneJournals())
    found = content(copy)
    assert of_type(found, "web.shop.example.com.", "A") == {"203.0.113.11"}
    assert of_type(found, "www.example.com.", "A") == {"192.0.2.80", "192.0.2.81"}
    assert of_type(found, "odd.example.com.", "TYPE1000") == {"\\# 3 010203"}
    assert of_type(found, "ns.child.example.com.", "A") == {"192.0.2.99"}
    assert " 7 " in of_type(found, "example.com.", "SOA").pop()


def test_a_transfer_uses_the_configured_client_locality() -> None:
    """A zone may name the client locality whose answers its secondaries get."""
    rules = ALLOW_ALL.model_copy(update={"client_locality": "east"})
    copy = fresh()
    assert transfer_into(copy, worker_table(ZONE, plan(), 7, rules), ZoneJournals())
    assert of_type(content(copy), "web.shop.example.com.", "A") == {
        "203.0.113.1",
        "203.0.113.2",
        "203.0.113.11",
    }


def test_every_message_of_a_long_transfer_is_signed_rfc8945_5_3_1() -> None:
    """RFC 8945 section 5.3.1: each signature also covers the previous message's MAC."""
    text = ZONE + "".join(f"h{number} TXT {'x' * 200}\n" for number in range(2000))
    copy = fresh()
    assert transfer_into(copy, worker_table(text, plan(), 7), ZoneJournals(), key=KEY, secrets=SECRETS)
    assert len(content(copy)) > 2000


@pytest.mark.parametrize(
    ("rules", "key", "allowed"),
    [
        ({"address": "198.51.100.0/24"}, None, True),
        ({"address": "192.0.2.0/24"}, None, False),
        ({"key": "ns2.test"}, None, False),
        ({"key": "NS2.test"}, KEY, True),
        ({"key": "ns3.test"}, KEY, False),
        ({"address": "192.0.2.0/24", "key": "ns2.test"}, KEY, False),
        ({"address": "198.51.100.7", "key": "ns2.test"}, KEY, True),
    ],
)
def test_a_transfer_needs_an_allowed_address_or_key_rfc5936_5(
    rules: dict[str, str], key: dns.tsig.Key | None, allowed: bool
) -> None:
    """RFC 5936 section 5: by address, by key, or by both; others are REFUSED with extended error 18."""
    part = TransferPart.model_validate({"allow": [rules]})
    table = worker_table(ZONE, plan(), 7, part)
    assert (transfer_into(fresh(), table, ZoneJournals(), key=key, secrets=SECRETS) is not None) is allowed
    query = dns.message.make_query("example.com", "AXFR", use_edns=0)
    reply = dns.message.from_wire(answer(query.to_wire(), CLIENT, table, transport="tcp") or b"")
    assert reply.rcode() == dns.rcode.REFUSED
    assert [int(option.code) for option in reply.options] == [18]


def test_axfr_over_udp_gets_formerr_rfc5936_4_2() -> None:
    """RFC 5936 section 4.2: AXFR over UDP isn't defined."""
    query = dns.message.make_query("example.com", "AXFR")
    reply = dns.message.from_wire(answer(query.to_wire(), CLIENT, worker_table(ZONE, plan(), 7)) or b"")
    assert reply.rcode() == dns.rcode.FORMERR


def test_ixfr_sends_only_the_changes_rfc1995_4() -> None:
    """RFC 1995 section 4: the secondary has a serial that this node has served."""
    journal, copy = ZoneJournals(), fresh()
    first = worker_table(ZONE, plan(), 7)
    journal.record_table(first)
    whole = transfer_into(copy, first, journal)
    moved = plan(6, web=service(route("east", eu=100), route("west", eu=100)))
    for serial, text, routing in ((9, ZONE, moved), (12, ZONE + "new TXT new\n", moved), (13, ZONE, moved)):
        last = worker_table(text, routing, serial)
        journal.record_table(last)
    sent = transfer_into(copy, last, journal, serial=7)
    assert sent is not None
    assert whole is not None
    assert sent < whole / 2
    complete = fresh()
    transfer_into(complete, last, ZoneJournals())
    assert content(copy) == content(complete)


def test_ixfr_sends_only_the_soa_to_an_up_to_date_secondary_rfc1995_2() -> None:
    """RFC 1995 section 2: the same serial, or a later one by RFC 1982: a single SOA record."""
    journal, table = ZoneJournals(), worker_table(ZONE, plan(), 7)
    journal.record_table(table)
    copy = fresh()
    transfer_into(copy, table, journal)
    assert transfer_into(copy, table, journal, serial=7) == 1
    for serial in (9, 7 + 0x7FFFFFFF):
        with pytest.raises(dns.xfr.SerialWentBackwards):
            transfer_into(copy, table, journal, serial=serial)


@pytest.mark.parametrize("serial", [3, 0xFFFFFFF0])
def test_ixfr_from_an_unknown_serial_sends_the_whole_zone_rfc1995_4(serial: int) -> None:
    """RFC 1995 section 4: where the difference isn't known, the whole zone as in AXFR."""
    journal, table, copy = ZoneJournals(), worker_table(ZONE, plan(), 7), fresh()
    journal.record_table(table)
    transfer_into(copy, table, journal)
    sent = transfer_into(copy, table, journal, serial=serial)
    assert sent is not None
    assert sent > 20


def test_ixfr_after_a_serial_only_change_sends_an_empty_diff() -> None:
    """The plan's position can advance without a change to any record."""
    journal, copy = ZoneJournals(), fresh()
    for serial in (7, 8, 11):
        table = worker_table(ZONE, plan(), serial)
        assert bool(journal.record_table(table)) == (serial == 7)
    transfer_into(copy, worker_table(ZONE, plan(), 8), ZoneJournals())
    assert transfer_into(copy, table, journal, serial=8) == 4
    assert " 11 " in of_type(content(copy), "example.com.", "SOA").pop()


def test_changed_records_with_an_unchanged_serial_count_as_a_change_without_a_diff() -> None:
    """If a zone file changes but keeps its serial, the secondary's version is unknown."""
    journal = ZoneJournals()
    journal.record_table(worker_table(ZONE, plan(), 7))
    table = worker_table(ZONE + "new TXT new\n", plan(), 7)
    assert journal.record_table(table)
    assert journal.changes_since(b"\7example\3com\0", 6) is None


def test_ixfr_over_udp_returns_only_the_soa_rfc1995_2() -> None:
    """RFC 1995 section 2: the client then retries over TCP."""
    query = dns.message.make_query("example.com", "IXFR")
    reply = dns.message.from_wire(answer(query.to_wire(), CLIENT, worker_table(ZONE, plan(), 7)) or b"")
    assert [rrset.rdtype for rrset in reply.answer] == [dns.rdatatype.SOA]


def test_a_catalog_lists_only_transferable_zones_rfc9432_4() -> None:
    """RFC 9432 section 4: version 2, and a PTR record with a label of its own for each member."""
    private = replace(parse_zone(ZONE, "example.org"), transfer=None)
    second = replace(parse_zone(ZONE, "example.net"), transfer=ALLOW_ALL)
    text = "@ SOA invalid. invalid. 1 60 60 3600 0\n@ NS invalid.\n"
    catalog = replace(parse_zone(text, "catalog.test"), transfer=ALLOW_ALL, catalog=True)
    table = compile_table([zone_of(ZONE), private, second, catalog])
    rrsets = list(zone_records(table, table.zones[b"\7catalog\4test\0"], 0))
    versions = [(rrset.owner, rrset.rdatas) for rrset in rrsets if rrset.rtype == dns.rdatatype.TXT]
    assert versions == [(b"\7version\7catalog\4test\0", (b"\x012",))]
    members = [rrset for rrset in rrsets if rrset.rtype == dns.rdatatype.PTR]
    assert sorted(rrset.rdatas for rrset in members) == [(b"\7example\3com\0",), (b"\7example\3net\0",)]
    assert len({rrset.owner for rrset in members}) == 2
    assert all(rrset.owner.endswith(b"\5zones\7catalog\4test\0") for rrset in members)


def test_a_signed_zone_with_secondaries_raises_its_own_serial_daily() -> None:
    """Secondaries transfer only after a serial increase, and their signatures expire."""
    pairs = [active_pair("example.com")]

    def serials(rules: TransferPart | None, *, derived: bool = False) -> list[int]:
        zone = zone_of(ZONE, rules, derived=derived)
        tables = [compile_table(signed([zone], pairs, NOW + day * 86400), serial=5) for day in (0, 1, 2)]
        return [serial_of(table.soas[b"\7example\3com\0"]) for table in tables]

    first, second, third = serials(ALLOW_ALL)
    assert (second - first, third - second) == (1, 1)
    assert first > 7, "higher than before it was signed"
    assert serials(None) == [7, 7, 7]
    assert serials(ALLOW_ALL, derived=True) == [5, 5, 5]


async def test_notify_is_sent_even_while_changes_keep_arriving() -> None:
    """RFC 1996 section 3.3: close changes share one NOTIFY, but cannot postpone it forever."""
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as secondary:
        secondary.bind(("127.0.0.1", 0))
        secondary.setblocking(False)
        server = {"server": f"127.0.0.1:{secondary.getsockname()[1]}"}
        rules = TransferPart.model_validate({"allow": [{"address": "0.0.0.0/0"}], "notify": [server]})
        notifier = Notifier(CollectorRegistry())
        heard = asyncio.ensure_future(loop.sock_recv(secondary, 4096))
        async with asyncio.timeout(60):
            for serial in count(1):
                await notifier.on_table_published(
                    worker_table(f"{ZONE}new TXT {serial}\n", None, serial, rules), {}
                )
                await asyncio.wait({heard}, timeout=0.2)
                if heard.done():
                    break
        await notifier.close()
        message = dns.message.from_wire(heard.result())
        assert message.opcode() == dns.opcode.NOTIFY


def test_a_signed_transfer_has_valid_signatures_and_a_closed_nsec_chain() -> None:
    """RFC 4035 sections 2.2 and 2.3: a secondary that cannot sign needs both."""
    pairs = [active_pair("example.com")]
    zones = signed([zone_of(ZONE)], pairs)
    table = AnswerTable.from_bytes(compile_table(zones, plan(), CLIENT_MAP, serial=7).to_bytes())
    copy = fresh()
    assert transfer_into(copy, table, ZoneJournals()) is None, (
        "without its keys a signed zone isn't given away unsigned"
    )
    assert transfer_into(copy, table, ZoneJournals(), secrets=ResponderSettings(signer=signer(pairs)))
    keys = {ORIGIN: copy.find_rrset(ORIGIN, "DNSKEY")}
    names = {
        name: node for name, node in copy.items() if node.get_rdataset(dns.rdataclass.IN, dns.rdatatype.NSEC)
    }
    assert len(names) > 20
    for name, node in names.items():
        for rdataset in node:
            signatures = copy.get_rdataset(name, "RRSIG", covers=rdataset.rdtype)
            if rdataset.rdtype != dns.rdatatype.RRSIG and signatures is not None:
                dns.dnssec.validate((name, rdataset), (name, signatures), keys, now=NOW)
    follows = {
        name: node.get_rdataset(dns.rdataclass.IN, dns.rdatatype.NSEC)[0].next for name, node in names.items()
    }
    assert set(follows.values()) == set(follows), "the chain is closed"
