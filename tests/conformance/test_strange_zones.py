# SPDX-License-Identifier: Apache-2.0
"""A pathological zone: nested wildcards, dangling aliases and names at the length limit.

If two of BIND, NSD and Knot agree on a response, gtm must give the same response.
"""

from collections import Counter
from pathlib import Path

import dns.message
import dns.name
import pytest

from gtm.dns.answer import answer
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from tests.conformance.compare import Seen, seen
from tests.conformance.peers import ask_all, bind, installed, knot, nsd
from tests.support.dns import CLIENT

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(
        not (installed("named") and installed("nsd") and installed("knotd")),
        reason="needs BIND, NSD and Knot (apt-get install bind9 nsd knot)",
    ),
]

LONG = "l" * 63
ORIGIN = "strange.test"
ZONE = rf"""
$TTL 300
@            3600 SOA ns hostmaster 1 7200 1800 259200 60
             NS    ns
             NS    ns.other.example.
ns           A     127.0.0.1
*            TXT   "top"
             MX    10 mail.anything
cut          NS    ns.cut
ns.cut       A     192.0.2.9
*.below.cut  A     192.0.2.10
d            NS    ns.d
             NS    *.d
*.d          A     192.0.2.11
d            A     192.0.2.12
             TXT   "occluded"
sibling      NS    ns.d
indirect     NS    h.glue
*.glue       A     192.0.2.13
a.*.b        A     192.0.2.14
*.b          A     192.0.2.15
*.c          CNAME x.*.c
to-wildcard  CNAME foo.b
to-nothing   CNAME nothing.ns
to-cut       CNAME d
below-cut    CNAME x.d
to-apex      CNAME @
to-ent       CNAME ent
x.y.ent      A     192.0.2.16
dn           DNAME b
             A     192.0.2.17
dn-nothing   DNAME nx.ns
dn-self      DNAME dn-self.ent
dn-root      DNAME .
dn-dn        DNAME dn
dn-cut       DNAME d
dn-long      DNAME {LONG}.{LONG}.{LONG}
\000x\.y\255 A     192.0.2.18
\042         TXT   "an escaped star is one"
srv          SRV   1 2 3 h.srv
             SRV   1 2 4 x.d
             SRV   1 2 5 .
"""
NAMES = rf"""
@ q x.q ns x.ns * \042 cut x.cut ns.cut x.below.cut d x.d ns.d *.d sibling indirect b x.b *.b a.*.b x.*.b
a.x.b q.a.*.b y.x.*.b x.c *.c x.*.c a.b.c to-wildcard to-nothing to-cut below-cut to-apex to-ent
ent y.ent x.y.ent q.ent q.y.ent z.x.y.ent dn x.dn x.y.dn a.*.dn x.dn-nothing x.dn-self x.dn-root
x.dn-dn a.x.dn-dn x.dn-cut dn-cut x.dn-long
{LONG}.dn-long \000x\.y\255 \000X\.Y\255 \000x.y\255 srv X.DN x.Cut
""".split()
TYPES = ("A", "NS", "SOA", "CNAME", "DNAME", "MX", "TXT", "SRV", "DS", "AAAA", "TYPE1000")


def core(response: Seen) -> tuple[object, ...]:
    """Without what servers may add: additional data, and the zone's NS records beside an answer."""
    extra = {record for record in response.authority if response.answer and record[1] == "NS"}
    return response.rcode, response.aa, response.tc, response.answer, response.authority - extra


def test_responses_match_the_majority_of_bind_nsd_and_knot(tmp_path: Path) -> None:
    table = compile_table([parse_zone(ZONE, ORIGIN)])
    origin = dns.name.from_text(ORIGIN)
    asked = [(name, rtype) for name in NAMES for rtype in TYPES]
    queries = [
        dns.message.make_query(dns.name.from_text(name, origin), rtype, flags=0, use_edns=0).to_wire()
        for name, rtype in asked
    ]
    theirs = []
    for server in (bind, nsd, knot):
        folder = tmp_path / server.__name__
        folder.mkdir()
        with server({ORIGIN: ZONE}, folder) as port:
            theirs.append([core(seen(wire)) for wire in ask_all(port, queries)])
    agreed, wrong = 0, []
    for question, query, *found in zip(asked, queries, *theirs, strict=True):
        wire = answer(query, CLIENT, table)
        assert wire is not None
        verdict, votes = Counter(found).most_common(1)[0]
        agreed += votes > 1
        if votes > 1 and core(seen(wire)) != verdict:
            wrong.append(f"{question}\n gtm {core(seen(wire))}\n they {verdict}")
    assert not wrong, "\n".join(wrong)
    assert agreed > 0.98 * len(asked)
