# SPDX-License-Identifier: Apache-2.0
"""No input causes an unexpected exception, and every response is well-formed."""

from ipaddress import ip_address

import dns.edns
import dns.message
from hypothesis import example, given
from hypothesis import strategies as st

from gtm.dns.answer import ResponderSettings, answer
from gtm.dns.answer_table.table import AnswerTable, AnswerTableError
from gtm.dns.table import compile_table
from gtm.dns.tools.client import QueryFailed, parse_reply
from gtm.dns.zone import ZoneError, parse_zone
from tests.support.dns import CLIENT_MAP, ZONE, plan, table
from tests.support.dnssec import active_pair, signed, signer

TABLE = table()
PAIRS = [active_pair("example.com")]
SIGNED = compile_table(signed([parse_zone(ZONE, "example.com")], PAIRS), plan(), CLIENT_MAP)
SIGNER = signer(PAIRS)
NAMES = [
    "example.com", "web.shop.example.com", "x.wild.example.com", "x.dn.example.com", "loop1.example.com",
    "child.example.com", "other.test", "big.example.com", "f.x.w2.example.com", "gone.example.com", ".",
]  # fmt: skip
TYPES = ["A", "AAAA", "ANY", "SOA", "NS", "DS", "TXT", "HTTPS", "AXFR", "TYPE128", "TYPE0", "OPT"]
CLIENTS = st.one_of(st.ip_addresses(v=4), st.ip_addresses(v=6))


@st.composite
def queries(draw: st.DrawFn) -> bytes:
    """Valid queries of every kind, then mutated: bytes changed, cut off or added."""
    options: list[dns.edns.Option] = draw(
        st.lists(
            st.one_of(
                st.builds(
                    dns.edns.GenericOption,
                    st.sampled_from(["3", "8", "10", "11", "12", "100"]),
                    st.binary(max_size=24),
                ),
                st.just(dns.edns.ECSOption("10.1.2.0", 24)),
            ),
            max_size=3,
        )
    )
    query = dns.message.make_query(
        draw(st.sampled_from(NAMES)),
        draw(st.sampled_from(TYPES)),
        use_edns=draw(st.sampled_from([-1, 0, 1])),
        ednsflags=draw(st.sampled_from([0, 0x8000, 0xC000])),
        options=options,
    )
    wire = bytearray(query.to_wire())
    for _ in range(draw(st.integers(0, 4))):
        wire[draw(st.integers(0, len(wire) - 1))] = draw(st.integers(0, 255))
    cut = draw(st.integers(0, len(wire)))
    return bytes(wire[:cut] if draw(st.booleans()) else wire) + draw(st.binary(max_size=8))


def check(query: bytes, wire: bytes | None, transport: str) -> None:
    if wire is None:
        assert len(query) < 12 or query[2] & 0x80
        return
    assert wire[:2] == query[:2]
    assert wire[2] & 0x80
    assert len(wire) <= (1232 if transport == "udp" else 65535)
    dns.message.from_wire(wire)


@given(st.binary(max_size=300), CLIENTS, st.sampled_from(["udp", "tcp"]), st.integers(0, 1000))
@example(b"\0" * 12, ip_address("192.0.2.1"), "udp", 0)
def test_random_bytes_get_a_well_formed_response_or_none(
    query: bytes, client: object, transport: str, draw: int
) -> None:
    check(query, answer(query, client, TABLE, transport=transport, draw=draw), transport)  # type: ignore[arg-type]


@given(queries(), CLIENTS, st.sampled_from(["udp", "tcp"]), st.integers(0, 1000))
def test_mutated_queries_get_a_well_formed_response_or_none(
    query: bytes, client: object, transport: str, draw: int
) -> None:
    secrets = ResponderSettings(nsid=b"n", signer=SIGNER)
    for answers in (TABLE, SIGNED, TABLE.with_servfail()):
        wire = answer(query, client, answers, transport=transport, draw=draw, secrets=secrets)  # type: ignore[arg-type]
        check(query, wire, transport)


@given(st.binary(max_size=400))
def test_parsing_a_random_response_raises_only_query_failed(wire: bytes) -> None:
    try:
        parse_reply(wire)
    except QueryFailed:
        pass


@given(st.text(alphabet='ab.\\"();$@ \t\n0129AINSOCNMETX#*', max_size=120))
def test_random_zone_text_parses_or_raises_zone_error(text: str) -> None:
    try:
        parse_zone(ZONE + text, "example.com")
    except ZoneError as error:
        faults = error.faults
    else:
        return
    assert faults


@given(st.data())
def test_corrupt_tables_are_rejected(data: st.DataObject) -> None:
    whole = TABLE.to_bytes()
    damaged = bytearray(whole)
    damaged[data.draw(st.integers(0, len(whole) - 1))] ^= data.draw(st.integers(1, 255))
    try:
        found = AnswerTable.from_bytes(bytes(damaged))
    except AnswerTableError:
        return
    assert (
        found.digest == TABLE.digest or found.not_ready
    )  # the serial and that flag stand outside the checksum
