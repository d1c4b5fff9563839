# SPDX-License-Identifier: Apache-2.0
"""A health change reuses the encoded client map and the unaffected zones."""

from gtm.dns.table import AnswerTable, compile_table
from gtm.dns.zone import parse_zone
from tests.support.dns import CLIENT_MAP, ZONE, plan, route, service

OTHER = "$TTL 60\n@ SOA ns admin 1 7200 600 604800 5\n@ NS ns\nns A 192.0.2.1\n"


def test_a_failover_encodes_only_the_zone_of_its_service():
    steered, other = zones = [parse_zone(ZONE, "example.com"), parse_zone(OTHER, "other.test")]
    healthy = plan(web=service(route("east", eu=100), route("west", us=100)))
    failed_over = plan(web=service(route("east", us=100), route("west", us=100)))
    before = compile_table(zones, healthy, CLIENT_MAP)
    after = compile_table(zones, failed_over, CLIENT_MAP, previous=before)
    assert after.encoded_zones[other.key] is before.encoded_zones[other.key]
    assert after.packed_localities[0] is before.packed_localities[0]
    assert (
        after.encoded_body
        == compile_table(zones, failed_over, CLIENT_MAP).encoded_body
        != before.encoded_body
    )
    assert AnswerTable.from_bytes(after.to_bytes()).localities == after.localities
    node = b"\x03web\x04shop" + steered.key
    assert before.zones[steered.key].nodes[node] != after.zones[steered.key].nodes[node]
