# SPDX-License-Identifier: Apache-2.0
"""gtm, NSD and Knot get the same random zones and queries. EXPLAINED must cover every difference.

Failures are reproducible: GTM_DNS_SEED sets the random seed, and GTM_DNS_ZONES the number of zones.
"""

import os
import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

import dns.exception
import dns.message
import pytest

from gtm.dns.answer import answer
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.protocol.message import question_from_wire
from gtm.dns.responder.lookup import lookup
from gtm.dns.table import compile_table
from gtm.dns.zone import Zone, ZoneError, parse_zone
from tests.conformance.compare import Record, Seen, seen
from tests.conformance.grammar import random_questions, random_zone
from tests.conformance.peers import ask_all, installed, knot, nsd
from tests.support.dns import CLIENT

pytestmark = pytest.mark.integration

SEED = int(os.environ.get("GTM_DNS_SEED", "4592"))
ZONES = int(os.environ.get("GTM_DNS_ZONES", "80"))
QUESTIONS = 40


@dataclass(frozen=True)
class Case:
    """One query and the responses of both servers."""

    name: str
    rtype: str
    ours: Seen
    theirs: Seen
    apex_servers: frozenset[str]
    room: int


def _apex_ns(case: Case) -> Case:
    """NSD adds the zone's NS records and their addresses to positive answers."""
    if not case.ours.answer:
        return case
    extra = {record for record in case.theirs.authority - case.ours.authority if record[1] == "NS"}
    own = {r for r in case.theirs.additional - case.ours.additional if r[0] in case.apex_servers}
    theirs = replace(
        case.theirs,
        authority=case.theirs.authority - extra,
        additional=case.theirs.additional - own,
    )
    return replace(case, theirs=theirs)


def _referral_behind_alias(case: Case) -> bool:
    ours = replace(case.ours, authority=frozenset(), additional=frozenset())
    return bool(case.ours.answer) and _has(case.ours.authority, "NS") and ours == _bare(case.theirs)


def _bare(response: Seen) -> Seen:
    return replace(response, authority=frozenset(), additional=frozenset())


def _has(records: frozenset[Record], rtype: str) -> bool:
    return any(record[1] == rtype for record in records)


def _ds_of_unsigned_zone(case: Case) -> bool:
    rest = frozenset(record for record in case.ours.authority if record[1] != "DS")
    return case.theirs == replace(case.ours, authority=rest)


def _occluded_additional(case: Case) -> bool:
    return case.theirs == replace(case.ours, additional=case.theirs.additional) and (
        case.theirs.additional < case.ours.additional and bool(case.ours.answer)
    )


def _service_addresses(case: Case) -> bool:
    fewer = case.theirs.additional <= case.ours.additional
    return case.rtype in ("SVCB", "HTTPS") and fewer and _bare(case.ours) == _bare(case.theirs)


def _wildcard_owner(case: Case) -> bool:
    named = frozenset(record for record in case.theirs.additional if not record[0].startswith("*"))
    return case.theirs.additional != named and named <= case.ours.additional


def _repeats_the_answer(case: Case) -> bool:
    more = case.theirs.additional - case.ours.additional
    return more <= case.ours.answer and _bare(case.ours) == _bare(case.theirs)


def _negative_without_soa(case: Case) -> bool:
    theirs = case.theirs
    return case.ours.tc and not theirs.authority and case.ours.rcode == theirs.rcode and case.room < 512


def _truncated(case: Case) -> bool:
    return case.ours.tc and case.theirs.tc


def _tight(case: Case) -> bool:
    """Their response is truncated and ours isn't, or left out addresses that just fitted into ours."""
    if case.theirs.tc and not case.ours.tc:
        return case.theirs.answer <= case.ours.answer and case.theirs.authority <= case.ours.authority
    rest = replace(case.ours, additional=case.theirs.additional)
    return case.theirs == rest and case.theirs.additional < case.ours.additional and case.room < 200


def _any(case: Case) -> bool:
    if case.rtype != "ANY" or case.ours.aa != case.theirs.aa:
        return False
    return case.ours.rcode == case.theirs.rcode and bool(case.ours.answer) == bool(case.theirs.answer)


def _goes_on_after_overflow(case: Case) -> bool:
    return case.ours.rcode == 6 and case.ours.answer <= case.theirs.answer


def _long_chain(case: Case) -> bool:
    return len(case.ours.answer) > 12 and _has(case.ours.answer, "CNAME")


Rule = Callable[[Case], bool]
EXPLAINED: dict[str, dict[str, Rule]] = {
    "nsd": {
        "with DO a referral has the DS set (RFC 4035 section 3.1.4); NSD leaves it out of unsigned zones": (
            _ds_of_unsigned_zone
        ),
        "ANY is one made-up HINFO (RFC 8482 section 4.2); NSD gives all sets": _any,
        "behind an alias NSD leaves out the referral that RFC 1034 section 4.3.2 step 3b copies": (
            _referral_behind_alias
        ),
        "SVCB and HTTPS bring addresses and next records of their targets (RFC 9460 section 4.1)": (
            _service_addresses
        ),
        "addresses of MX and SRV targets below a delegation are given, as Knot does; NSD doesn't": (
            _occluded_additional
        ),
        "truncated: empty sections here, what fitted there (RFC 2181 section 9)": _truncated,
        "NSD's positive answers are longer by the zone's NS records, so truncated sooner": _tight,
        "chains end after 16 names here; NSD has another bound": _long_chain,
    },
    "knot": {
        "with DO a referral has the DS set (RFC 4035 section 3.1.4); Knot leaves it out of unsigned zones": (
            _ds_of_unsigned_zone
        ),
        "ANY is one made-up HINFO (RFC 8482 section 4.2); Knot gives all sets": _any,
        "truncated: empty sections here, what fitted there (RFC 2181 section 9)": _truncated,
        "targets of SVCB below a delegation, and `.` as the owner, have their addresses given": (
            _service_addresses
        ),
        "Knot gives addresses from a wildcard under the wildcard's own name": _wildcard_owner,
        "Knot adds an SVCB set again that leads to its own name; it is in the answer already": (
            _repeats_the_answer
        ),
        "where the SOA of a negative answer doesn't fit, Knot leaves it out; here that is truncation": (
            _negative_without_soa
        ),
        "Knot compresses fewer names, so truncates and leaves out sooner": _tight,
        "after YXDOMAIN Knot goes on with the name that is too long": _goes_on_after_overflow,
        "chains end after 16 names here; Knot has another bound": _long_chain,
    },
}


@dataclass(frozen=True)
class Questions:
    """Zones as text and parsed, and queries with the origin each was made for."""

    texts: dict[str, str]
    zones: dict[str, Zone]
    asked: tuple[tuple[str, str, str, bytes], ...]


@cache
def questions() -> Questions:
    """A quarter of the zones have a child zone that is served too."""
    rng = random.Random(SEED)
    texts: dict[str, str] = {}
    zones: dict[str, Zone] = {}
    asked = []
    for number in range(ZONES):
        origin = f"z{number}.test"
        children = (f"sub.{origin}",) if number % 4 == 0 else ()
        for draft in (random_zone(rng, origin, children), *(random_zone(rng, child) for child in children)):
            try:
                zones[draft.origin] = parse_zone(draft.text(), draft.origin)
            except ZoneError as error:
                raise AssertionError(f"{error}\n{draft.text()}") from error
            texts[draft.origin] = draft.text()
            for name, rtype in random_questions(rng, draft, QUESTIONS):
                size = rng.choice((512, 1232, 1232))
                query = dns.message.make_query(
                    name, rtype, flags=0, use_edns=0, payload=size, want_dnssec=rng.random() < 0.2
                )
                asked.append((draft.origin, name, rtype, query.to_wire()))
    return Questions(texts, zones, tuple(asked))


def apex_servers(zone: Zone) -> frozenset[str]:
    return frozenset((f"ns.{zone}".lower(), "ns.elsewhere.test."))


def compare(server: str, responses: list[bytes], tables: Callable[[bytes], AnswerTable]) -> Counter[str]:
    """Rows of EXPLAINED by how often they were needed; fails for what no row explains."""
    used: Counter[str] = Counter()
    unexplained = []
    found = questions()
    for (origin, name, rtype, query), response in zip(found.asked, responses, strict=True):
        wire = answer(query, CLIENT, tables(query))
        assert wire is not None
        servers = frozenset().union(*(apex_servers(zone) for zone in found.zones.values()))
        room = dns.message.from_wire(query).payload - len(wire)
        case = Case(name, rtype, seen(wire), seen(response), servers, room)
        if server == "nsd":
            case = _apex_ns(case)
        if case.ours == case.theirs:
            continue
        row = next((title for title, rule in EXPLAINED[server].items() if rule(case)), None)
        if row is None:
            unexplained.append(
                f"{name} {rtype} (zone {origin})\ngtm {case.ours.show()}\n{server} {case.theirs.show()}"
            )
        else:
            used[row] += 1
    shown = "\n\n".join(unexplained[:5])
    assert not unexplained, f"seed {SEED}: {len(unexplained)} of {len(responses)} differ:\n{shown}"
    return used


@pytest.mark.skipif(not installed("nsd"), reason="NSD is not installed (apt-get install nsd)")
def test_responses_match_nsd_except_for_explained_differences(tmp_path: Path) -> None:
    found = questions()
    table = compile_table(list(found.zones.values()))
    with nsd(found.texts, tmp_path) as port:
        responses = ask_all(port, [query for *_, query in found.asked])
    used = compare("nsd", responses, lambda _: table)
    assert sum(used.values()) < len(responses) / 4, used


@pytest.mark.skipif(not installed("knotd"), reason="Knot is not installed (apt-get install knot)")
def test_responses_match_knot_except_for_explained_differences(tmp_path: Path) -> None:
    """Knot doesn't follow aliases from one zone into another, so each zone is compared alone."""
    found = questions()
    whole = compile_table(list(found.zones.values()))
    alone = {zone.key: compile_table([zone]) for zone in found.zones.values()}

    def table_for(query: bytes) -> AnswerTable:
        question = question_from_wire(query)
        first = lookup(whole, question.name, question.qtype, 0, 0).steps[0]
        return alone[first.related_name_or_cluster.lower()]

    with knot(found.texts, tmp_path) as port:
        responses = ask_all(port, [query for *_, query in found.asked])
    used = compare("knot", responses, table_for)
    assert sum(used.values()) < len(responses) / 4, used
