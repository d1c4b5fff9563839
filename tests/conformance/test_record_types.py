# SPDX-License-Identifier: Apache-2.0
"""gtm, NSD and Knot load every record type from the same zone file, and serve the same data.

UNREAD lists the types that a server's version cannot parse, which are skipped for that server.
"""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from pathlib import Path

import dns.flags
import dns.message
import dns.rdatatype
import pytest

from gtm.dns.answer import answer
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from tests.conformance.compare import seen
from tests.conformance.peers import ask_all, installed, knot, nsd
from tests.support.dns import CLIENT
from tests.unit.dns.rdata.test_parser import EXAMPLES

pytestmark = pytest.mark.integration

ORIGIN = "example.test"
HEAD = "$TTL 60\n@ SOA ns admin 1 2 3 4 5\n@ NS ns\nns A 192.0.2.53\n"
UNREAD: dict[str, frozenset[str]] = {
    "nsd": frozenset(("GPOS", "AMTRELAY", "HIP", "NINFO", "WALLET", "RESINFO")),  # 4.6
    "knotd": frozenset(  # 3.2
        ("DLV", "PX", "X25", "ISDN", "GPOS", "NSAP", "AMTRELAY", "HIP", "NINFO", "AVC", "WALLET", "RESINFO")
    ),
}
UNREAD_PARAMETER = "dohpath"  # of SVCB, by Knot 3.2
NOT_SERVED_ALONE = frozenset(
    ("SOA", "NS", "DS", "CDS", "CDNSKEY", "RRSIG", "NSEC", "NSEC3", "NSEC3PARAM", "SIG", "NXT")
)
"""Types that make a zone signed or a cut, or stand at the apex only."""


def cases(program: str) -> list[tuple[str, str, str]]:
    """Owner, type and text of what this server reads."""
    left_out = UNREAD[program] | NOT_SERVED_ALONE
    return [
        (f"t{number}", rtype, text)
        for number, (rtype, text) in enumerate(EXAMPLES)
        if rtype not in left_out and not (program == "knotd" and UNREAD_PARAMETER in text)
    ]


@pytest.mark.parametrize(
    ("program", "server"),
    [
        pytest.param("nsd", nsd, marks=pytest.mark.skipif(not installed("nsd"), reason="no NSD")),
        pytest.param("knotd", knot, marks=pytest.mark.skipif(not installed("knotd"), reason="no Knot")),
    ],
)
def test_every_record_type_is_served_as_by_nsd_and_knot(
    program: str,
    server: Callable[[Mapping[str, str], Path], AbstractContextManager[int]],
    tmp_path: Path,
) -> None:
    found = cases(program)
    text = HEAD + "".join(f"{owner} {rtype} {data}\n" for owner, rtype, data in found)
    table = compile_table([parse_zone(text, ORIGIN)])
    queries = [
        dns.message.make_query(f"{owner}.{ORIGIN}", rtype, use_edns=0, payload=1232).to_wire()
        for owner, rtype, _ in found
    ]
    with server({ORIGIN: text}, tmp_path) as port:
        responses = ask_all(port, queries)
    wrong = []
    for (owner, rtype, data), query, response in zip(found, queries, responses, strict=True):
        wire = answer(query, CLIENT, table)
        assert wire is not None
        ours, theirs = seen(wire), seen(response)
        if ours.answer != theirs.answer or not ours.answer:
            wrong.append(f"{owner} {rtype} {data}:\n{ours.show()}\n{theirs.show()}")
    assert not wrong, "\n".join(wrong)
