# SPDX-License-Identifier: Apache-2.0
"""Response rate limiting: rates, slip, windows, kinds, prefixes, exemptions, bounded memory."""

from collections import Counter
from ipaddress import ip_address

import dns.flags
import dns.message
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.dns.answer import ResponderSettings, answer
from gtm.dns.cache.rate_limited import RateLimitedResponder
from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.protocol.cookies import CookieSecrets, make_cookie
from gtm.dns.responder.response_rate_limit import (
    RateLimitAction,
    RateLimiter,
    ResponseKind,
    ResponseRateLimits,
    classify_response,
    client_prefix,
    slip_response,
)
from tests.support.dns import CLIENT, table

TABLE = table()
P, Q = b"\x0a\0\0\0", b"\x0b\0\0\0"
TEN = ResponseRateLimits(answers_per_s=10)


def spend(
    limiter: RateLimiter, count: int, now: float, prefix: bytes = P, name: bytes = b"n"
) -> Counter[str]:
    return Counter(limiter.charge(prefix, ResponseKind.ANSWER, name, now) for _ in range(count))


def test_responses_over_the_rate_are_alternately_dropped_and_truncated() -> None:
    """ISC RRL, slip 2: every second limited response is sent with TC (RFC 2181 section 9)."""
    assert spend(RateLimiter(TEN), 30, 5.0) == {
        RateLimitAction.SEND: 10,
        RateLimitAction.DROP: 10,
        RateLimitAction.SLIP: 10,
    }


@pytest.mark.parametrize(("slip", "slipped"), [(0, 0), (1, 20), (2, 10), (3, 6), (10, 2)])
def test_every_nth_limited_response_is_truncated_instead_of_dropped(slip: int, slipped: int) -> None:
    """RFC 2181 section 9: TC makes a legitimate client retry over TCP."""
    limiter = RateLimiter(ResponseRateLimits(answers_per_s=10, slip=slip))
    assert spend(limiter, 30, 0.0)[RateLimitAction.SLIP] == slipped


def test_an_account_recovers_at_its_rate() -> None:
    """ISC RRL: a limit is a rate, not a ban."""
    limiter = RateLimiter(TEN)
    spend(limiter, 20, 0.0)
    assert spend(limiter, 10, 1.5)[RateLimitAction.SEND] == 0  # paid the debt
    assert spend(limiter, 10, 3.0)[RateLimitAction.SEND] == 10


def test_debt_is_bounded_by_the_window() -> None:
    """ISC RRL: after a flood answers come back within the window."""
    limiter = RateLimiter(TEN)
    spend(limiter, 100_000, 0.0)
    assert spend(limiter, 1, 16.0)[RateLimitAction.SEND] == 1


def test_prefixes_names_and_kinds_have_accounts_of_their_own() -> None:
    """ISC RRL: a victim's neighbours and other names are answered."""
    limiter = RateLimiter(ResponseRateLimits(answers_per_s=1, nxdomain_per_s=1))
    assert spend(limiter, 1, 0.0)[RateLimitAction.SEND] == 1
    assert spend(limiter, 1, 0.0)[RateLimitAction.SEND] == 0
    assert spend(limiter, 1, 0.0, prefix=Q)[RateLimitAction.SEND] == 1
    assert spend(limiter, 1, 0.0, name=b"m")[RateLimitAction.SEND] == 1
    assert limiter.charge(P, ResponseKind.NXDOMAIN, b"n", 0.0) is RateLimitAction.SEND
    assert limiter.charge(P, ResponseKind.ERROR, b"", 0.0) is RateLimitAction.SEND  # unlimited


def test_the_overall_limit_counts_all_kinds_of_responses_together() -> None:
    """ISC RRL: many kinds of responses add up at the victim."""
    limiter = RateLimiter(ResponseRateLimits(all_per_s=5))
    verdicts = [limiter.charge(P, kind, bytes((n,)), 0.0) for n in range(3) for kind in ResponseKind]
    assert verdicts.count(RateLimitAction.SEND) == 5
    assert limiter.counts[ResponseKind.ALL, RateLimitAction.SLIP] == 6


def test_a_victim_stays_limited_through_a_flood_of_other_prefixes_and_memory_is_bounded() -> None:
    limiter = RateLimiter(TEN)
    spend(limiter, 200, 0.0)
    for number in range(120_000):
        limiter.charge(number.to_bytes(4, "big"), ResponseKind.ANSWER, b"n", 0.0)
        if number % 1000 == 0:
            assert limiter.charge(P, ResponseKind.ANSWER, b"n", 0.0) is not RateLimitAction.SEND
    assert len(limiter) <= 40_000


@given(st.lists(st.tuples(st.integers(1, 40), st.floats(0, 3)), max_size=20), st.integers(1, 20))
def test_sent_responses_never_exceed_the_rate_plus_one_burst(
    bursts: list[tuple[int, float]], rate: int
) -> None:
    limiter, now, sent = RateLimiter(ResponseRateLimits(answers_per_s=rate)), 0.0, 0
    for count, pause in bursts:
        now += pause
        sent += spend(limiter, count, now)[RateLimitAction.SEND]
    assert sent <= rate * (int(now) + 1)


@pytest.mark.parametrize(
    ("client", "prefix"),
    [("10.1.2.3", "0a010200"), ("::ffff:10.1.2.3", "0a010200"),
     ("2001:db8:1:2ff::1", "20010db80001020000000000" + "00000000")],
)  # fmt: skip
def test_clients_are_grouped_by_their_24_or_56_bit_prefix(client: str, prefix: str) -> None:
    """ISC RRL: the victim of an attack is a network. Other servers use the same prefix lengths."""
    assert client_prefix(ip_address(client).packed, ResponseRateLimits()).hex() == prefix


@pytest.mark.parametrize(
    ("name", "rtype", "kind", "account"),
    [
        ("www.example.com", "A", ResponseKind.ANSWER, b"\3www\7example\3com\0\0\1"),
        ("WWW.example.com", "A", ResponseKind.ANSWER, b"\3www\7example\3com\0\0\1"),
        ("www.example.com", "MX", ResponseKind.NODATA, b"\3www\7example\3com\0"),
        ("x1.example.com", "A", ResponseKind.NXDOMAIN, b"\7example\3com\0"),
        ("x.child.example.com", "A", ResponseKind.REFERRAL, b"\5child\7example\3com\0"),
        ("big.example.com", "TXT", ResponseKind.ANSWER, b"\3big\7example\3com\0\0\x10"),
        ("x.org", "A", ResponseKind.ERROR, b""),
    ],
)
def test_responses_are_classified_by_kind_and_account(
    name: str, rtype: str, kind: ResponseKind, account: bytes
) -> None:
    """RFC 2308 section 2: NXDOMAIN counts per zone, NODATA per name, and a referral per delegation."""
    wire = answer(dns.message.make_query(name, rtype).to_wire(), CLIENT, TABLE)
    assert wire is not None
    assert classify_response(wire) == (kind, account)


@given(st.binary(min_size=12, max_size=60))
def test_classifying_or_truncating_random_bytes_never_raises(reply: bytes) -> None:
    classify_response(reply)
    slip_response(reply, reply)


@pytest.mark.parametrize("edns", [-1, 0])
def test_a_slipped_response_has_tc_and_no_answer(edns: int) -> None:
    """RFC 2181 section 9: TC and no partial sets."""
    query = dns.message.make_query("www.example.com", "A", use_edns=edns)
    wire = answer(query.to_wire(), CLIENT, TABLE)
    assert wire is not None
    slipped = dns.message.from_wire(slip_response(wire, query.to_wire()))
    assert query.is_response(slipped)
    assert slipped.flags & dns.flags.TC
    assert not slipped.answer
    assert slipped.edns == edns


def limited(limits: ResponseRateLimits, nocookie_size=0) -> tuple[RateLimitedResponder, CookieSecrets]:
    known = CookieSecrets((bytes(16),))
    hot = ResponseCache(TABLE, ResponderSettings(cookies=known, nocookie_size=nocookie_size), lambda _: 0)
    hot.now = 1000.0
    return RateLimitedResponder(hot, limits), known


@pytest.mark.parametrize("nocookie_size", [0, 512])
def test_a_valid_cookie_is_exempt_and_a_bad_one_is_not(nocookie_size) -> None:
    """RFC 7873 section 5.2.3: a valid cookie proves the address."""
    server, known = limited(ResponseRateLimits(answers_per_s=5, slip=0), nocookie_size)
    client, host = bytes(range(8)), "198.51.100.7"
    good = client + make_cookie(client, ip_address(host).packed, 1000.0, known)
    for cookie, least, most in ((good, 50, 50), (client + bytes(16), 5, 5), (client, 0, 0)):
        option = dns.edns.GenericOption("10", cookie)
        query = dns.message.make_query("www.example.com", "A", use_edns=0, options=[option]).to_wire()
        replies = sum(bool(server.answer(query, ip_address(host).packed, 0.0)) for _ in range(50))
        assert least <= replies <= most
    assert server.counts() == (("answer", "drop", 95),)


def test_name_case_and_hosts_of_one_prefix_share_an_account() -> None:
    """RFC 4343 section 2: names are case-insensitive."""
    server, _ = limited(ResponseRateLimits(answers_per_s=5, slip=0))
    sent = 0
    for number in range(50):
        name = "www.example.com" if number % 2 else "wWw.example.com"
        query = dns.message.make_query(name, "A", use_edns=0 if number % 3 else -1).to_wire()
        sent += bool(server.answer(query, bytes((198, 51, 100, number)), 0.0))
    assert sent == 5
