# SPDX-License-Identifier: Apache-2.0
"""Answers for services with targets: addresses, CNAMEs, flattening, wildcards and address families."""

from collections import Counter
from dataclasses import replace
from ipaddress import ip_address

import dns.edns
import dns.message
import dns.rcode
import dns.rdatatype
import dns.zone
import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.dns.answer import ResponderSettings
from gtm.dns.answer_table.provenance import Outside
from gtm.dns.answer_table.service_inputs import ServiceDns, service_dns
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.protocol.name import name_from_text
from gtm.dns.table import compile_table
from gtm.dns.tools.export_zone import zone_text
from gtm.dns.tools.trace import trace
from gtm.dns.transfer.flatten import zone_records
from gtm.dns.zone import parse_zone
from gtm.model.document import GlobalService
from gtm.model.plan import Target
from gtm.model.reason import Because, Reason
from gtm.policy.analysis.dns import check_address_families
from tests.support.dns import CLIENT_MAP, ask, plan
from tests.support.dns_targets import SITES, targets
from tests.support.dns_transfer import ALLOW_ALL

ZONE = parse_zone(
    """\
$TTL 60
@ SOA ns admin 1 2 3 4 60
@ NS ns
ns A 192.0.2.1
text TXT "other data"
alias ALIAS www
back CNAME www
round CNAME round
static 10 A 192.0.2.99
exact.apps A 192.0.2.98
x.empty.apps TXT "makes an empty non-terminal"
""",
    "shop.test",
)
WWW = "www.shop.test"
CDN = name_from_text("shop.cdn.test.")
RESOLVED = {CDN: Outside(7, (ip_address("203.0.113.9").packed,), ())}
FRA, NYC, ALIAS = "A 192.0.2.11 192.0.2.12", "A 192.0.2.21", "CNAME shop.cdn.test."


def compiled(web, zone=ZONE, other=None, **options):
    services = {"web": web} | ({"other": other} if other else {})
    return compile_table([zone], plan(**services), CLIENT_MAP, **options)


def answers(table, name, rtype="A", count=20, client="10.1.1.1"):
    """Count the responses of a worker's cache."""
    cache = ResponseCache(AnswerTable.from_bytes(table.to_bytes()), ResponderSettings(), lambda _: 0)
    query, found = dns.message.make_query(name, rtype).to_wire(), Counter()
    for _ in range(count):
        reply = dns.message.from_wire(cache.answer(query, client))
        sets = [" ".join((each.rdtype.name, *sorted(map(str, each)))) for each in reply.answer]
        found[", ".join(sets) or ("NODATA" if not reply.rcode() else reply.rcode().name)] += 1
    return found


def test_addresses_are_answered_by_weight():
    assert answers(compiled(targets(WWW, fra=75, nyc=25)), WWW) == {FRA: 15, NYC: 5}


@pytest.mark.parametrize("rtype", ["A", "AAAA", "CNAME", "TXT", "MX", "HTTPS", "ANY", "DS", "TYPE1000"])
def test_a_cname_has_its_share_of_every_query_type(rtype):
    assert answers(compiled(targets(WWW, cdn=100)), WWW, rtype) == {ALIAS: 20}
    rest = {"A": FRA, "ANY": 'HINFO "RFC8482" ""'}.get(rtype, "NODATA")
    for weight in (25, 75):
        table = compiled(targets(WWW, cdn=weight, fra=100 - weight))
        assert answers(table, WWW, rtype) == {ALIAS: weight // 5, rest: 20 - weight // 5}


def test_a_partial_family_does_not_enlarge_the_share_of_a_cname():
    table = compiled(targets(WWW, cdn=20, nyc=60, fra=20))
    assert answers(table, WWW, "AAAA") == {ALIAS: 4, "AAAA 2001:db8::21": 16}


def test_a_cname_is_served_only_to_the_locality_that_routes_to_it():
    table = compiled(targets(WWW, cdn=100, west={"fra": 100}))
    assert answers(table, WWW, client="192.0.2.200") == {FRA: 20}
    assert answers(table, WWW, "CNAME", client="192.0.2.200") == {"NODATA": 20}
    reply = ask(table, WWW, "TXT", use_edns=0, options=[dns.edns.ECSOption("10.1.2.0", 24)])
    assert reply.answer[0].rdtype == dns.rdatatype.CNAME
    assert [option.to_text() for option in reply.options] == ["ECS 10.1.2.0/24 scope/10"]


def test_an_answer_has_one_of_several_cnames():
    table = compiled(targets(WWW, cdn=100, sites={"cdn": ("a.test", "b.test")}))
    assert answers(table, WWW) == {"CNAME a.test.": 10, "CNAME b.test.": 10}


def test_with_affinity_a_client_gets_the_cname_for_all_types_or_for_none():
    table = compiled(
        targets(WWW, cdn=50, fra=50), services={"shop/web": ServiceDns(affinity_prefixlens=(24, 56))}
    )
    clients = [f"10.1.{number}.1" for number in range(12)]
    found = {
        tuple(key for rtype in ("A", "MX") for key in answers(table, WWW, rtype, 2, each)) for each in clients
    }
    assert found == {(ALIAS, ALIAS), (FRA, "NODATA")}


def test_the_all_down_cname_is_served_when_no_cluster_is_up():
    service = targets(WWW, "shop.test", all_down="static.shop.test")
    assert answers(compiled(service), WWW, "MX") == {"CNAME static.shop.test.": 20}
    assert answers(compiled(service), "shop.test") == {"A 192.0.2.99": 20}


@pytest.mark.parametrize("name", ["shop.test", "text.shop.test", "alias.shop.test"])
def test_a_cname_is_flattened_beside_other_data(name):
    table = compiled(targets(WWW, "shop.test", "text.shop.test", cdn=25, fra=75), outside=RESOLVED)
    assert answers(table, name) == {"A 203.0.113.9": 5, FRA: 15}
    assert answers(table, name, "CNAME") == {"NODATA": 20}
    assert ask(table, name).answer[0].ttl == 7
    assert answers(table, WWW) == {ALIAS: 5, FRA: 15}
    assert not table.findings


def test_only_targets_that_need_flattening_are_resolved_and_before_they_get_traffic():
    assert compiled(targets("shop.test", fra=100, fallbacks=["cdn"])).external_targets == {CDN}
    assert not compiled(targets("other.shop.test", cdn=100)).external_targets


@pytest.mark.parametrize(
    ("service", "expected"),
    [
        (targets("shop.test", cdn=90, fra=10), FRA),
        (targets("shop.test", cdn=100, fallbacks=["nyc", "fra"]), NYC),
        (targets("shop.test", cdn=100), "SERVFAIL"),
    ],
)
def test_an_unresolved_target_gives_its_share_to_the_others(service, expected):
    table = compiled(service)
    assert answers(table, "shop.test") == {expected: 20}
    assert ask(table, "shop.test", "SOA").answer
    assert "shop.cdn.test must be flattened" in table.findings[-1]


@pytest.mark.parametrize("cname", ["back.shop.test", "round.shop.test", "x.apps.shop.test", "o.shop.test"])
@pytest.mark.parametrize("name", [WWW, "shop.test"])
def test_a_cname_target_that_loops_is_replaced_by_the_fallback(cname, name):
    service = targets(
        WWW, "shop.test", "*.apps.shop.test", cdn=100, fallbacks=["fra"], sites={"cdn": (cname,)}
    )
    table = compiled(service, other=targets("o.shop.test", cdn=100, sites={"cdn": (WWW,)}))
    assert answers(table, name) == {FRA: 20}
    assert (
        f"shop/web: host {name}: CNAME target {cname} forms a loop, so it is not answered" in table.findings
    )


def test_a_flattened_name_follows_the_service_that_it_points_to():
    service = targets("shop.test", cdn=100, sites={"cdn": ("o.shop.test",)})
    before = compiled(service, other=targets("o.shop.test", fra=100))
    after = compiled(service, other=targets("o.shop.test", nyc=100), previous=before)
    assert (answers(before, "shop.test"), answers(after, "shop.test")) == ({FRA: 20}, {NYC: 20})


WEIGHTS = st.dictionaries(st.sampled_from(sorted(SITES)), st.integers(1, 4), min_size=1)


@settings(max_examples=40, deadline=None)
@given(st.lists(WEIGHTS, min_size=2, max_size=4))
def test_every_plan_leaves_an_address_and_compiles_the_same_incrementally(steps):
    table = None
    for weights in steps:
        service = targets(WWW, "shop.test", **weights)
        table, fresh = (
            compiled(service, previous=table, outside=RESOLVED),
            compiled(service, outside=RESOLVED),
        )
        assert (table.digest, table.findings, table.warnings) == (
            fresh.digest,
            fresh.findings,
            fresh.warnings,
        )
        assert ask(table, "shop.test").answer or ask(table, "shop.test", "AAAA").answer


def test_a_wildcard_host_matches_only_names_that_do_not_exist_rfc4592():
    table = compiled(targets("*.apps.shop.test", fra=75, cdn=25), other=targets("own.apps.shop.test", nyc=1))
    for name in ("a", "a.b.c", "*"):
        assert answers(table, f"{name}.apps.shop.test") == {FRA: 15, ALIAS: 5}
    expected = {
        "exact.apps": "A 192.0.2.98",
        "own.apps": NYC,
        "apps": "NODATA",
        "empty.apps": "NODATA",
        "y.empty.apps": "NXDOMAIN",
        "a.own.apps": "NXDOMAIN",
    }
    assert {name: next(iter(answers(table, f"{name}.shop.test", count=1))) for name in expected} == expected


@pytest.mark.parametrize(
    ("weights", "v4", "v6", "warnings"),
    [
        ({"fra": 99, "nyc": 1}, True, False, 1),
        ({"fra": 50, "nyc": 50}, True, False, 1),
        ({"fra": 49, "nyc": 51}, True, True, 1),
        ({"fra": 1, "six": 99}, False, True, 2),
        ({"fra": 50, "six": 50}, True, True, 2),
        ({"fra": 100, "fallbacks": ["nyc"]}, True, False, 0),
        ({"nyc": 100, "fallbacks": ["fra"]}, True, True, 0),
    ],
)
def test_a_family_with_a_minority_of_the_weight_is_withheld(weights, v4, v6, warnings):
    table = compiled(targets(WWW, **weights))
    assert (bool(ask(table, WWW).answer), bool(ask(table, WWW, "AAAA").answer)) == (v4, v6)
    assert len(table.warnings) == warnings


@pytest.mark.parametrize("reason", [Reason.RAMPING, Reason.DRAINING])
def test_a_ramp_does_not_cut_off_ipv4_clients(reason):
    service = targets(WWW, fra=30, six=70)
    shares = (
        Target(cluster="fra", weight=30, because=Because(reason)),
        Target(cluster="six", weight=70, because=Because(Reason.WEIGHTED)),
    )
    routes = tuple(msgspec.structs.replace(route, targets=shares) for route in service.routes)
    assert answers(compiled(msgspec.structs.replace(service, routes=routes)), WWW) == {FRA: 20}


def test_partial_family_answer_keeps_the_family_and_the_warning():
    spec = {
        "hosts": [WWW],
        "targets": [
            {"cluster": name, "address": address} for name in ("fra", "nyc") for address in SITES[name]
        ],
        "routing": {"strategy": "weighted", "weights": {"fra": 99, "nyc": 1}},
        "dns": {"partialFamily": "answer"},
    }
    document = GlobalService.model_validate({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec})
    service = targets(WWW, fra=99, nyc=1)
    table = compiled(service, services=service_dns([document]), previous=compiled(service))
    assert answers(table, WWW, "AAAA") == {"AAAA 2001:db8::21": 20}
    (message,) = (finding.message for finding in check_address_families([document]))
    assert message.startswith("no IPv6 address in fra, so AAAA queries go only")
    assert message in table.warnings[0]
    assert table.warnings[0] in trace(table, WWW, "AAAA", ip_address("10.1.1.1")).steps


@pytest.mark.parametrize(("weight", "types"), [(100, [5]), (51, [5]), (50, [1])])
def test_transfers_and_exports_never_have_a_cname_beside_addresses(weight, types):
    weights = {name: share for name, share in (("cdn", weight), ("fra", 100 - weight)) if share}
    table = compiled(targets(WWW, "shop.test", **weights), replace(ZONE, transfer=ALLOW_ALL))
    zone, key = table.zones[ZONE.key], name_from_text(WWW + ".")
    assert [each.rtype for each in zone_records(table, zone, 0) if each.owner == key] == types
    assert any("zone transfer" in finding for finding in table.findings) == (weight < 100)
    text = zone_text(table, zone).to_text()
    assert [each.rdtype for each in dns.zone.from_text(text)["www"]] == types
    assert "; shop.test.: the addresses of a flattened CNAME target are unknown" in text


def test_the_trace_shows_cname_targets():
    told = trace(compiled(targets(WWW, cdn=50, nyc=50)), WWW, "A", ip_address("10.1.1.1"))
    assert [share.addresses for share in told.shares] == [("shop.cdn.test.",), ("192.0.2.21",)]
