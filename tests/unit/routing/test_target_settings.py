# SPDX-License-Identifier: Apache-2.0
"""Weights, Host headers and drains of single targets, from the resource to the DNS answers."""

from collections import Counter

import dns.message
import msgspec
import pydantic
import pytest

from gtm.dns.answer import ResponderSettings
from gtm.dns.answer_table.provenance import Outside
from gtm.dns.answer_table.service_inputs import service_dns
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.compiler.address_weights import integer_weights
from gtm.dns.protocol.name import name_from_text
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from gtm.model.document.target import ServiceTargetPart
from gtm.model.override import Action, Override
from gtm.model.plan import SourceKind
from gtm.model.syntax.target_address import address_in_target_key
from gtm.model.vote import AddressVote, TargetVotes
from gtm.routing.answered_addresses import answered_targets
from gtm.routing.compute import compute_plan, replan
from gtm.routing.guards.overrides import check_override
from gtm.routing.local_plan import ServiceLocalCheckResults, plan_with_local_results
from gtm.routing.simulation.scenarios import settle_ledgers
from gtm.store import codec
from tests.support.dns import ask
from tests.support.targets import (
    CDN,
    FRA1,
    FRA2,
    NYC,
    WEB,
    answers,
    answers_of,
    checks_of,
    fleet,
    later,
    results,
    service,
    voted,
)
from tests.unit.routing.test_targets import PORTS, with_agent

FRA3, FRA6, NYC6, LB = "192.0.2.3", "2001:db8::1", "2001:db8::2", "lb.shop.example"
ZONE = parse_zone("$TTL 60\n@ SOA ns admin 1 2 3 4 60\n@ NS ns\nns A 192.0.2.1\n", "shop.test")
BOTH = f"{FRA1} {FRA2}"


def target(address, weight=None, cluster="fra"):
    return {"cluster": cluster, "cname" if "cdn" in address else "address": address, "weight": weight}


def world_of(*targets, routing=None, **spec):
    return fleet(service(routing, targets=targets, **spec))


def table_of(world, **options):
    services = service_dns(world.global_services().values())
    table = compile_table([ZONE], compute_plan(world)[0], None, services=services, **options)
    return AnswerTable.from_bytes(table.to_bytes())


def text_of(reply):
    return " ".join(sorted(str(record) for rrset in reply.answer for record in rrset))


def served(world, count=12, rtype="A", name="web.shop.test", **options):
    """Count the answers of a worker's cache."""
    cache = ResponseCache(table_of(world, **options), ResponderSettings(), lambda _: 0)
    query = dns.message.make_query(name, rtype).to_wire()
    return Counter(text_of(dns.message.from_wire(cache.answer(query, "10.1.1.1"))) for _ in range(count))


def drain_of(world, address, **fields):
    return Override(
        cluster=address, action=Action.DRAIN, owner="o", reason="r", created_at=world.clock, **fields
    )


def drained(world, *addresses, **fields):
    drains = {address: drain_of(world, address, **fields) for address in addresses}
    return settle_ledgers(world.evolve(overrides=world.overrides.update(drains)))


def resolved(world, *addresses):
    return voted(world, TargetVotes(targets={LB: dict.fromkeys(addresses, AddressVote(True))}))


def test_weights_share_the_answers_among_the_healthy_targets():
    world = world_of(target(FRA1), target(FRA2, 3), target(FRA3, 2))
    assert served(world) == {FRA1: 2, FRA2: 6, FRA3: 4}
    assert served(voted(world, results(FRA2))) == {FRA1: 4, FRA3: 8}


def test_weights_multiply_with_the_clusters_shares_and_leave_other_clusters_alone():
    targets = (target(FRA1, 3), target(FRA2, 1), target(NYC, None, "nyc"), target(FRA3, None, "nyc"))
    routing = {"strategy": "weighted", "order": [], "weights": {"fra": 2, "nyc": 2, "cdn": 1}}
    world = world_of(*targets, target(CDN, None, "cdn"), routing=routing)
    assert served(world, 40) == {FRA1: 12, FRA2: 4, f"{FRA3} {NYC}": 16, f"{CDN}.": 8}


def test_weight_zero_is_a_standby_in_each_family():
    world = world_of(target(FRA1, 5), target(FRA2, 0), target(FRA3, 0), target(FRA6, 0))
    assert served(world) == {FRA1: 12}
    assert served(world, rtype="AAAA") == {FRA6: 12}
    assert served(voted(world, results(FRA1))) == {FRA2: 6, FRA3: 6}
    assert served(drained(world, FRA1)) == {FRA2: 6, FRA3: 6}


def test_the_addresses_of_a_host_name_share_its_weight():
    world = resolved(world_of(target(LB, 1), target(FRA3, 1)), FRA1, FRA2, FRA6)
    assert served(world) == {FRA1: 3, FRA2: 3, FRA3: 6}


def test_cnames_have_weights_also_when_they_are_flattened():
    world = world_of(target(CDN, 1), target("b.cdn.example", 2), hosts=["web.shop.test", "shop.test"])
    assert served(world) == {f"{CDN}.": 4, "b.cdn.example.": 8}
    outside = {
        name_from_text(f"{CDN}."): Outside(7, (b"\1\1\1\1",), ()),
        name_from_text("b.cdn.example."): Outside(7, (b"\2\2\2\2", b"\3\3\3\3"), ()),
    }
    assert served(world, name="shop.test", outside=outside) == {"1.1.1.1": 4, "2.2.2.2": 4, "3.3.3.3": 4}


def test_with_affinity_only_the_clients_of_a_drained_address_move():
    world = world_of(target(FRA1, 6), target(FRA2, 3), target(FRA3, 1), dns={"affinity": {}})
    clients = [f"10.{number // 250}.{number % 250}.1" for number in range(600)]
    before, after = (
        [text_of(ask(table, "web.shop.test", client=client)) for client in clients]
        for table in (table_of(world), table_of(drained(world, FRA3)))
    )
    assert Counter(before) == pytest.approx({FRA1: 360, FRA2: 180, FRA3: 60}, abs=36)
    assert {old for old, new in zip(before, after, strict=True) if old != new} == {FRA3}


@pytest.mark.parametrize(
    ("weights", "expected"),
    [([90, 10], (9, 1)), ([255, 1], (255, 1)), ([1 / 3, 2], (1, 6)), ([255, 255, 1], (128, 128, 1))],
)
def test_weights_are_reduced_to_small_positive_integers(weights, expected):
    assert integer_weights(weights) == expected


def test_a_service_without_the_new_settings_keeps_its_stored_form_and_plan():
    assert b'"host"' not in codec.encode(service())
    assert b'"weight"' not in codec.encode(service())
    cluster = compute_plan(fleet())[0].services[str(WEB)].clusters["fra"]
    assert list(msgspec.to_builtins(cluster))[-2:] == ["public_gateways", "addresses"]
    assert served(fleet()) == {BOTH: 12}


@pytest.mark.parametrize(
    "fields",
    [
        *({"weight": weight} for weight in (-1, 256, 0.5, True)),
        *({"host": host} for host in ("a.test\r\nX-Admin: 1", "a.test\n", "a b", "a.test/x", "")),
    ],
)
def test_invalid_settings_are_rejected(fields):
    with pytest.raises(pydantic.ValidationError, match=next(iter(fields))):
        service(targets=[target(FRA1) | fields])


def test_a_host_header_is_rejected_for_an_icmp_check():
    with pytest.raises(pydantic.ValidationError, match="sends no Host header"):
        service(targets=[target(FRA1) | {"host": "a.test"}], healthCheck={"protocol": "ICMP"})


def test_one_address_has_a_check_and_a_health_for_each_host():
    world = world_of(target(FRA1) | {"host": "blue.test"}, target(FRA1, None, "nyc"))
    blue, default = checks_of(world)
    assert (blue.check.host, default.check.host) == ("blue.test", "web.shop.test")
    votes = {blue.target_key: {FRA1: AddressVote(False)}, default.target_key: {FRA1: AddressVote(True)}}
    assert answers(voted(world, TargetVotes(targets=votes))) == {"nyc": (100, FRA1)}


@pytest.mark.parametrize("address", [FRA1, FRA6, LB])
@pytest.mark.parametrize("fields", [{}, {"port": 80}, {"host": "a.test:8"}, {"port": 80, "host": "[::1]"}])
def test_the_address_can_be_read_back_from_a_target_key(address, fields):
    assert address_in_target_key(ServiceTargetPart(cluster="fra", address=address, **fields).key) == address


def test_a_drained_address_leaves_until_the_drain_expires_and_is_not_reported_as_unhealthy():
    world = voted(fleet(), results())
    assert check_override(world, drain_of(world, FRA1)) == []
    after = drained(world, FRA1, expires_at=world.clock + 600)
    planned = replan(replan(None, world).plan_cache, after)
    plan = planned.plan.services[str(WEB)]
    assert (answers_of(plan), plan.clusters["fra"].healthy) == ({"fra": (100, FRA2)}, 2)
    assert answers_of(replan(planned.plan_cache, later(after, 600)).plan.services[str(WEB)]) == answers(world)
    assert served(drained(world, FRA1, service="shop/other")) == {BOTH: 12}


def test_a_host_name_or_one_of_its_addresses_can_be_drained():
    world = resolved(world_of(target(LB), target(FRA3)), FRA1, FRA2)
    assert served(drained(world, LB)) == {FRA3: 12}
    assert served(drained(world, FRA1)) == {f"{FRA2} {FRA3}": 12}


def test_a_drained_address_counts_against_the_healthy_threshold():
    world = drained(fleet(service({"healthyThreshold": "100%"})), FRA1)
    assert answers(world) == {"fra": (50, FRA2), "nyc": (50, NYC)}


def test_a_cluster_without_an_undrained_healthy_address_is_drained_and_stays_the_last_resort():
    routing = {"allDown": "noData", "failback": "manual"}
    world = drained(world_of(target(FRA1), target(FRA2), target(NYC, None, "nyc"), routing=routing), FRA1)
    world = voted(world, results(FRA2))
    assert served(world) == {NYC: 12}
    assert served(voted(world, results(FRA2, NYC))) == {FRA1: 12}
    undrained = later(later(world, 1).evolve(overrides=world.overrides.delete(FRA1)), 1)
    assert served(later(undrained, 600)) == {FRA1: 12}


def test_a_drained_target_does_not_drain_its_clusters_gateways():
    world = with_agent(world_of(target(FRA1), target(NYC, None, "nyc"), ports=PORTS), "fra", "10.0.0.1")
    plan = compute_plan(drained(world, FRA1))[0].services[str(WEB)]
    routes = {route.source.kind: route for route in plan.routes}
    assert routes[SourceKind.CLIENTS].weights == {"nyc": 100}
    assert routes[SourceKind.CLUSTER] == compute_plan(world)[0].services[str(WEB)].routes[-1]


def test_a_nodes_own_checks_do_not_bring_a_drained_address_back():
    world = drained(fleet(), FRA1)
    scene = replan(None, world).plan_cache.fleet
    plan = plan_with_local_results(
        scene, WEB, ServiceLocalCheckResults(target_check_results=results(FRA2), is_store_reachable=False)
    )
    assert answers_of(plan) == {"nyc": (100, NYC)}


def test_the_last_healthy_address_cannot_be_drained():
    world = voted(world_of(target(FRA1), target(FRA2), target(NYC, None, "nyc")), results(FRA2))
    assert check_override(world, drain_of(world, FRA1)) == []
    world = drained(world, FRA1)
    (rejection,) = check_override(world, drain_of(world, NYC))
    assert f"drain of {NYC} removes the last address in rotation" in rejection
    assert check_override(world, drain_of(world, FRA2)) == []
    assert "" not in served(drained(world, NYC))


def test_a_drained_family_fails_over_and_its_last_address_cannot_be_drained():
    world = world_of(target(FRA1), target(FRA6), target(NYC, None, "nyc"), target(NYC6, None, "nyc"))
    for first, last, rtype, family in ((FRA1, NYC, "A", "IPv4"), (FRA6, NYC6, "AAAA", "IPv6")):
        assert check_override(world, drain_of(world, first)) == []
        after = drained(world, first)
        assert served(after, rtype=rtype) == {last: 12}
        assert answered_targets(compute_plan(after)[0].services[str(WEB)]) == {FRA1, FRA6, last} - {first}
        (rejection,) = check_override(after, drain_of(after, last))
        assert f"removes the last {family} address" in rejection


@pytest.mark.parametrize("all_down", ["noData", "failOpen"])
def test_a_drained_ipv4_address_is_the_last_resort_of_its_family(all_down):
    world = world_of(target(FRA1), target(FRA2), target(FRA6), routing={"allDown": all_down})
    world = voted(drained(world, FRA1), results(FRA2))
    assert served(world) == {FRA1: 12}
    assert answered_targets(compute_plan(world)[0].services[str(WEB)]) == {FRA1, FRA6}


@pytest.mark.parametrize("healthy", [True, False])
def test_dns_returns_the_target_while_its_check_address_is_healthy(healthy):
    world = world_of(target(FRA1) | {"checkAddress": FRA3}, target(FRA2))
    check, _ = checks_of(world)
    assert check.address_or_host_name == FRA3
    for is_healthy in (not healthy, healthy):
        votes = {check.target_key: {FRA3: AddressVote(is_healthy)}, FRA2: {FRA2: AddressVote(True)}}
        world = voted(world, TargetVotes(targets=votes))
    assert answers(world) == {"fra": (100, FRA1, FRA2) if healthy else (100, FRA2)}


@pytest.mark.parametrize("fields", [{"address": LB}, {"address": FRA1, "check": False}])
def test_a_check_address_that_cannot_apply_is_rejected(fields):
    with pytest.raises(pydantic.ValidationError, match="checkAddress: "):
        ServiceTargetPart.model_validate({"cluster": "fra", "checkAddress": FRA3, **fields})
