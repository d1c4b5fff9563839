# SPDX-License-Identifier: Apache-2.0
"""gtm compared with an independent implementation of RFC 1034, on random zones and queries."""

import random

import dns.message
import dns.name
from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.dns.answer import ResponderSettings, answer
from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from tests.conformance.compare import seen
from tests.conformance.grammar import random_questions, random_zone
from tests.conformance.simple_answerer import SimpleAnswerer, SimpleZone, labels
from tests.support.dns import CLIENT
from tests.support.effort import tries


@settings(max_examples=tries(30), deadline=None)
@given(st.integers(0, 2**32))
def test_responses_match_an_independent_implementation(seed: int) -> None:
    """The comparison uses TCP to avoid truncation. The response cache must give the same result over UDP."""
    rng = random.Random(seed)
    drafts = [random_zone(rng, "z0.test", ("sub.z0.test",)), random_zone(rng, "sub.z0.test")]
    drafts.append(random_zone(rng, "z1.test"))
    table = compile_table([parse_zone(draft.text(), draft.origin) for draft in drafts])
    simple = SimpleAnswerer([SimpleZone.parse(draft.text(), draft.origin) for draft in drafts])
    hot = ResponseCache(table, ResponderSettings(), lambda _: 0)
    for draft in drafts:
        for name, rtype in random_questions(rng, draft, 12):
            dnssec_ok = rng.random() < 0.3
            query = dns.message.make_query(name, rtype, want_dnssec=dnssec_ok, use_edns=0).to_wire()
            wire = answer(query, CLIENT, table, transport="tcp")
            assert wire is not None
            expected = simple.answer(labels(dns.name.from_text(name)), rtype, dnssec_ok=dnssec_ok)
            found = seen(wire)
            assert found == expected, (
                f"{name} {rtype} of\n{draft.text()}\ngtm: {found.show()}\nsimple: {expected.show()}"
            )
            quick = hot.answer(query, str(CLIENT))
            assert quick is not None
            if not seen(quick).tc:
                assert seen(quick).answer == expected.answer
                assert seen(quick).rcode == expected.rcode
                assert seen(quick).authority == expected.authority
