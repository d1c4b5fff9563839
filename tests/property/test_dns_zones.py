# SPDX-License-Identifier: Apache-2.0
"""Any zone file either loads or fails with a list of errors, and a loaded zone answers every query."""

from ipaddress import ip_address

import dns.message
from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.dns.answer import answer
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.rdata.parser import TYPE_NUMBERS
from gtm.dns.table import compile_table
from gtm.dns.zone import ZoneError, parse_zone
from gtm.dns.zones.generate import MAX_GENERATED_RECORDS, GenerateError, expand_generate
from gtm.dns.zones.zonefile import split_fields

HEAD = "$TTL 60\n@ SOA ns admin 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\n"
NAMES = st.sampled_from(["@", "a", "b", "a.b", "*", "*.b", "ns", "c.*.b", "\\000", "o.test.", ""])
WORDS = st.one_of(
    NAMES,
    st.sampled_from(sorted(TYPE_NUMBERS)),
    st.sampled_from(["IN", "CH", "1h", "0", "10", "65536", "192.0.2.1", "2001:db8::1"]),
    st.sampled_from(['"x y"', "(", ")", ";", "\\#", "\\", '"']),
    st.sampled_from(["$ORIGIN", "$TTL", "$INCLUDE", "$GENERATE", "1-3", "x$", "${1,2,x}", "alpn=h2", "."]),
    st.text(alphabet='ab01.\\"$;()*-_=:/\t', max_size=8),
)  # fmt: skip
LINES = st.lists(st.lists(WORDS, min_size=1, max_size=7).map(" ".join), max_size=6)
QUERIES = [
    dns.message.make_query(name, rtype, use_edns=0, want_dnssec=True).to_wire()
    for name in ("e.test", "a.e.test", "x.y.b.e.test", "c.x.b.e.test", "\\000.e.test")
    for rtype in ("A", "ANY", "NS", "HTTPS", "DS", "CNAME", "SRV", "MX")
]


@settings(deadline=None)
@given(LINES, LINES)
def test_any_zone_file_is_rejected_or_answers_every_query(lines: list[str], included: list[str]) -> None:
    """The included file is fuzzed too, and the table round-trips through its binary form."""
    text = HEAD + "\n".join(lines) + "\n$INCLUDE more\n"
    try:
        zone = parse_zone(text, "e.test", include=lambda _: "\n".join(included))
    except ZoneError as error:
        assert all(fault.startswith("e.test. ") for fault in error.faults)  # noqa: PT017
        return
    assert all(warning.startswith("e.test. ") for warning in zone.warnings)
    table = AnswerTable.from_bytes(compile_table([zone]).to_bytes())
    for query in QUERIES:
        for transport in ("udp", "tcp"):
            wire = answer(query, ip_address("192.0.2.9"), table, transport=transport)
            assert wire is not None
            dns.message.from_wire(wire)


@given(st.text(alphabet="0123456789-/ $,{}dxnN\\ab", max_size=40))
def test_any_generate_line_is_bounded(text: str) -> None:
    try:
        count = sum(1 for _ in expand_generate(split_fields(text)))
    except GenerateError, ValueError:
        return
    assert count <= MAX_GENERATED_RECORDS
