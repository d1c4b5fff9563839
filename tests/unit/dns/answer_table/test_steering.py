# SPDX-License-Identifier: Apache-2.0
"""Weighted answers and rotation, and the digest, serial, binary form and findings of an answer table."""

import pickle
from collections import Counter
from ipaddress import ip_address

import dns.message
import msgspec
import pytest

from gtm.dns.answer import ResponderSettings
from gtm.dns.answer_table.steering import interleave, reduce_weights, steered_cycle
from gtm.dns.answer_table.table import AnswerTable, AnswerTableError
from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.table import compile_table
from gtm.dns.tools.trace import trace
from gtm.dns.zone import ZoneError, parse_zone, zone_from_document
from gtm.model.document import ClientMapSpec, DnsZone
from gtm.model.plan import ServiceCluster, Target
from gtm.model.reason import Because, Reason
from tests.support.dns import (
    CLIENT_MAP,
    CLUSTERS,
    ZONE,
    addresses,
    ask,
    gateways,
    plan,
    route,
    service,
    table,
)
from tests.unit.dns.test_zone import DOCUMENT

HOST = "web.shop.example.com"


def draws(answers: AnswerTable, count: int, **options: object) -> list[tuple[str, ...]]:
    return [tuple(addresses(ask(answers, HOST, draw=draw, **options))) for draw in range(count)]  # type: ignore[arg-type]


def test_weights_are_interleaved_and_ties_go_to_the_first_cluster() -> None:
    assert interleave(((0, 3), (1, 2))) == (0, 1, 0, 1, 0)
    assert interleave(((0, 5), (1, 1), (2, 1))) == (0, 0, 1, 0, 2, 0, 0)
    assert reduce_weights([(0, 60), (1, 0), (2, 40)]) == ((0, 3), (2, 2))
    assert reduce_weights([]) == ()


def test_shares_are_exact_per_cycle() -> None:
    seen = Counter("eu" if first[0] in ("203.0.113.1", "203.0.113.2") else "us"
                   for first in draws(table(), 5, client="10.0.0.1"))  # fmt: skip
    assert seen == {"eu": 3, "us": 2}


def test_the_gateways_of_a_cluster_rotate_evenly() -> None:
    eu = [found for found in draws(table(), 10, client="10.0.0.1") if len(found) == 2]
    assert Counter(eu) == {("203.0.113.1", "203.0.113.2"): 3, ("203.0.113.2", "203.0.113.1"): 3}


def test_answers_are_cut_to_max_answers() -> None:
    decided = service(route("east", eu=100), route("west", eu=100), max_answers=1)
    assert set(draws(table(plan(web=decided)), 4)) == {("203.0.113.1",), ("203.0.113.2",)}


def test_one_cycle_covers_rotations_evenly() -> None:
    answers = table()
    node = answers.zones[b"\7example\3com\0"].nodes[b"\3web\4shop\7example\3com\0"]
    steered = answers.steered(node, 1)
    assert steered is not None
    shares = steered.shares_of(0)
    assert shares is not None
    cycle = steered_cycle(steered, answers.variants(shares), {})
    assert len(cycle.variant_by_draw) == 10
    assert Counter(cycle.metric_labels[index] for index in cycle.variant_by_draw) == {"eu": 6, "us": 4}


def test_a_gateway_is_answered_only_if_usable_for_both_service_and_cluster() -> None:
    decided = msgspec.structs.replace(
        service(route("east", eu=100), route("west", eu=100)),
        clusters={"eu": ServiceCluster(total=1, healthy=1, public_gateways=("eu-1", "eu-2"))},
    )
    routing = msgspec.structs.replace(
        plan(web=decided), clusters={"eu": msgspec.structs.replace(CLUSTERS["eu"], public_gateways=("eu-2",))}
    )
    assert set(draws(table(routing), 3)) == {("203.0.113.2",)}


def test_a_target_without_addresses_leaves_its_share_to_the_others() -> None:
    routing = msgspec.structs.replace(plan(), clusters={**CLUSTERS, "us": gateways()})
    assert {found[0] for found in draws(table(routing), 8, client="10.0.0.1")} == {
        "203.0.113.1",
        "203.0.113.2",
    }


def test_an_all_down_fallback_outcome_serves_the_fallback_addresses() -> None:
    outcome = Because(Reason.ALL_DOWN_FALLBACK)
    decided = service(
        route("east", outcome), route("west", outcome), fallback_addresses=("192.0.2.200", "2001:db8::200")
    )
    answers = table(plan(web=decided))
    assert draws(answers, 1) == [("192.0.2.200",)]
    assert addresses(ask(answers, HOST, "AAAA")) == ["2001:db8::200"]


def test_without_a_client_map_all_clients_use_the_only_route() -> None:
    answers = compile_table([parse_zone(ZONE, "example.com")], plan(web=service(route("any", us=100))))
    assert draws(answers, 1) == [("203.0.113.11",)]
    assert answers.locate(ip_address("192.0.2.1")) == ""


def test_locate_takes_the_longest_prefix() -> None:
    answers = table()
    assert answers.locate(ip_address("10.63.255.255")) == "east"
    assert answers.locate(ip_address("10.64.0.0")) == "west"
    assert answers.locate(ip_address("10.65.0.0")) == "east"
    assert answers.locate(ip_address("11.0.0.0")) == "west"
    assert answers.locate(ip_address("::ffff:10.1.1.1")) == "east"
    assert answers.locate(ip_address("2001:db8:e::1")) == "east"


def test_the_digest_ignores_record_order_and_plan_revision() -> None:
    lines = ZONE.splitlines()
    reordered = "\n".join([*lines[:5], *reversed(lines[40:]), *lines[5:40]])
    assert parse_zone(reordered, "example.com").records == parse_zone(ZONE, "example.com").records
    other = compile_table([parse_zone(reordered, "example.com")], plan(revision=99), CLIENT_MAP)
    assert other.digest == table().digest
    assert table().with_servfail().digest != other.digest


def test_serial_is_the_plans_position_for_derived_zones() -> None:
    zone = zone_from_document(DnsZone.model_validate(DOCUMENT))
    serial = ask(compile_table([zone], plan(revision=77)), "shop.example.com", "SOA").answer[0][0].serial
    assert serial == (1 << 28) + 77
    assert ask(table(), "example.com", "SOA").answer[0][0].serial == 7


def test_a_table_round_trips_and_corrupt_bytes_are_rejected() -> None:
    answers = table()
    data = answers.to_bytes()
    for copy in (AnswerTable.from_bytes(data), pickle.loads(pickle.dumps(answers))):
        assert copy == answers
        assert draws(copy, 3) == draws(answers, 3)
    for broken in (
        b"",
        data[:20],
        data[:-1],
        data[:-1] + b"x",
        b"X" + data[1:],
        data[:9] + b"\7" + data[10:],
    ):
        with pytest.raises(AnswerTableError):
            AnswerTable.from_bytes(broken)


def test_hosts_that_cannot_be_steered_are_findings() -> None:
    hosts = (
        "alias.example.com",
        "x.child.example.com",
        "x.dn.example.com",
        "www.example.com",
        "a.other.test",
    )
    decided = service(route("east", eu=1), route("west", eu=1), hosts=hosts)
    answers = table(plan(one=decided, two=service(route("east", us=1), hosts=("www.example.com",))))
    report = "\n".join(answers.findings)
    assert len(answers.findings) == 5
    for expected in (
        "CNAME there",
        "below the delegation",
        "below the DNAME",
        "are ignored",
        "already belongs to shop/one",
    ):
        assert expected in report
    assert addresses(ask(answers, "www.example.com"))[0].startswith("203.0.113.")


def test_a_zone_limited_to_namespaces_excludes_services_of_other_namespaces() -> None:
    zone = zone_from_document(
        DnsZone.model_validate({**DOCUMENT, "spec": {**DOCUMENT["spec"], "namespaces": ["pay"]}})  # type: ignore[dict-item]
    )
    answers = compile_table([zone], plan(), CLIENT_MAP)
    assert "only for namespaces pay" in answers.findings[0]
    assert not ask(answers, HOST).answer


def test_two_zones_with_the_same_origin_are_rejected() -> None:
    zone = parse_zone(ZONE, "example.com")
    with pytest.raises(ZoneError, match="two zones"):
        compile_table([zone, zone])


def test_a_trace_reports_locality_service_shares_and_aliases() -> None:
    found = trace(table(), "steeredalias.example.com", "A", ip_address("10.0.0.1"))
    assert found.locality == "east"
    assert found.service == "shop/web"
    assert [(share.cluster, share.weight) for share in found.shares] == [("eu", 3), ("us", 2)]
    assert found.ttl_s == 20
    assert found.scope == 10
    assert any("is an alias of web.shop.example.com." in step for step in found.steps)
    assert trace(table(), "no.example.com", "A", ip_address("10.0.0.1")).rcode == "NXDOMAIN"


@pytest.mark.parametrize("kind", ["same", "service", "gateway", "map"])
def test_incremental_and_full_compilation_give_the_same_bytes(kind: str) -> None:
    routing, clients = plan(), CLIENT_MAP
    before = compile_table([parse_zone(ZONE, "example.com")], routing, clients)
    if kind == "service":
        routing = plan(web=service(route("east", us=100), route("west", eu=1, us=1)))
    elif kind == "gateway":
        routing = msgspec.structs.replace(
            routing, clusters={**CLUSTERS, "eu": gateways(("eu-2", ("203.0.113.9",)))}
        )
    elif kind == "map":
        clients = ClientMapSpec.model_validate({**CLIENT_MAP.model_dump(by_alias=True), "default": "east"})
    zones = [parse_zone(ZONE, "example.com")]
    alone = compile_table(zones, routing, clients)
    assert compile_table(zones, routing, clients, previous=before).to_bytes() == alone.to_bytes()
    assert (alone.digest == before.digest) == (kind == "same")


def test_answers_are_counted_by_cluster_and_reason() -> None:
    """The reason for a cluster is known when its answer is rendered, so counting adds no work."""
    near = msgspec.structs.replace(
        route("east", eu=60, us=40),
        targets=(
            Target(cluster="eu", weight=60, because=Because(Reason.NEAREST)),
            Target(cluster="us", weight=40, because=Because(Reason.SPILL)),
        ),
    )
    open_to_all = Because(Reason.FAIL_OPEN)
    steered = service(near, route("west", open_to_all, eu=50, us=50))
    hot = ResponseCache(table(plan(web=steered)), ResponderSettings(), lambda _: 0)
    query = dns.message.make_query("web.shop.example.com", "A").to_wire()
    for client in ("10.1.1.1", "192.0.2.1"):
        for _ in range(10):
            hot.answer(query, client)
    assert {kind[2:]: count for kind, count in hot.counts()} == {
        ("steered", "eu nearest"): 6,
        ("steered", "us spill"): 4,
        ("steered", "eu fail-open"): 5,
        ("steered", "us fail-open"): 5,
    }
    fallen = service(route("east", Because(Reason.ALL_DOWN_FALLBACK)), fallback_addresses=("192.0.2.200",))
    hot = ResponseCache(table(plan(web=fallen)), ResponderSettings(), lambda _: 0)
    hot.answer(query, "10.1.1.1")
    assert [kind[2:] for kind, _ in hot.counts()] == [("fallback", "(fallback) all-down-fallback")]
