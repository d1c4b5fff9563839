# SPDX-License-Identifier: Apache-2.0
"""The fast paths for static and negative answers match the reference implementation."""

import struct
from ipaddress import ip_address

from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.dns.answer import answer
from gtm.dns.cache.fast_negative import NegativeResponder
from gtm.dns.cache.fast_static import StaticResponder
from gtm.dns.protocol.name import name_from_text
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from tests.property.test_dns_hot import meaning
from tests.support.dns import CLIENT_MAP, ZONE, plan
from tests.support.effort import tries

NESTED = "$TTL 60\n@ SOA n h 1 2 3 4 5\n@ NS n\nn A 192.0.2.9\nwww A 192.0.2.8\nt TXT {long}\n".format(
    long=" ".join(f'"{"x" * 200}"' for _ in range(3))
)
TABLES = [
    compile_table([parse_zone(ZONE, "example.com")], plan(), CLIENT_MAP),
    compile_table(
        [
            parse_zone(ZONE, "example.com"),
            parse_zone(NESTED, "sub.example.com"),
            parse_zone(NESTED, "x.test"),
        ],
        plan(),
        CLIENT_MAP,
    ),
]
NAMES = st.sampled_from(
    ["www", "mail", "ns2", "alias", "web.shop", "down.shop", "big", "caa", "odd", "child", "ns.child", "dn",
     "x.target", "host.wild", "y.wild", "a.b.ent", "b.ent", "n.sub", "www.sub", "t.sub", "sub", "none.sub",
     "none", "none.none", "x.dn", "y.child", "a\\000b"]
)  # fmt: skip


@settings(max_examples=tries(500))
@given(
    st.sampled_from(TABLES),
    NAMES,
    st.sampled_from(["example.com.", "x.test.", "test.", "xexample.com."]),
    st.sampled_from([1, 28, 16, 257, 15, 6, 43, 1000]),
    st.sampled_from([None, (512, 0), (700, 0x8000), (4096, 0), (0, 0x8000), (1232, 0x10000)]),
    st.sampled_from([0, 0x0100, 0x0110, 0x0020, 0x8000, 0x0800]),
    st.sampled_from(["udp", "tcp"]),
)
def test_fast_path_responses_match_the_reference_implementation(
    table: object, name: str, zone: str, qtype: int, opt: tuple[int, int] | None, flags: int, transport: str
) -> None:
    wire = name_from_text(f"{name}.{zone}").lower()
    tail = b"" if opt is None else struct.pack("!BHHIH", 0, 41, *opt, 0)
    head = struct.pack("!HHHHHH", 7, flags, 1, 0, 0, 1 if tail else 0)
    query = head + wire + struct.pack("!HH", qtype, 1) + tail
    expected = answer(query, ip_address("10.1.2.3"), table, transport=transport)  # type: ignore[arg-type]
    found = StaticResponder(table).answer(query, 12 + len(wire), transport)  # type: ignore[arg-type]
    assert found is None or found == (expected, qtype)
    negatives = NegativeResponder(table)  # type: ignore[arg-type]
    for _ in range(2):  # the second time by the zone found last
        absent = negatives.answer(query)
        assert absent is None or meaning(absent[0]) == meaning(expected)


def test_the_static_fast_path_answers_common_queries() -> None:
    for name, qtype in (("ns1", 1), ("mail", 28), ("caa", 257)):
        wire = name_from_text(f"{name}.example.com.")
        query = struct.pack("!HHHHHH", 7, 0x0100, 1, 0, 0, 0) + wire + struct.pack("!HH", qtype, 1)
        assert StaticResponder(TABLES[0]).answer(query, 12 + len(wire), "udp") is not None
