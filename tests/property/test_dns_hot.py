# SPDX-License-Identifier: Apache-2.0
"""The response cache matches the reference implementation, keeps shares exact and bounds its memory.

Client map lookups are compared with a naive search.
"""

import gc
import struct
from collections import Counter
from dataclasses import replace
from ipaddress import ip_address, ip_network

import dns.message
import dns.rdataclass
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.dns.answer import ResponderSettings, answer
from gtm.dns.answer_table.steering import interleave
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.cache.response_cache import CACHE_LIMIT, ResponseCache
from gtm.dns.geo.client_map import compile_client_map
from gtm.dns.geo.ranges import pack_intervals, unpack_intervals
from gtm.dns.protocol.cookies import CookieSecrets, make_cookie
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from gtm.model.document import ClientMapSpec
from tests.property.test_dns_totality import queries
from tests.support.dns import CLIENT_MAP, ZONE, addresses, plan, route, service, table
from tests.support.dnssec import active_pair, signed, signer
from tests.support.effort import tries

TABLE = table()
HOSTS = ["10.1.2.3", "198.51.100.7", "2001:db8:e::1"]


NOW = 1_700_000_000
COOKIES = CookieSecrets((bytes(16),))
PAIRS = [active_pair("example.com")]
SECRETS = ResponderSettings(nsid=b"node-1", cookies=COOKIES, signer=signer(PAIRS))
STRICT = ResponderSettings(cookies=COOKIES, require_cookie=True, nocookie_size=600, signer=signer(PAIRS))


def hot_path(answers: object = TABLE, start: int = 0, secrets: ResponderSettings = SECRETS) -> ResponseCache:
    hot = ResponseCache(answers, secrets, lambda length: start % length)  # type: ignore[arg-type]
    hot.now = NOW
    return hot


def meaning(wire: bytes | None) -> object:
    """Return a form of the response that ignores the order within each RRset."""
    if wire is None:
        return None
    message = dns.message.from_wire(wire)
    sections = tuple(
        frozenset((rrset.name, rrset.rdtype, rrset.ttl, frozenset(rrset)) for rrset in section)
        for section in (message.answer, message.authority, message.additional)
    )
    head = (message.id, int(message.flags), message.rcode(), message.edns, message.ednsflags, message.payload)
    options = tuple(option.to_wire() for option in message.options)
    return head, message.question, wire[12 : 12 + 17], sections, options


@given(st.lists(queries(), min_size=1, max_size=4), st.sampled_from(HOSTS), st.integers(0, 20))
def test_every_response_matches_the_reference_implementation(
    asked: list[bytes], host: str, start: int
) -> None:
    agrees(hot_path(start=start), [*asked, *asked], host)


def agrees(
    hot: ResponseCache, asked: list[bytes], host: str, transport: str = "udp", answers: AnswerTable = TABLE
) -> None:
    """Assert that each response matches the reference implementation for some draw."""
    for query in asked:
        expected = [
            meaning(
                answer(
                    query, ip_address(host), answers,
                    transport=transport, now=NOW, draw=draw, secrets=hot.secrets,
                )
            )
            for draw in range(10)
        ]  # fmt: skip
        found = hot.answer(query, host, transport)
        assert meaning(found) in expected


CLIENT_COOKIE = b"\1\2\3\4\5\6\7\x08"
GOOD = {host: make_cookie(CLIENT_COOKIE, ip_address(host).packed, NOW - 60, COOKIES) for host in HOSTS}


@st.composite
def with_options(draw: st.DrawFn) -> bytes:
    """Generate typical resolver queries, and malformed queries that resemble them."""
    name = draw(st.sampled_from(
        ["web.shop", "WEB.Shop", "www", "big", "nope", "x.wild", "alias", "x\\000y", "child", "down.shop"]
    ))  # fmt: skip
    rtype = draw(st.sampled_from(["A", "AAAA", "TXT", "HTTPS", "TYPE97", "MX", "AXFR", "NXNAME"]))
    cookie = draw(st.sampled_from([b"", CLIENT_COOKIE, *(CLIENT_COOKIE + good for good in GOOD.values()),
                                   CLIENT_COOKIE + bytes(16), b"short"]))  # fmt: skip
    subnet = draw(st.sampled_from([b"", b"\0\1\x18\0\x0a\1\2", b"\0\1\0\0", b"\0\2\x30\0\x20\1\x0d\xb8\0\x0e",
                                   b"\0\1\x18\x18\1\2\3"]))  # fmt: skip
    options = [(10, cookie)] if cookie else []
    options += [(8, subnet)] if subnet else []
    options += draw(
        st.lists(st.sampled_from([(3, b""), (11, b""), (12, b"\0" * 9), (65001, b"x")]), max_size=2)
    )
    size = draw(st.sampled_from([0, 512, 700, 1232, 4096]))
    flags = draw(st.sampled_from([0, 0x8000, 0x4000, 0xC000, 0x10000]))
    data = b"".join(struct.pack("!HH", code, len(found)) + found for code, found in options)
    record = struct.pack("!BHHIH", 0, 41, size, flags, len(data)) + data
    wire = dns.message.make_query(name + ".Example.com", rtype, use_edns=-1).to_wire()
    return (
        wire[:10] + draw(st.sampled_from([b"\0\1", b"\0\1", b"\0\1", b"\0\2", b"\1\0"])) + wire[12:] + record
    )


@settings(max_examples=tries(300))
@given(
    st.lists(with_options(), min_size=1, max_size=4),
    st.sampled_from(HOSTS),
    st.integers(0, 20),
    st.sampled_from([SECRETS, STRICT, ResponderSettings()]),
    st.sampled_from(["udp", "tcp"]),
)
def test_responses_to_edns_options_match_the_reference_implementation(
    asked: list[bytes], host: str, start: int, secrets: ResponderSettings, transport: str
) -> None:
    agrees(hot_path(start=start, secrets=secrets), [*asked, *asked], host, transport)


STALE = compile_table([parse_zone(ZONE, "example.com")], plan(), CLIENT_MAP, stale=True)
DEAF = compile_table([replace(parse_zone(ZONE, "example.com"), client_subnet=False)], plan(), CLIENT_MAP)
SIGNED = compile_table(signed([parse_zone(ZONE, "example.com")], PAIRS), plan(), CLIENT_MAP)


@given(
    st.lists(with_options(), min_size=1, max_size=4),
    st.sampled_from(HOSTS),
    st.sampled_from([SECRETS, STRICT, ResponderSettings(nsid=b"n" * 400)]),
    st.sampled_from([STALE, DEAF, SIGNED]),
    st.sampled_from(["udp", "tcp"]),
)
def test_stale_signed_and_subnet_ignoring_tables_match_the_reference_implementation(
    asked: list[bytes], host: str, secrets: ResponderSettings, answers: AnswerTable, transport: str
) -> None:
    agrees(hot_path(answers, secrets=secrets), [*asked, *asked], host, transport, answers)


LABELS = st.text(alphabet="abwxyWEB*-", min_size=1, max_size=8)


@given(
    st.lists(LABELS, max_size=4),
    st.sampled_from(["", "wild.", "w2.", "ent.", "child.", "dn.", "shop.", "www.", "web.shop."]),
    st.sampled_from(["A", "AAAA", "TXT", "NS", "TYPE1000"]),
    st.sampled_from([-1, 0]),
    st.booleans(),
    st.sampled_from([TABLE, SIGNED]),
)
def test_negative_responses_match_the_reference_implementation(
    labels: list[str], below: str, rtype: str, edns: int, dnssec: bool, answers: AnswerTable
) -> None:
    name = ".".join([*labels, ""]) + below + "Example.com"
    query = dns.message.make_query(name, rtype, use_edns=edns, want_dnssec=dnssec and edns == 0).to_wire()
    expected = [
        meaning(answer(query, ip_address(HOSTS[0]), answers, now=NOW, draw=draw, secrets=SECRETS))
        for draw in range(10)
    ]
    assert meaning(hot_path(answers).answer(query, HOSTS[0])) in expected


@given(
    st.lists(
        st.tuples(st.integers(0, 5), st.integers(1, 30)), min_size=1, max_size=6, unique_by=lambda w: w[0]
    )
)
def test_interleaving_is_exact_and_even(weights: list[tuple[int, int]]) -> None:
    shares = tuple(sorted(weights))
    order = interleave(shares)
    assert Counter(order) == dict(shares)
    total = len(order)
    for cluster, weight in shares:
        for end in range(total + 1):
            assert abs(order[:end].count(cluster) - end * weight / total) < len(shares)


@settings(max_examples=tries(20))
@given(st.integers(1, 20), st.integers(0, 20), st.integers(0, 200))
def test_shares_are_exact_in_every_cycle_regardless_of_name_case(eu: int, us: int, start: int) -> None:
    answers = table(plan(web=service(route("east", eu=eu, us=us), route("west", us=1))))
    hot = hot_path(answers, start)
    spellings = ["web.shop.example.com", "WEB.shop.example.com", "web.shop.EXAMPLE.com"]
    total = (eu + us) * 2
    seen: Counter[bool] = Counter()
    for turn in range(total):
        query = dns.message.make_query(spellings[turn % 3], "A", use_edns=0 if turn % 2 else -1).to_wire()
        wire = hot.answer(query, "10.1.2.3")
        assert wire is not None
        seen[addresses(dns.message.from_wire(wire))[0] == "203.0.113.11"] += 1
    assert seen[True] == us * 2
    assert seen[False] == eu * 2


def test_rotation_and_counters_survive_a_table_swap_that_does_not_change_the_name() -> None:
    hot = hot_path()
    query = dns.message.make_query("web.shop.example.com", "A").to_wire()
    seen: Counter[str] = Counter()
    for turn in range(10):
        wire = hot.answer(query, "10.1.2.3")
        assert wire is not None
        seen["us" if addresses(dns.message.from_wire(wire)) == ["203.0.113.11"] else "eu"] += 1
        if turn % 3 == 2:
            hot.set_table(table(plan(revision=turn)))
    assert seen == {"eu": 6, "us": 4}
    assert sum(count for (_, _, _, cluster), count in hot.counts() if cluster == "us weighted") == 4


@pytest.mark.faults
def test_floods_of_names_and_options_do_not_grow_memory() -> None:
    hot = hot_path(secrets=ResponderSettings(nsid=b"node-1"))
    base = dns.message.make_query("x.example.com", "A", id=1, use_edns=-1).to_wire()
    steered = dns.message.make_query("web.shop.example.com", "A", id=1, use_edns=-1).to_wire()
    subnet = struct.pack("!BHHIHHHHBB", 0, 41, 1232, 0, 12, 8, 8, 1, 32, 0)
    held = []
    for number in range(60_000):
        label = b"%08x" % number
        hot.answer(base[:12] + b"\x08" + label + base[14:], HOSTS[0])
        cookie = struct.pack("!BHHIHHH", 0, 41, number & 0xFFFF, 0, 12, 10, 8) + label
        hot.answer(steered[:10] + b"\0\1" + steered[12:] + cookie, HOSTS[0])
        hot.answer(steered[:10] + b"\0\1" + steered[12:] + subnet + number.to_bytes(4, "big"), HOSTS[0])
        if number % 20_000 == 19_999:
            held.append(len(gc.get_objects()))
    assert held[2] - held[1] < 1000
    assert len(hot) < CACHE_LIMIT


def test_a_large_rrset_is_cached_in_at_most_64_rotations() -> None:
    """Each cached rotation takes up to 64 KiB in every worker."""
    lines = "".join(f"many A 10.0.{i // 250}.{i % 250}\n" for i in range(3000))
    answers = compile_table(
        [parse_zone(f"@ SOA ns admin 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\n{lines}", "e.test")]
    )
    query = dns.message.make_query("many.e.test", "A", flags=0).to_wire()
    hot = ResponseCache(answers, ResponderSettings(), lambda count: 0)
    replies = {hot.answer(query, HOSTS[0], "tcp") for _ in range(3000)}
    assert 16 <= len(replies) <= 64


@pytest.mark.faults
def test_a_flood_of_edns_variants_does_not_exceed_the_cache_limit() -> None:
    hot = hot_path()
    steered = dns.message.make_query("web.shop.example.com", "A", id=1, use_edns=-1).to_wire()
    for number in range(CACHE_LIMIT + 5000):
        plain = struct.pack("!BHHIH", 0, 41, number & 0xFFFF, (number >> 16) * 0x8000, 0)
        hot.answer(steered[:10] + b"\0\1" + steered[12:] + plain, HOSTS[0])
    assert len(hot) <= CACHE_LIMIT


@st.composite
def client_maps(draw: st.DrawFn) -> ClientMapSpec:
    networks = draw(
        st.lists(
            st.builds(
                lambda address, length: ip_network((address, length), strict=False),
                st.integers(0x0A000000, 0x0A00FFFF),
                st.integers(8, 32),
            ),
            max_size=12,
            unique=True,
        )
    )
    parts: dict[str, list[str]] = {"a": [], "b": [], "c": []}
    for network in networks:
        parts[draw(st.sampled_from("abc"))].append(str(network))
    localities = [
        {"name": name, "locality": {"region": "r"}, "cidrs": cidrs} for name, cidrs in parts.items()
    ]
    return ClientMapSpec.model_validate({"default": "a", "localities": localities})


@given(client_maps(), st.integers(0x0A000000, 0x0A00FFFF))
def test_longest_prefix_and_scope_match_a_naive_search(spec: ClientMapSpec, number: int) -> None:
    compiled = compile_client_map(spec)
    networks = [(ip_network(cidr), part.name) for part in spec.localities for cidr in part.cidrs]

    def naive(address: object) -> str:
        inside = [(network.prefixlen, name) for network, name in networks if address in network]
        return max(inside)[1] if inside else spec.default

    address = ip_address(number)
    assert compiled.names[compiled.locate(address)] == naive(address)
    block = ip_network((number, compiled.scope(address)), strict=False)
    edges = [block.network_address, block.broadcast_address]
    inner = [net.network_address for net, _ in networks if net.network_address in block]
    after = [net.broadcast_address + 1 for net, _ in networks if net.broadcast_address + 1 in block]
    assert {naive(item) for item in [*edges, *inner, *after]} == {naive(address)}
    assert unpack_intervals(32, pack_intervals(compiled.v4)) == compiled.v4


def test_the_nocookie_size_also_limits_queries_without_edns_options() -> None:
    zone = parse_zone(ZONE + "mid TXT " + " ".join(['"' + "a" * 200 + '"'] * 3), "example.com")
    answers = compile_table([zone])
    query = dns.message.make_query("mid.example.com", "TXT", use_edns=0, payload=1232).to_wire()
    for secrets, truncated in ((SECRETS, False), (STRICT, True)):
        found = hot_path(answers, secrets=secrets).answer(query, HOSTS[0])
        assert found == answer(query, ip_address(HOSTS[0]), answers, now=NOW, secrets=secrets)
        assert found is not None
        assert bool(found[2] & 0x02) is truncated
