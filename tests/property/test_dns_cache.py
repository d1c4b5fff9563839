# SPDX-License-Identifier: Apache-2.0
"""A cache that many clients share gives each of them a response that it would get without the cache."""

import dataclasses
import random
import struct
from collections.abc import Iterator, Sequence
from ipaddress import ip_address

import dns.message
import dns.rdatatype
import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.dns.answer import ResponderSettings, respond
from gtm.dns.answer_table.service_inputs import ServiceDns
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.cache import response_cache
from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.dnssec.keyfile import ZoneKeyPair
from gtm.dns.protocol.cookies import CookieSecrets, make_cookie
from gtm.dns.protocol.name import name_from_text
from gtm.dns.table import compile_table
from gtm.dns.zone import Zone, parse_zone
from tests.conformance.grammar import random_questions, random_zone
from tests.property.test_dns_hot import meaning
from tests.support.dns import CLIENT_MAP, ZONE, plan, route, service
from tests.support.dns_targets import TARGET_SERVICES
from tests.support.dnssec import active_pair, signed, signer
from tests.support.effort import tries

NESTED = "$TTL 60\n@ SOA n h 1 2 3 4 5\n@ NS n\nn A 192.0.2.9\nwww A 192.0.2.8\nt TXT {long}\n".format(
    long=" ".join(f'"{"x" * 200}"' for _ in range(3))
)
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
*.self CNAME x.self
*.wmx MX 10 x.wmx
*.wmx A 192.0.2.4
\\255.odd A 192.0.2.5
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
NAMES = [
    "www", "mail", "ns2", "alias", "chain", "away", "steeredalias", "web.shop", "down.shop", "thirds",
    "big", "caa", "odd", "child", "ns.child", "x.child", "dn", "x.dn", "x.target", "host.wild",
    "y.wild", "wild", "a.b.ent", "b.ent", "svc", "_sip._tcp", "n.sub", "www.sub", "t.sub", "sub",
    "none.sub", "none", "x.none", "a\\000b", "one", "mx", "mx2", "mx3", "mx4", "mx5", "srv", "ptr",
    "null", "many", "text", "ns", "*.wild", "x.gone", "gone", "f.x.w2", *("cdn", "mixed", "x.apps") * 3,
    *("several",) * 3, "x.self", "y.self", "x.wmx", "y.wmx", "x.odd", "\\255.odd", "hostmaster", "weights",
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


def cache_for(table: AnswerTable, secrets: ResponderSettings, start: int = 0) -> ResponseCache:
    cache = ResponseCache(table, secrets, lambda length: start % length)
    cache.now = NOW
    return cache


def check(cache: ResponseCache, query: bytes, host: str, transport: str = "udp") -> None:
    """Compare the cache's response with the uncached response for each draw."""

    def uncached(draw: int):
        options = {"transport": transport, "now": cache.now, "draw": draw, "secrets": cache.secrets}
        return respond(query, ip_address(host), cache.table, **options)

    found, first = cache.answer(query, host, transport), uncached(0)
    if first is None or first.lookup_result is None:
        assert found == (first and first.wire), query.hex()
        return
    expected = [uncached(draw).wire for draw in first.lookup_result.cycle(cache.table).draw_by_variant]
    name_end = query.find(0, 12)
    assert found[12:name_end] == query[12:name_end]
    assert found in expected or meaning(found) in map(meaning, expected), query.hex()


def with_similar_name(chance: random.Random, query: bytes) -> bytes:
    """Change the first letter, so that the name has the same length and parent."""
    return query[:13] + chance.choice((b"x", b"y", b"w", b"*", b"\xff")) + query[14:]


@settings(max_examples=tries(40))
@given(st.integers(0, 1 << 32), st.sampled_from(TABLES), st.sampled_from(SECRETS), st.integers(0, 20))
def test_cached_responses_match_uncached_ones(
    seed: int, table: AnswerTable, secrets: ResponderSettings, start: int
) -> None:
    chance = random.Random(seed)
    cache = cache_for(table, secrets, start)
    for turn in range(30):
        first = some_query(chance, HOSTS[0])
        question = first[12 : first.find(0, 12) + 5]
        for host in chance.choices(HOSTS, k=4):
            other = some_query(chance, host)
            query = other[:12] + question + other[other.find(0, 12) + 5 :]
            check(cache, query, host, chance.choice(("udp", "udp", "tcp")))
            check(cache, with_similar_name(chance, query), host)
        if turn == 15:
            cache.set_table(chance.choice(TABLES).with_serial(9))
    assert sum(count for _, count in cache.counts()) + cache.dropped == 240


@settings(max_examples=tries(15))
@given(st.integers(0, 1 << 32))
def test_cached_responses_from_random_zones_match_uncached_ones(seed: int) -> None:
    """The zones have nested zones, wildcards, delegations and aliases."""
    chance = random.Random(seed)
    drafts = [random_zone(chance, "a.test.", ("b.a.test.",)), random_zone(chance, "b.a.test.")]
    plain = [parse_zone(draft.text(), draft.origin) for draft in drafts]
    table = compile_table(signed(plain, PAIRS if chance.random() < 0.5 else []))
    cache = cache_for(AnswerTable.from_bytes(table.to_bytes()), SECRETS[0])
    for draft in drafts:
        for name, rtype in random_questions(chance, draft, 40):
            for wire in (name_from_text(name), name_from_text(name.upper())):
                query = edns_query(wire, dns.rdatatype.from_text(rtype), chance.choice((0, 0x8000)))
                check(cache, query, HOSTS[0])
                check(cache, with_similar_name(chance, query), HOSTS[0])


def edns_query(name: bytes, qtype: int = 1, flags: int = 0, options: bytes = b"", size: int = 1232) -> bytes:
    opt = struct.pack("!BHHIH", 0, 41, size, flags, len(options)) + options
    return struct.pack("!6H", 9, 0, 1, 0, 0, 1) + name + struct.pack("!HH", qtype, 1) + opt


def fresh_options(chance: random.Random) -> bytes:
    subnet = struct.pack("!HHHBBB", 8, 7, 1, 24, 0, 10) + chance.randbytes(2)
    return subnet + struct.pack("!HH", 10, 8) + chance.randbytes(8)


def test_fresh_sources_options_and_random_names_need_no_lookup(monkeypatch: pytest.MonkeyPatch) -> None:
    cache, chance, lookups = cache_for(TABLES[0], SECRETS[0]), random.Random(1), []
    monkeypatch.setattr(
        response_cache, "respond", lambda *args, **options: lookups.append(1) or respond(*args, **options)
    )
    for turn in range(2000):
        label = ("one", "WEB.shop", f"{turn:04}", f"{turn:04}.wild")[turn % 4]
        query = edns_query(name_from_text(f"{label}.example.com."), options=fresh_options(chance))
        assert cache.answer_packed(query, chance.randbytes(4))
    assert len(lookups) < 20


def test_every_cache_stays_bounded_under_a_flood_of_unique_queries(monkeypatch: pytest.MonkeyPatch) -> None:
    for limit in ("CACHE_LIMIT", "_MAX_FORMS", "_MAX_ASKERS"):
        monkeypatch.setattr(response_cache, limit, 20)
    cache, chance = cache_for(TABLES[0], SECRETS[0]), random.Random(1)
    for _ in range(500):
        label = chance.choice(("web.shop", "one", "x" * chance.randrange(1, 60)))
        name, size = name_from_text(f"{label}.example.com."), chance.randrange(512, 1232)
        query = edns_query(name, chance.choice((1, 16, 28)), 0, fresh_options(chance), size)
        check(cache, query, str(ip_address(chance.randbytes(4))))
        assert len(cache) <= 4 * 21


def test_a_remembered_cookie_expires() -> None:
    cache = cache_for(TABLES[0], ResponderSettings(cookies=COOKIES, require_cookie=True))
    cookie = CLIENT_COOKIE + make_cookie(CLIENT_COOKIE, ip_address(HOSTS[0]).packed, NOW, COOKIES)
    query = edns_query(name_from_text("one.example.com."), options=struct.pack("!HH", 10, 24) + cookie)
    for cache.now, host, rcode in ((NOW, HOSTS[0], 0), (NOW, HOSTS[1], 23), (NOW + 3700, HOSTS[0], 23)):
        assert dns.message.from_wire(cache.answer(query, host)).rcode() == rcode
