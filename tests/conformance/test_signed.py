# SPDX-License-Identifier: Apache-2.0
"""gtm and Knot sign the same random zones online, and return the same data, signed RRsets and denials.

Each server has its own key, so signatures are compared by what they cover. EXPLAINED must cover every
difference.
"""

import os
import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

import dns.flags
import dns.message
import dns.rdatatype
import dns.rrset
import pytest

from gtm.dns.answer import ResponderSettings, answer
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from tests.conformance.compare import Record, record_of
from tests.conformance.grammar import random_questions, random_zone
from tests.conformance.peers import ask_all, installed, knot
from tests.support.dns import CLIENT
from tests.support.dnssec import active_pair, signed, signer

pytestmark = pytest.mark.integration

SEED = int(os.environ.get("GTM_DNS_SEED", "9824"))
ZONES = int(os.environ.get("GTM_DNS_ZONES", "40"))
QUESTIONS = 40
RRSIG, NSEC = dns.rdatatype.RRSIG, dns.rdatatype.NSEC


@dataclass(frozen=True)
class Signed:
    """A response: its data, which sets are signed (owner, type, labels, original TTL), and names that an NSEC
    speaks of with the types it lists. An NSEC's TTL is the SOA's if that is less (RFC 9077); Knot's isn't."""

    rcode: int
    aa: bool
    data: frozenset[Record]
    covered: frozenset[tuple[str, str, int, int]]
    denied: frozenset[tuple[str, frozenset[str]]]

    @classmethod
    def of(cls, message: dns.message.Message) -> Signed:
        """What a response says in answer and authority."""
        rrsets = [*message.answer, *message.authority]
        return cls(
            rcode=int(message.rcode()),
            aa=bool(message.flags & dns.flags.AA),
            data=frozenset(
                record_of(rrset.name.to_text(), rrset.ttl, rdata)
                for rrset in rrsets
                if rrset.rdtype not in (RRSIG, NSEC)
                for rdata in rrset
            ),
            covered=frozenset(
                (
                    rrset.name.to_text().lower(),
                    dns.rdatatype.to_text(rrset.covers),
                    rdata.labels,
                    0 if rrset.covers == NSEC else rdata.original_ttl,
                )
                for rrset in rrsets
                if rrset.rdtype == RRSIG
                for rdata in rrset
            ),
            denied=frozenset(
                (rrset.name.to_text().lower(), frozenset(rrset[0].to_text().split()[1:]))
                for rrset in rrsets
                if rrset.rdtype == NSEC
            ),
        )


@dataclass(frozen=True)
class Case:
    rtype: str
    ours: Signed
    theirs: Signed


def _any(case: Case) -> bool:
    return case.rtype == "ANY" and bool(case.ours.data) == bool(case.theirs.data)


def _without_made_aliases(case: Case) -> Case:
    """Knot signs the CNAME that it makes from a DNAME; validators don't ask for that (RFC 6672 section
    5.3.1)."""
    made = {entry for entry in case.theirs.covered - case.ours.covered if entry[1] == "CNAME"}
    has_dname = any(record[1] == "DNAME" for record in case.ours.data)
    return (
        replace(case, theirs=replace(case.theirs, covered=case.theirs.covered - made)) if has_dname else case
    )


def _secure_referral(case: Case) -> bool:
    """A delegation with a DS: the set belongs into the referral (RFC 4035 section 3.1.4); Knot's module gives
    an NSEC that says there is one."""
    ds = frozenset(record for record in case.ours.data if record[1] == "DS")
    return bool(ds) and case.ours.data - ds == case.theirs.data and not case.ours.denied


def _insecure_referral(case: Case) -> bool:
    """The NSEC speaks of the delegation (RFC 9824 section 3.4); Knot's often of a name below it."""
    delegated = {record[0] for record in case.ours.data if record[1] == "NS"}
    return case.ours.data == case.theirs.data and {name for name, _ in case.ours.denied} <= delegated


def _missing_name(case: Case) -> bool:
    """Knot answers NXDOMAIN behind a DNAME's alias; compact denial has NOERROR (RFC 9824 section 3.1)."""
    return replace(case.ours, rcode=3) == case.theirs and any(
        "NXNAME" in types for _, types in case.ours.denied
    )


def _fails(case: Case) -> bool:
    """Knot gives an empty error where long names have to be denied, or aliases made of long ones signed."""
    long = any(len(record[0]) > 60 for record in case.ours.data) or any(
        len(n) > 200 for n, _ in case.ours.denied
    )
    return long and not case.theirs.data and not case.theirs.aa


def _overflow(case: Case) -> bool:
    return case.ours.rcode == 6 and case.ours.data <= case.theirs.data


def _long_chain(case: Case) -> bool:
    return len(case.ours.data) > 12 and case.ours.data >= case.theirs.data


EXPLAINED: dict[str, Callable[[Case], bool]] = {
    "ANY is one made-up HINFO": _any,
    "a secure referral has the DS": _secure_referral,
    "an insecure referral speaks of the delegation": _insecure_referral,
    "a missing name is NOERROR": _missing_name,
    "long names are answered, too": _fails,
    "after YXDOMAIN Knot goes on": _overflow,
    "chains end after 16 names": _long_chain,
}


def same(case: Case) -> bool:
    """Bitmaps apart: Knot lists what it was told to for every name, here what there is."""
    names = [frozenset(name for name, _ in side.denied) for side in (case.ours, case.theirs)]
    return names[0] == names[1] and replace(case.ours, denied=frozenset()) == replace(
        case.theirs, denied=frozenset()
    )


@pytest.mark.skipif(not installed("knotd"), reason="Knot is not installed (apt-get install knot)")
def test_signed_responses_match_knot_except_for_explained_differences(tmp_path: Path) -> None:
    rng = random.Random(SEED)
    drafts = [random_zone(rng, f"z{number}.test") for number in range(ZONES)]
    asked = [
        (number, name, rtype, dns.message.make_query(name, rtype, flags=0, want_dnssec=True).to_wire())
        for number, draft in enumerate(drafts)
        for name, rtype in random_questions(rng, draft, QUESTIONS)
    ]
    pairs = [active_pair(draft.origin) for draft in drafts]
    zones = signed([parse_zone(draft.text(), draft.origin) for draft in drafts], pairs)
    tables, secrets = [compile_table([zone]) for zone in zones], ResponderSettings(signer=signer(pairs))
    with knot({draft.origin: draft.text() for draft in drafts}, tmp_path, signs=True) as port:
        responses = ask_all(port, [query for *_, query in asked])
    used: Counter[str] = Counter()
    unexplained = []
    for (number, name, rtype, query), response in zip(asked, responses, strict=True):
        wire = answer(query, CLIENT, tables[number], secrets=secrets)
        assert wire is not None
        ours, theirs = dns.message.from_wire(wire), dns.message.from_wire(response)
        if (ours.flags | theirs.flags) & dns.flags.TC:
            used["truncated"] += 1
            continue
        case = _without_made_aliases(Case(rtype, Signed.of(ours), Signed.of(theirs)))
        if same(case):
            used["same"] += 1
            continue
        row = next((title for title, rule in EXPLAINED.items() if rule(case)), None)
        if row is None:
            unexplained.append(f"{name} {rtype}\ngtm {case.ours}\nknot {case.theirs}")
        used[row or "unexplained"] += 1
    shown = "\n\n".join(unexplained[:4])
    assert not unexplained, f"seed {SEED}: {used}\n{shown}"
    assert used["same"] > len(asked) / 2, used
