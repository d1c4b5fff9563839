# SPDX-License-Identifier: Apache-2.0
"""Which zones gtm, NSD and Knot reject. gtm rejects what either does, except out-of-zone records."""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from pathlib import Path

import dns.message
import dns.rcode
import pytest

from gtm.dns.zone import ZoneError, parse_zone
from tests.conformance.peers import ask_all, installed, knot, nsd

pytestmark = pytest.mark.integration

BASE = "$TTL 60\n@ SOA ns admin 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\n"
REFUSED, SERVED = "refused", "served"
# name: (lines, gtm, NSD, Knot)
CASES = {
    "cname-beside-data": ("c CNAME a\nc TXT x", REFUSED, REFUSED, REFUSED),
    "two-cnames": ("c CNAME a\nc CNAME b", REFUSED, REFUSED, REFUSED),
    "below-dname": ("d DNAME a\nx.d TXT x", REFUSED, REFUSED, REFUSED),
    "two-dnames": ("d DNAME a\nd DNAME b", REFUSED, REFUSED, REFUSED),
    "dname-and-cname": ("x DNAME a\nx CNAME b", REFUSED, REFUSED, REFUSED),
    "dname-and-ns": ("x DNAME a\nx NS b", REFUSED, SERVED, REFUSED),
    "out-of-zone": ("x.other. A 192.0.2.1", SERVED, REFUSED, SERVED),
    "soa-below": ("x SOA a b 1 2 3 4 5", REFUSED, REFUSED, SERVED),
    "two-soas": ("@ SOA a b 1 2 3 4 5", REFUSED, REFUSED, SERVED),
    "duplicate": ("x A 192.0.2.1\nx A 192.0.2.1", SERVED, SERVED, SERVED),
    "ttls-differ": ("x 30 A 192.0.2.1\nx 20 A 192.0.2.2", SERVED, SERVED, SERVED),
    "no-glue": ("x NS ns.x", SERVED, SERVED, SERVED),
    "ns-is-cname": ("x NS c\nc CNAME ns", SERVED, SERVED, SERVED),
    "cname-loop": ("x CNAME y\ny CNAME x", SERVED, SERVED, SERVED),
    "dname-loop": ("x DNAME a.x", SERVED, SERVED, SERVED),
    "wildcard-ns": ("*.x NS ns", SERVED, SERVED, SERVED),
}
WHOLE = {
    "no-soa": ("$TTL 60\n@ NS ns.x.", REFUSED, REFUSED, REFUSED),
    "no-ns": (  # a zone without servers can't be delegated to; BIND refuses it, NSD and Knot don't
        "$TTL 60\n@ SOA ns admin 1 2 3 4 5\nx A 192.0.2.1", REFUSED, SERVED, SERVED
    ),
}  # fmt: skip
TEXTS = {f"{name}.test": f"{BASE}{case[0]}\n" for name, case in CASES.items()} | {
    f"{name}.test": f"{case[0]}\n" for name, case in WHOLE.items()
}
VERDICTS = {f"{name}.test": case[1:] for name, case in (CASES | WHOLE).items()}


@pytest.mark.parametrize("origin", TEXTS)
def test_gtm_rejects_a_questionable_zone_or_loads_it_with_a_warning(origin: str) -> None:
    try:
        zone = parse_zone(TEXTS[origin], origin)
    except ZoneError:
        verdict = REFUSED
    else:
        verdict = SERVED
        assert zone.warnings, "what is served all the same is warned about"
    assert verdict == VERDICTS[origin][0]


@pytest.mark.parametrize(
    ("column", "program", "server"),
    [
        pytest.param(1, "nsd", nsd, marks=pytest.mark.skipif(not installed("nsd"), reason="no NSD")),
        pytest.param(2, "knotd", knot, marks=pytest.mark.skipif(not installed("knotd"), reason="no Knot")),
    ],
)  # fmt: skip
def test_nsd_and_knot_reject_the_expected_zones(
    column: int,
    program: str,
    server: Callable[[Mapping[str, str], Path], AbstractContextManager[int]],
    tmp_path: Path,
) -> None:
    """The table records their behaviour. If a new version differs, review gtm's behaviour too."""
    queries = [dns.message.make_query(origin, "SOA").to_wire() for origin in TEXTS]
    with server(TEXTS, tmp_path) as port:
        responses = ask_all(port, queries)
    found = {
        origin: SERVED if dns.message.from_wire(wire).rcode() == dns.rcode.NOERROR else REFUSED
        for origin, wire in zip(TEXTS, responses, strict=True)
    }
    assert found == {origin: verdicts[column] for origin, verdicts in VERDICTS.items()}, program
