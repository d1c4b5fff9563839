# SPDX-License-Identifier: Apache-2.0
"""With rate limits, the compiled loop sends, slips and drops the same responses as Python alone."""

import random
import socket
import struct
import time
from contextlib import suppress
from ipaddress import ip_address
from itertools import product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.dns.answer import ResponderSettings
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.cache.rate_limited import RateLimitedResponder
from gtm.dns.config import ServerOptions
from gtm.dns.native.loop import CompiledLoop, CompiledRateLimiter, load_loop
from gtm.dns.protocol.cookies import make_cookie
from gtm.dns.protocol.name import name_from_text
from gtm.dns.responder.response_rate_limit import RateLimiter, ResponseKind, ResponseRateLimits
from gtm.native.build import NotBuilt
from tests.property.test_dns_native import (
    CLIENT_COOKIE,
    COOKIES,
    HOSTS,
    LIBRARY,
    NOW,
    SECRETS,
    TABLES,
    Pair,
    some_query,
)
from tests.support.effort import tries

CLIENTS = (*HOSTS, "10.1.2.200", "10.1.3.3", "2001:db8:e:80::1", "::ffff:10.1.2.3", "a01:203::")
RATES = st.sampled_from((0, 1, 2, 5, 2**31 - 1))
LIMITS = st.builds(
    ResponseRateLimits,
    answers_per_s=RATES,
    nodata_per_s=RATES,
    nxdomain_per_s=RATES,
    referrals_per_s=RATES,
    errors_per_s=RATES,
    all_per_s=st.sampled_from((0, 0, 7, 30)),
    slip=st.integers(0, 3),
    window_s=st.sampled_from((0, 1, 3, 2**31 - 1)),
    v4_prefix=st.sampled_from((0, 9, 23, 24, 25, 32)),
    v6_prefix=st.sampled_from((0, 24, 45, 56, 57, 128)),
)


class LimitedPair:
    """Python alone, and Python behind the compiled loop, with the same limits."""

    def __init__(self, table: AnswerTable, secrets: ResponderSettings, limits: ResponseRateLimits) -> None:
        self.pair = pair = Pair(table, secrets, 1)
        self.alone = RateLimitedResponder(pair.alone, limits)
        self.behind = RateLimitedResponder(pair.behind, limits, CompiledRateLimiter(pair.loop, limits))

    def ask(self, query: bytes, host: str, second: int) -> bytes | None:
        """Compare both responses, and return the compiled loop's own."""
        compiled = self.pair.loop.answer(query, ip_address(host).packed, NOW, second)
        found = self.behind.answer(query, host, second + 0.5) if compiled is None else compiled or None
        assert found == self.alone.answer(query, host, second + 0.5), query.hex()
        return compiled

    def agree_on_counts(self) -> None:
        self.pair.agree_on_counts()
        assert sorted(self.alone.counts()) == sorted(self.behind.counts())


def query_for(name: str, qtype: int = 1, flags: int = 0, cookie: bytes = b"") -> bytes:
    option = struct.pack("!HH", 10, len(cookie)) + cookie if cookie else b""
    question = name_from_text(name + ".example.com.") + struct.pack("!HH", qtype, 1)
    opt = struct.pack("!BHHIH", 0, 41, 1232, flags, len(option)) + option
    return struct.pack("!HHHHHH", 1, 0, 1, 0, 0, 1) + question + opt


@settings(max_examples=tries(40))
@given(st.integers(0, 1 << 32), st.sampled_from(TABLES), st.sampled_from(SECRETS), LIMITS)
def test_rate_limited_responses_and_counters_match_python(
    seed: int, table: AnswerTable, secrets: ResponderSettings, limits: ResponseRateLimits
) -> None:
    chance, second = random.Random(seed), 1000
    limited = LimitedPair(table, secrets, limits)
    hosts = chance.sample(CLIENTS, 4)
    queries = [some_query(chance, hosts[0]) for _ in range(25)]
    for turn in range(300):
        second += chance.choice((1, 1, 2, 20, -1)) if chance.random() < 0.02 else 0
        limited.ask(chance.choice(queries), chance.choice(hosts), second)
        if turn == 150:  # accounts outlive a table
            limited.pair.alone.set_table(table.with_serial(9))
            limited.pair.behind.set_table(table.with_serial(9))
    limited.agree_on_counts()


@pytest.mark.parametrize(
    ("kind", "table", "query"),
    [
        ("answer", TABLES[0], query_for("one")),
        ("answer", TABLES[4], query_for("one", flags=0x8000)),
        ("nodata", TABLES[0], query_for("one", 16)),
        ("nodata", TABLES[4], query_for("one", 16, 0x8000)),
        ("nxdomain", TABLES[0], query_for("none")),
    ],
    ids=["answer", "signed answer", "nodata", "signed nodata", "nxdomain"],
)
def test_the_compiled_loop_sends_drops_and_slips(kind: str, table: AnswerTable, query: bytes) -> None:
    limited = LimitedPair(
        table, SECRETS[0], ResponseRateLimits(answers_per_s=2, nodata_per_s=2, nxdomain_per_s=2)
    )
    _, sent, dropped, slipped = (limited.ask(query, HOSTS[0], 5) for _ in range(4))
    assert sent
    assert not sent[2] & 0x02
    assert dropped == b""
    assert slipped
    assert slipped[2] & 0x02
    assert sorted(limited.behind.counts()) == [(kind, "drop", 1), (kind, "slip", 1)]


def test_nonexistent_names_share_their_zones_account_between_c_and_python() -> None:
    limited = LimitedPair(TABLES[0], SECRETS[0], ResponseRateLimits(nxdomain_per_s=2, slip=0))
    assert limited.ask(query_for("a\\000b"), HOSTS[0], 5) is None  # only Python parses a zero byte
    assert limited.ask(query_for("none"), HOSTS[0], 5)
    assert limited.ask(query_for("x.NONE"), HOSTS[0], 5) == b""


def test_a_valid_cookie_is_exempt() -> None:
    limited = LimitedPair(TABLES[0], SECRETS[0], ResponseRateLimits(all_per_s=1, slip=0))
    cookie = CLIENT_COOKIE + make_cookie(CLIENT_COOKIE, ip_address(HOSTS[0]).packed, NOW, COOKIES)
    query = query_for("one", cookie=cookie)
    assert all(limited.ask(query, HOSTS[0], 5) for _ in range(5))
    assert [bool(limited.ask(query, HOSTS[1], 5)) for _ in range(2)] == [True, False]


def test_a_flood_evicts_the_same_accounts_as_in_python() -> None:
    limits, chance = ResponseRateLimits(answers_per_s=1, slip=3), random.Random(1)
    python, compiled = RateLimiter(limits), CompiledRateLimiter(CompiledLoop(LIBRARY, 7), limits)
    for _ in range(90_000):
        charge = (chance.randrange(60_000).to_bytes(4, "big"), ResponseKind.ANSWER, b"\0\0\1", 5.0)
        assert compiled.charge(*charge) is python.charge(*charge)
    assert compiled.counts == python.counts


@pytest.mark.parametrize("rate", [2**31, 2**40])
def test_a_limit_beyond_the_range_of_c_leaves_the_worker_in_python(rate: int) -> None:
    with pytest.raises(NotBuilt, match="rate limit settings only up to"):
        load_loop(ServerOptions(rates=ResponseRateLimits(answers_per_s=rate)))


@settings(max_examples=tries(20))
@given(st.integers(0, 1 << 32), st.sampled_from(TABLES), st.sampled_from(SECRETS), st.integers(0, 3))
def test_a_batch_is_answered_and_limited_like_single_queries(
    seed: int, table: AnswerTable, secrets: ResponderSettings, slip: int
) -> None:
    """The socket loop reads the real clock, so an attempt that crosses a second is repeated."""
    chance, host = random.Random(seed), "127.0.0.1"
    limits = ResponseRateLimits(answers_per_s=3, nodata_per_s=2, nxdomain_per_s=4, all_per_s=40, slip=slip)
    known = [some_query(chance, host) for _ in range(25)]
    queries = [number.to_bytes(2, "big") + chance.choice(known)[2:] for number in range(100)]
    for _ in range(20):
        single, batched = Pair(table, secrets, 1), Pair(table, secrets, 1)
        limiters = [CompiledRateLimiter(pair.loop, limits) for pair in (single, batched)]
        for pair, query in product((single, batched), known * 3):  # fills the answer caches
            pair.behind.answer(query, host)
        second = int(time.monotonic())
        responses, declined = serve_together(batched.loop, queries)
        if int(time.monotonic()) == second:
            break
    expected = [single.loop.answer(query, ip_address(host).packed, NOW, second) for query in queries]
    assert responses == [response for response in expected if response]
    assert declined == [query for query, response in zip(queries, expected, strict=True) if response is None]
    assert limiters[0].counts == limiters[1].counts
    assert dict(single.behind.counts()) == dict(batched.behind.counts())


def serve_together(loop: CompiledLoop, queries: list[bytes]) -> tuple[list[bytes], list[bytes]]:
    """Queue all queries on a socket and serve it. Return the responses and the queries left to Python."""
    responses, declined, drained = [], [], False
    with socket.socket(type=socket.SOCK_DGRAM) as server, socket.socket(type=socket.SOCK_DGRAM) as client:
        server.bind(("127.0.0.1", 0))
        client.connect(server.getsockname())
        for query in queries:
            client.send(query)
        while not drained:
            unhandled, drained = loop.serve(server.fileno(), NOW)
            declined += [query for query, _ in unhandled]
        with suppress(BlockingIOError):
            while True:
                responses.append(client.recv(4096, socket.MSG_DONTWAIT))
    return responses, declined
