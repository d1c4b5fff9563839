# SPDX-License-Identifier: Apache-2.0
"""An exception in one service's planning affects only that service."""

from unittest.mock import Mock

import pytest
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from gtm.dns.protocol.name import name_from_text
from gtm.dns.publish.desired import PublicationInputs, desired_records
from gtm.dns.publish.diff import apply, compare
from gtm.dns.publish.external_dns import endpoint_objects, endpoints_of
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from gtm.incidents.compute import compute_incidents
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.document import DnsPublicationSpec
from gtm.model.ids import ServiceKey
from gtm.model.override import Action
from gtm.model.reason import Reason
from gtm.routing import compute, failed_plans
from gtm.routing.explain import explain_service
from gtm.routing.simulation.scenarios import with_demand
from gtm.xds.resource import ENDPOINT
from gtm.xds.snapshot import build_snapshot, check_snapshot
from tests.support.dns import addresses, ask
from tests.support.fleet_records import WEB
from tests.support.gateway_world import service_document
from tests.unit.dns.compiler.test_headless import ENDPOINTS, NAME, build
from tests.unit.routing.worlds import override, world

CART = ServiceKey("shop", "cart")


def fleet(**spec):
    """The services' settings differ, because they would otherwise share one plan."""
    state = world()
    services = [
        service_document(str(key), [f"{key.name}.example.com"], spec=spec | {"dns": {"maxAnswers": count}})
        for key, count in ((WEB, 4), (CART, 3))
    ]
    return state.evolve(
        documents=state.documents.update({each.key: each for each in services}),
        services=state.services.update({CART: state.services[WEB]}),
    )


def break_web(monkeypatch, module, name):
    original = getattr(module, name)

    def broken(service, *arguments):
        if service.key == WEB:
            raise ZeroDivisionError("a bug")
        return original(service, *arguments)

    monkeypatch.setattr(module, name, broken)


def fail_completely(monkeypatch):
    for module in (compute, failed_plans):
        break_web(monkeypatch, module, "plan_service")


def planned(state, previous=None):
    cycle = next_cycle(previous or Cycle(), state)
    return next_cycle(cycle, state) if cycle.has_removal_only_plans else cycle


def used_clusters(cycle, key):
    routes = cycle.plan.services[str(key)].routes
    return {each.cluster for route in routes for each in (*route.targets, *route.fallbacks)}


@pytest.mark.parametrize("step", ["build_candidates", "plan_service", "review_impairments"])
@pytest.mark.parametrize("spec", [{}, {"group": "a"}, {"capacity": {"requestsPerSecondPerEndpoint": 10}}])
def test_a_force_down_takes_effect_for_the_failing_service_and_the_others(monkeypatch, step, spec):
    state = fleet(**spec)
    before = planned(state)
    assert "eu" in used_clusters(before, WEB)
    break_web(monkeypatch, compute, step)
    forced = state.evolve(overrides=override(Action.FORCE_DOWN))
    after = planned(forced, before)
    assert used_clusters(after, WEB) == used_clusters(after, CART) == used_clusters(before, WEB) - {"eu"}
    (error,) = after.plan_cache.errors()
    assert error.startswith("planning shop/web failed, so it follows health")
    assert error.endswith("ZeroDivisionError: a bug")
    assert planned(forced).plan_digest == after.plan_digest, "a restarted manager agrees"
    monkeypatch.undo()
    assert planned(forced.evolve(clock=forced.clock + 1), after).plan_cache.errors() == []


@pytest.mark.parametrize("spec", [{}, {"routing": {"singleActive": "manual"}}])
def test_a_service_without_any_plan_closes(monkeypatch, spec):
    state = fleet(**spec)
    before = planned(state)
    fail_completely(monkeypatch)
    after = planned(state)
    plan = after.plan.services[str(WEB)]
    assert after.plan.services[str(CART)] == before.plan.services[str(CART)]
    assert not used_clusters(after, WEB)
    assert {each.because.reason for route in plan.routes for each in route.excluded} == {Reason.PLAN_FAILED}
    assert bool(plan.active) == bool(spec)
    assert "is closed" in after.plan_cache.errors()[0]
    assert explain_service(after.world, after.plan, WEB)
    assert all(
        str(CART) not in each.services for each in compute_incidents(after.world, after.plan) if not spec
    )
    zone = parse_zone("@ 60 SOA ns.test. admin.test. 1 1 1 1 1\n@ 60 NS ns.test.\n", "example.com")
    assert compile_table([zone], after.plan)
    snapshot = build_snapshot(after.world, after.plan, "eu")
    assert check_snapshot(snapshot) == []
    assert not ClusterLoadAssignment.FromString(snapshot.of(ENDPOINT)["shop/web|egress"].body).endpoints


def test_a_failure_under_a_shared_limit_leaves_every_service_routed(monkeypatch):
    state = fleet(capacity={"requestsPerSecondPerEndpoint": 100})
    eu = state.clusters()["eu"]
    limited = type(eu).model_validate(
        {
            "metadata": {"name": "eu"},
            "spec": eu.spec.model_dump(by_alias=True, exclude_unset=True)
            | {"limits": {"requestsPerSecond": 10}},
        }
    )
    state = state.evolve(documents=state.documents.update({limited.key: limited}))
    state = with_demand(state, {str(key): {"cluster:eu": 100.0} for key in (WEB, CART)})
    monkeypatch.setattr(compute, "solve_under_ceilings", Mock(side_effect=ZeroDivisionError))
    result = compute.replan(None, state)
    assert len(result.plan_cache.errors()) == 2
    assert all(route.targets for plan in result.plan.services.values() for route in plan.routes)
    assert compute.replan(result.plan_cache, state).plan == result.plan


PUBLICATION = DnsPublicationSpec.model_validate(
    {"zone": "example.com", "owner": "prod", "dnsEndpoint": {"folder": "/nowhere", "weights": "none"}}
)


def published(plan, records, objects):
    """Return a provider's records and the DNSEndpoint objects after a publication of the plan."""
    inputs = PublicationInputs(plan=plan)
    desired = desired_records(PUBLICATION, inputs).names
    changes = compare(desired, records, owner_id="prod", registry_label="_gtm").changes
    written, _ = endpoint_objects("corp", PUBLICATION, PUBLICATION.dns_endpoint, inputs, objects)
    return apply(records, changes), {name: each.body for name, each in written.items()}


def test_a_failed_plan_keeps_published_addresses_unless_a_cluster_must_get_no_traffic(monkeypatch):
    state, host = fleet(), name_from_text("web.example.com.")
    before = published(planned(state).plan, {}, {})
    assert before[0][host]
    assert endpoints_of(before[1]["corp.web.example.com"])
    fail_completely(monkeypatch)
    assert published(planned(state).plan, *before) == before

    forbidden = fleet(routing={"policy": {"forbiddenClusters": ["eu"]}})
    for closed in (state.evolve(overrides=override(Action.FORCE_DOWN)), forbidden):
        records, objects = published(planned(closed).plan, *before)
        assert not records.get(host)
        assert not endpoints_of(objects["corp.web.example.com"])


def test_a_failed_plan_keeps_the_names_of_endpoints_unless_their_cluster_is_forced_down(monkeypatch):
    fail_completely(monkeypatch)
    forced = fleet().evolve(overrides=override(Action.FORCE_DOWN))
    table = build(*ENDPOINTS, routing=planned(forced).plan)
    assert addresses(ask(table, f"web-0.us.{NAME}")) == addresses(ask(table, NAME)) == ["10.2.0.1"]
    table = build(*ENDPOINTS, routing=planned(fleet()).plan)
    assert addresses(ask(table, f"web-0.eu.{NAME}")) == ["10.1.0.1"]
