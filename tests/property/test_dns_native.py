# SPDX-License-Identifier: Apache-2.0
"""The compiled loop produces the same bytes and counters as Python, or passes the query to Python.

Two servers get the same queries: one runs only Python, and the other tries the compiled loop first.
"""

import dataclasses
import random
import struct
import subprocess
import time
from collections.abc import Iterator, Sequence
from ipaddress import ip_address, ip_network
from pathlib import Path

import dns.message
import dns.rdatatype
import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.dns.answer import ResponderSettings
from gtm.dns.answer_table.service_inputs import ServiceDns
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.dnssec.keyfile import ZoneKeyPair
from gtm.dns.native.loop import CompiledLoop, load_library
from gtm.dns.protocol.cookies import CookieSecrets, make_cookie
from gtm.dns.protocol.name import name_from_text
from gtm.dns.table import compile_table
from gtm.dns.zone import Zone, parse_zone
from gtm.model.document import ClientMapSpec
from gtm.native.build import DNS_LOOP, FLAGS, NotBuilt
from tests.conformance.grammar import random_questions, random_zone
from tests.fuzz import native_fuzz
from tests.property.test_dns_hot import client_maps
from tests.property.test_dns_plain import NESTED
from tests.support.dns import CLIENT_MAP, ZONE, plan, route, service
from tests.support.dns_targets import TARGET_SERVICES
from tests.support.dnssec import active_pair, signed, signer
from tests.support.effort import tries

try:
    DNS_LOOP.build()
    LIBRARY = load_library()
except NotBuilt as reason:
    pytest.skip(str(reason), allow_module_level=True)

NOW = 1_700_000_000
HOSTS = ("10.1.2.3", "10.64.0.9", "198.51.100.7", "2001:db8:e::1", "2001:db8::1")
CLIENT_COOKIE = b"\1\2\3\4\5\6\7\x08"
COOKIES = CookieSecrets((bytes(16), bytes(range(16))))
PAIRS = [active_pair("example.com"), active_pair("sub.example.com"), active_pair("a.test")]
SIGNER = signer(PAIRS)
SECRETS = (
    ResponderSettings(nsid=b"node-1", cookies=COOKIES, signer=SIGNER),
    ResponderSettings(cookies=COOKIES, require_cookie=True, nocookie_size=600, signer=SIGNER),
    ResponderSettings(cookies=COOKIES, nocookie_size=300, signer=SIGNER),
    ResponderSettings(),
)
MORE = """\
one   A 192.0.2.1
mx    MX 10 one
mx2   MX 10 One.example.COM.
mx3   MX 10 mail.elsewhere.test.
mx4   MX 10 x.wild
mx5   MX 10 nowhere
srv   SRV 0 1 2 mail
ptr   PTR one
null  MX 0 .
many  A 192.0.2.1
many  A 192.0.2.2
many  A 192.0.2.3
text  TXT "once"
ns    NS one
"""


def zones(deaf: bool) -> list[Zone]:
    found = [
        parse_zone(ZONE + MORE, "example.com"),
        parse_zone(NESTED, "sub.example.com"),
        parse_zone(NESTED.replace("n h", "ns1.x.test. a.ns1.x.test."), "x.test"),
    ]
    return [dataclasses.replace(zone, client_subnet=not deaf) for zone in found]


def make_table(
    deaf: bool = False, missing: tuple[str, ...] = (), stale: bool = False, pairs: Sequence[ZoneKeyPair] = ()
) -> AnswerTable:
    decided = plan(
        web=service(route("east", eu=60, us=40), route("west", us=100)),
        down=service(route("east"), route("west"), hosts=("down.shop.example.com",)),
        thirds=service(route("east", eu=2, us=1), route("west", eu=1, us=2), hosts=("thirds.example.com",)),
        several=service(
            route("east", eu=50, us=50), route("west", eu=10, us=90), hosts=("several.example.com",)
        ),
    )
    settings = {"shop/several": ServiceDns(multivalue=True)}
    decided = msgspec.structs.replace(decided, services=decided.services | TARGET_SERVICES)
    return compile_table(
        signed(zones(deaf), pairs), decided, CLIENT_MAP, services=settings, missing=missing, stale=stale
    )


TABLES = [
    make_table(),
    make_table(deaf=True),
    make_table(missing=("gone.example.com.",)),
    make_table(stale=True),
    make_table(pairs=PAIRS),
    make_table(stale=True, pairs=PAIRS[:1]),
    make_table(pairs=PAIRS[1:]),
]
PARTLY_SIGNED = TABLES[5]
"""Has a signed zone and unsigned ones, so that the fuzzer reaches the code for both."""
NAMES = [
    "www", "mail", "ns2", "alias", "chain", "away", "steeredalias", "web.shop", "down.shop", "thirds",
    "big", "caa", "odd", "child", "ns.child", "x.child", "dn", "x.dn", "x.target", "host.wild",
    "y.wild", "wild", "a.b.ent", "b.ent", "svc", "_sip._tcp", "n.sub", "www.sub", "t.sub", "sub",
    "none.sub", "none", "x.none", "a\\000b", "one", "mx", "mx2", "mx3", "mx4", "mx5", "srv", "ptr",
    "null", "many", "text", "ns", "*.wild", "x.gone", "gone", "f.x.w2", *("cdn", "mixed", "x.apps") * 3,
    *("several",) * 3,
]  # fmt: skip
TYPES = [1] * 12 + [28, 28, 15, 15, 16, 16, 2, 6, 5, 12, 33, 43, 65, 255, 257, 0, 128, 249, 252, 1000]


def subnets() -> Iterator[bytes]:
    for address, length in (("10.1.2.0", 24), ("10.64.0.0", 12), ("0.0.0.0", 0), ("198.51.100.7", 32)):
        yield struct.pack("!HBB", 1, length, 0) + ip_address(address).packed[: (length + 7) // 8]
    for address, length in (("2001:db8:e::", 48), ("2001:db8::", 32), ("::ffff:a01:200", 120), ("::", 0)):
        yield struct.pack("!HBB", 2, length, 0) + ip_address(address).packed[: (length + 7) // 8]
    yield from (b"\0\1\x18\x18\1\2\3", b"\0\3\0\0", b"\0\1\x21\0\1\2\3\4\5", b"\0\1\x07\0\xff", b"\0")


SUBNETS = list(subnets())


def cookies(chance: random.Random, host: str) -> bytes:
    age = chance.choice((-400, -200, 0, 60, 1790, 1810, 3590, 3610))
    secret = CookieSecrets((chance.choice(COOKIES.secrets),))
    server = make_cookie(CLIENT_COOKIE, ip_address(host).packed, NOW - age, secret)
    return CLIENT_COOKIE + chance.choice((b"", server, server, server[:-1] + b"x", bytes(9), bytes(33)))


def some_query(chance: random.Random, host: str) -> bytes:
    """Return a typical resolver query, or occasionally a malformed query."""
    name = (
        chance.choice(NAMES)
        + "."
        + chance.choice(("example.com.",) * 6 + ("x.test.", "test.", "xexample.com."))
    )
    name = name if chance.random() < 0.95 else chance.choice(("example.com.", ".", "x.test.", "com."))
    wire = name_from_text(name)
    wire = bytes(chance.choice((low, high)) for low, high in zip(wire.lower(), wire.upper(), strict=True)) \
        if chance.random() < 0.3 else wire.lower()  # fmt: skip
    options = []
    if chance.random() < 0.4:
        options.append((8, chance.choice(SUBNETS[: chance.choice((8, 8, 8, 13))])))
    if chance.random() < 0.4:
        options.append((10, cookies(chance, host)))
    if chance.random() < 0.2:
        options += chance.choices(
            [(3, b""), (3, b""), (3, b"x"), (11, b""), (12, b"\0" * 9), (65001, b"x"), (10, b"12345678")], k=2
        )
    chance.shuffle(options)
    data = b"".join(struct.pack("!HH", code, len(found)) + found for code, found in options)
    tail = b""
    if options or chance.random() < 0.5:
        flags = chance.choice((0, 0x8000, 0x8000, 0x4000, 0xC000) * 9 + (0x10000, 0x1000000))
        tail = struct.pack("!BHHIH", 0, 41, chance.choice((0, 512, 700, 1232, 4096)), flags, len(data)) + data
    head = struct.pack(
        "!HHHHHH",
        chance.randrange(65536),
        chance.choice((0, 0x100, 0x110, 0x130) * 9 + (0x8000, 0x800)),
        1,
        0,
        0,
        bool(tail),
    )
    query = bytearray(head + wire + struct.pack("!HH", chance.choice(TYPES), 1) + tail)
    if chance.random() < 0.1:
        for _ in range(chance.randrange(1, 4)):
            query[chance.randrange(len(query))] = chance.randrange(256)
    return bytes(query[: chance.randrange(len(query))] if chance.random() < 0.02 else query)


class Pair:
    """Python alone, and Python behind the compiled loop."""

    def __init__(
        self, table: AnswerTable, secrets: ResponderSettings, start: int, entry_octets: int = 1 << 24
    ) -> None:
        self.loop = CompiledLoop(LIBRARY, 7, cache_bytes=entry_octets)
        self.alone = ResponseCache(table, secrets, lambda length: start % length)
        self.behind = ResponseCache(table, secrets, lambda length: start % length, self.loop)
        self.alone.now = self.behind.now = NOW
        self.compiled = 0

    def ask(self, query: bytes, host: str, transport: str = "udp") -> None:
        expected = self.alone.answer(query, host, transport)
        found = self.loop.answer(query, ip_address(host).packed, NOW, over_tcp=transport == "tcp")
        self.compiled += found is not None
        assert (self.behind.answer(query, host, transport) if found is None else found) == expected, (
            query.hex()
        )

    def agree_on_counts(self) -> None:
        assert dict(self.alone.counts()) == dict(self.behind.counts())


@settings(max_examples=tries(60))
@given(st.integers(0, 1 << 32), st.sampled_from(TABLES), st.sampled_from(SECRETS), st.integers(0, 20))
def test_responses_and_counters_match_python(
    seed: int, table: AnswerTable, secrets: ResponderSettings, start: int
) -> None:
    chance = random.Random(seed)
    pair = Pair(table, secrets, start, chance.choice((2000, 1 << 24)))
    for turn in range(120):
        host = chance.choice(HOSTS)
        query = some_query(chance, host)
        for transport in chance.choices(("udp", "tcp"), k=2):
            pair.ask(query, host, transport)
        if turn == 60:
            other = chance.choice(TABLES).with_serial(9)
            pair.alone.set_table(other)
            pair.behind.set_table(other)
    pair.agree_on_counts()


def build_like(table: AnswerTable, octets: bytes) -> AnswerTable:
    return AnswerTable(table._body, octets, table.serial, not_ready=False)


def test_the_compiled_loop_answers_most_common_queries() -> None:
    pair = Pair(TABLES[0], SECRETS[0], 0)
    chance = random.Random(1)
    names = ("one", "mx", "srv", "web.shop", "many", "none", "b.ent", "thirds", "steeredalias", "text")
    names += ("several",)
    for turn in range(1000):
        wire = name_from_text(names[turn % len(names)] + ".example.com.")
        option = struct.pack("!HHHBBBBB", 8, 7, 1, 24, 0, 10, turn % 100, 0) if turn % 2 else b""
        option += struct.pack("!HH", 10, 8) + chance.randbytes(8) if turn % 3 else b""
        qtype = {"mx": 15, "srv": 33, "text": 16}.get(names[turn % len(names)], 1)
        opt = struct.pack("!BHHIH", 0, 41, 1232, 0, len(option)) + option
        query = struct.pack("!HHHHHH", turn, 0x100, 1, 0, 0, 1) + wire + struct.pack("!HH", qtype, 1) + opt
        pair.ask(query, HOSTS[turn % 3])
    pair.agree_on_counts()
    assert pair.compiled > 900


@pytest.mark.parametrize("table", [TABLES[0], TABLES[4]], ids=["unsigned", "signed"])
def test_cname_target_responses_match_python(table: AnswerTable) -> None:
    pair = Pair(table, SECRETS[0], 1)
    subnet = struct.pack("!HHHBBBBB", 8, 7, 1, 24, 0, 10, 1, 0)
    for name in ("cdn", "MiXed", "mixed", "a.b.apps"):
        for qtype in (1, 28, 5, 16, 65, 255):
            for flags, option in ((0, b""), (0x8000, b""), (0x8000, subnet)) * 6:
                question = name_from_text(name + ".example.com.") + struct.pack("!HH", qtype, 1)
                opt = struct.pack("!BHHIH", 0, 41, 1232, flags, len(option)) + option
                pair.ask(struct.pack("!HHHHHH", 1, 0, 1, 0, 0, 1) + question + opt, HOSTS[2])
    pair.agree_on_counts()
    assert pair.compiled > 150


def test_weighted_target_responses_match_python() -> None:
    pair = Pair(TABLES[0], SECRETS[0], 1)
    query = dns.message.make_query("weights.example.com", "A").to_wire()
    for _ in range(64):
        pair.ask(query, HOSTS[0])
    pair.agree_on_counts()
    assert pair.compiled > 55


@pytest.mark.parametrize("transport", ["udp", "tcp"])
def test_compiled_signed_answers_follow_new_signatures_and_keys(transport: str) -> None:
    pair = Pair(TABLES[4], SECRETS[0], 0)
    question = name_from_text("thirds.example.com.") + struct.pack("!HHBHHIH", 1, 1, 0, 41, 1232, 0x8000, 0)
    query = struct.pack("!HHHHHH", 1, 0, 1, 0, 0, 1) + question
    rolled = [active_pair("example.com")]
    stages = (
        (SIGNER, TABLES[4]),
        (SIGNER.renewed(time.time() + 30 * 86400), TABLES[4]),
        (signer(rolled), make_table(pairs=rolled)),
    )
    signatures = set()
    for current, table in stages:
        for cache in (pair.alone, pair.behind):
            cache.set_secrets(dataclasses.replace(SECRETS[0], signer=current), table)
        pair.compiled = 0
        for _ in range(50):
            pair.ask(query, HOSTS[0], transport)
        assert pair.compiled > 40
        reply = dns.message.from_wire(pair.alone.answer(query, HOSTS[0]))
        assert pair.behind.answer(query, HOSTS[0])
        signatures.add((reply.answer[1][0].key_tag, reply.answer[1][0].expiration))
    assert len(signatures) == len(stages)
    pair.agree_on_counts()


@settings(max_examples=tries(25))
@given(st.integers(0, 1 << 32))
def test_responses_from_random_zones_match_python(seed: int) -> None:
    """The zones have nested zones, wildcards, delegations and aliases. Names are sent in both cases."""
    chance = random.Random(seed)
    drafts = [random_zone(chance, "a.test.", ("b.a.test.",)), random_zone(chance, "b.a.test.")]
    plain = [parse_zone(draft.text(), draft.origin) for draft in drafts]
    table = compile_table(signed(plain, PAIRS if chance.random() < 0.5 else []))
    pair = Pair(AnswerTable.from_bytes(table.to_bytes()), SECRETS[0], 1)
    for draft in drafts:
        for name, rtype in random_questions(chance, draft, 60):
            wire = name_from_text(name)
            opt = struct.pack("!BHHIH", 0, 41, chance.choice((512, 1232)), chance.choice((0, 0x8000)), 0)
            opt = opt if chance.random() < 0.7 else b""
            tail = struct.pack("!HH", dns.rdatatype.from_text(rtype), 1) + opt
            head = struct.pack("!HHHHHH", 9, 0x100, 1, 0, 0, bool(opt))
            for spelled in (wire, wire.upper(), wire):
                pair.ask(head + spelled + tail, HOSTS[0], chance.choice(("udp", "tcp")))
    pair.agree_on_counts()


@settings(max_examples=tries(30))
@given(client_maps(), st.lists(st.integers(0x0A000000, 0x0A00FFFF), min_size=1, max_size=20))
def test_localities_and_scopes_match_python(spec: ClientMapSpec, numbers: list[int]) -> None:
    compare_localities(spec, numbers)


def test_a_map_with_many_intervals_is_searched_as_in_python():
    """The compiled loop indexes such a map by /16. Its prefixes begin on and between those boundaries."""
    chance = random.Random(1)
    lengths = chance.choices((12, 16, 17, 24, 32), k=600)
    networks = sorted({ip_network((chance.getrandbits(32), length), strict=False) for length in lengths})
    networks += [ip_network("0.0.0.0/32"), ip_network("255.255.255.255/32")]
    localities = [
        {"name": name, "locality": {"region": name}, "cidrs": [str(each) for each in networks[index::3]]}
        for index, name in enumerate("abc")
    ]
    edges = [int(each[end]) + offset for each in networks for end in (0, -1) for offset in (-1, 0, 1)]
    spec = ClientMapSpec.model_validate({"default": "a", "localities": localities})
    compare_localities(spec, [number % 2**32 for number in edges])


def compare_localities(spec, numbers):
    decided = plan(web=service(route("a", eu=1), route("b", us=1), route("c", eu=1, us=1)))
    table = compile_table([parse_zone(ZONE, "example.com")], decided, spec)
    pair = Pair(table, ResponderSettings(), 0)
    wire = name_from_text("web.shop.example.com.") + b"\0\1\0\1"
    for number in numbers * 2:
        option = struct.pack("!HHHBBI", 8, 8, 1, 32, 0, number)
        opt = struct.pack("!BHHIH", 0, 41, 1232, 0, len(option)) + option
        pair.ask(struct.pack("!HHHHHH", 1, 0, 1, 0, 0, 1) + wire + opt, "192.0.2.1")
    pair.agree_on_counts()


def test_a_table_in_an_unknown_format_is_rejected_and_corrupt_tables_cause_no_crash() -> None:
    octets = TABLES[0].encoded_body
    larger = TABLES[0].encoded_body[:1].replace(b"\x96", b"\x97") + octets[1:] + b"\0"  # one field more
    pair = Pair(TABLES[0], SECRETS[0], 0)
    assert not pair.loop.table_rejected
    pair.loop.set_table(build_like(TABLES[0], larger), SECRETS[0])
    assert pair.loop.table_rejected
    pair.ask(some_query(random.Random(1), HOSTS[0]), HOSTS[0])
    assert not pair.compiled
    chance = random.Random(5)
    loop = CompiledLoop(LIBRARY, 7)
    for _ in range(2000):
        damaged = bytearray(octets)
        for _ in range(chance.randrange(1, 4)):
            damaged[chance.randrange(len(damaged))] = chance.randrange(256)
        damaged = damaged[: chance.randrange(len(damaged))] if chance.random() < 0.2 else damaged
        table = bytes(damaged)  # C points into these bytes until the next gtm_take
        LIBRARY.gtm_take(loop._server, table, len(table), 7)
        loop.answer(some_query(chance, HOSTS[0]), ip_address(HOSTS[0]).packed, NOW)
        LIBRARY.gtm_take(loop._server, None, 0, 0)


@pytest.mark.parametrize(("before", "behind"), [("", ""), ("h", ""), ("a-host-", ""), ("", "-of-a-pool")])
def test_similar_names_rarely_have_the_same_hash(tmp_path: Path, before: str, behind: str) -> None:
    """One or two of 100,000 names share a 32-bit hash by chance. Many collisions would slow lookups."""
    program = tmp_path / "probes"
    DNS_LOOP.compile(program, [Path(native_fuzz.__file__).parent / "native_probes.c"], FLAGS)
    done = subprocess.run([program, before, behind], capture_output=True, text=True, check=True)
    assert int(done.stdout) < 20


def test_sanitizers_find_nothing_in_damaged_tables_and_queries() -> None:
    chance = random.Random(11)
    asked = [some_query(chance, HOSTS[0]) for _ in range(500)]
    try:
        found = native_fuzz.run(PARTLY_SIGNED, asked, 3, 150)
    except NotBuilt as reason:
        pytest.skip(f"no sanitizers: {reason}")
    assert not found, found
