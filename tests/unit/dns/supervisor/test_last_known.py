# SPDX-License-Identifier: Apache-2.0
"""An edit to any kind of target keeps the previous answer until the new target resolves."""

import pytest

from gtm.dns.answer_table.provenance import Outside
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.protocol.name import name_from_text
from gtm.dns.supervisor.last_known import LastKnownRecords
from gtm.dns.table import compile_table
from gtm.routing.compute import compute_plan
from tests.support.dns import ask
from tests.support.dns_transfer import zone_of
from tests.support.targets import fleet, service

HOST = "www.example.com"
ZONE = "@ 60 SOA ns admin 1 2 3 4 5\n@ 60 NS ns\nns 60 A 192.0.2.53\n"
RESOLVED = {name_from_text("old.test."): Outside(30, (bytes([192, 0, 2, 1]), bytes([192, 0, 2, 2])), ())}


def table_of(records="", **target):
    resource = service(hosts=[HOST], targets=[{"cluster": "fra", **target}]) if target else service()
    return compile_table([zone_of(f"{ZONE}{records}\n")], compute_plan(fleet(resource))[0], outside=RESOLVED)


def records_in(table):
    replies = [ask(table, HOST, rtype) for rtype in ("A", "AAAA")]
    return [(reply.rcode(), {str(item) for rrset in reply.answer for item in rrset}) for reply in replies]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({"address": "2001:db8::1"}, {"address": "new.test", "cluster": "nyc"}),
        ({"cname": "old.test"}, {"address": "new.test"}),
        ({"records": "www 60 A 192.0.2.1"}, {"address": "new.test"}),
        ({"records": "www 60 ALIAS old.test."}, {"records": "www 60 ALIAS new.test."}),
        ({"records": "www 60 TXT x", "cname": "old.test"}, {"records": "www 60 TXT x", "cname": "new.test"}),
    ],
)
def test_the_previous_answer_is_served_until_an_edited_target_resolves(before, after):
    served, edited = table_of(**before), table_of(**after)
    expected = records_in(served)
    assert records_in(edited) != expected
    for _ in range(2):
        served = AnswerTable.from_bytes(LastKnownRecords().apply(edited, served, 0).to_bytes())
        assert records_in(served) == expected
