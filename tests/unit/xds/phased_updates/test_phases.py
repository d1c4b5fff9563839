# SPDX-License-Identifier: Apache-2.0
"""Rollout phases for one gateway (add, switch, remove): their order, waits and reports."""

from dataclasses import replace

import pytest
from envoy.config.listener.v3 import listener_pb2
from envoy.config.listener.v3.listener_components_pb2 import Filter, FilterChain
from envoy.config.route.v3.route_pb2 import RouteConfiguration
from envoy.extensions.filters.network.tcp_proxy.v3 import tcp_proxy_pb2

from gtm.model.ids import ServiceKey
from gtm.xds.phased_updates.phases import services_served
from gtm.xds.phased_updates.route_tables import parse_route_config
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, XdsSnapshot, make_resource, make_snapshot
from gtm.xds.resources.http_filters.jwt_authn_rbac import ACCESS_FILTER
from gtm.xds.resources.proto import pack
from tests.support.phase_model import Gateway, Run, Service, target

A1 = Service("ns/a", ("a1",), ("a.example",))
A2 = Service("ns/a", ("a2",), ("a.example",))
B = Service("ns/b", ("b1",), ("b.example",))
EGRESS = ["egress"]


def running(*services: Service, sides: tuple[str, ...] = ("egress",)) -> Run:
    """A gateway that holds these services and acknowledged them."""
    run = Run(wanted=target(services, sides))
    run.settle()
    return run


def published(run: Run, side: str = "egress") -> dict[str, set[str]]:
    """EnvoyClusters behind each published virtual host."""
    assert run.state.published is not None
    table = parse_route_config(run.state.published.of(ROUTE)[side])
    return {name: set(host.clusters) for name, host in table.hosts.items()}


def move(run: Run, *types: str) -> None:
    """Deliver and acknowledge these types."""
    for type_url in types:
        assert run.state.published is not None
        run.gateway.deliver(run.state.published, type_url)
        run.gateway.answer()


def test_a_gateway_without_routes_is_given_everything_at_once() -> None:
    run = Run(wanted=target([A1, B]))
    step = run.step()
    assert step.snapshot_to_publish.resources == run.wanted.resources
    assert step.next_step_at_s is None


def test_routes_switch_after_endpoints_are_acknowledged_and_the_old_goes_after_the_switch() -> None:
    run = running(A1)
    run.wanted = target([A2], EGRESS)
    step = run.step()
    assert set(step.snapshot_to_publish.of(CLUSTER)) == {"a1", "a2"}
    assert published(run) == {"ns/a": {"a1"}}
    assert step.next_step_at_s == run.now + 15
    move(run, CLUSTER)
    run.step()
    assert published(run) == {"ns/a": {"a1"}}
    move(run, ENDPOINT)
    step = run.step()
    assert published(run) == {"ns/a": {"a2"}}
    assert (
        set(step.snapshot_to_publish.of(CLUSTER))
        == set(step.snapshot_to_publish.of(ENDPOINT))
        == {"a1", "a2"}
    )
    move(run, ROUTE)
    step = run.step()
    assert step.snapshot_to_publish.resources == run.wanted.resources
    assert step.next_step_at_s is None


def test_weights_and_health_never_wait() -> None:
    run = running(A1, B)
    changed = [Service("ns/a", ("a2",), ("a.example",)), Service("ns/b", ("b1",), ("b.example",), weights=3)]
    run.wanted = target(changed, EGRESS)
    assert run.step().snapshot_to_publish.of(ENDPOINT)["b1"] == run.wanted.of(ENDPOINT)["b1"]


def test_a_late_service_keeps_its_routes_is_reported_and_delays_no_other() -> None:
    run = running(A1, B)
    run.wanted = target([A2, Service("ns/b", ("b1",), ("b.example",), routes=2)], EGRESS)
    step = run.step()
    assert published(run) == {"ns/a": {"a1"}, "ns/b": {"b1"}}
    wanted = parse_route_config(run.wanted.of(ROUTE)["egress"]).hosts["ns/b"]
    assert parse_route_config(step.snapshot_to_publish.of(ROUTE)["egress"]).hosts["ns/b"] == wanted
    move(run, ROUTE)
    run.now += 14.9
    assert run.step().overdue_switches == ()
    run.now += 0.2
    step = run.step()
    assert step.overdue_switches == (("egress", "ns/a"),)
    assert published(run)["ns/a"] == {"a1"}
    assert {"a1", "a2"} <= step.snapshot_to_publish.of(CLUSTER).keys()
    run.settle()
    assert published(run)["ns/a"] == {"a2"}
    assert run.step().overdue_switches == ()


def test_policies_of_single_routes_wait_no_longer_than_a_phase() -> None:
    run, wanted = running(A1), target([A2], EGRESS)
    table = RouteConfiguration.FromString(wanted.of(ROUTE)["egress"].body)
    table.virtual_hosts[0].routes[0].typed_per_filter_config[ACCESS_FILTER].value = b"nobody"
    routes = {"egress": make_resource(ROUTE, "egress", table)}
    run.wanted = replace(wanted, resources={**wanted.resources, ROUTE: routes})
    run.step()
    assert published(run) == {"ns/a": {"a1"}}
    run.now += 15
    assert run.step().snapshot_to_publish.of(ROUTE) == routes


def test_a_new_service_waits_outside_and_a_removed_one_leaves_routes_first() -> None:
    run = running(A1)
    run.wanted = target([B], EGRESS)
    step = run.step()
    assert published(run) == {}
    assert set(step.snapshot_to_publish.of(CLUSTER)) == {"a1", "b1"}
    move(run, CLUSTER, ENDPOINT)
    run.step()
    assert published(run) == {"ns/b": {"b1"}}
    move(run, ROUTE)
    assert set(run.step().snapshot_to_publish.of(CLUSTER)) == {"b1"}


def test_a_service_withdrawn_from_the_ingress_stays_for_a_minute_and_gives_way_to_a_new_claim() -> None:
    run = running(A1, B, sides=("ingress",))
    run.wanted = target([B], ["ingress"])
    step = run.step()
    assert published(run, "ingress") == {"ns/a": {"a1"}, "ns/b": {"b1"}}
    assert step.next_step_at_s == run.now + 60
    assert step.overdue_switches == ()
    run.now += 59
    run.settle()
    assert "ns/a" in published(run, "ingress")
    heir = Service("ns/heir", ("b1",), ("a.example",))
    run.wanted = target([B, heir], ["ingress"])
    run.settle()
    assert set(published(run, "ingress")) == {"ns/b", "ns/heir"}
    run.wanted = target([A1, B], ["ingress"])
    run.settle()
    run.wanted = target([B], ["ingress"])
    run.step()
    run.now += 60
    run.settle()
    assert set(published(run, "ingress")) == {"ns/b"}
    assert run.step().snapshot_to_publish.resources == run.wanted.resources


def test_an_authority_changes_hands_only_when_its_old_holder_lets_go() -> None:
    run = running(A1, B)
    taker = Service("ns/b", ("b1",), ("a.example",))
    giver = Service("ns/a", ("a2",), ("b.example",))
    run.wanted = target([giver, taker], EGRESS)
    run.step()
    assert published(run) == {"ns/a": {"a1"}, "ns/b": {"b1"}}
    run.settle()
    assert published(run) == {"ns/a": {"a2"}, "ns/b": {"b1"}}
    assert run.step().snapshot_to_publish.resources == run.wanted.resources


def test_back_to_routes_that_are_under_way_doesnt_mistake_the_old_acknowledgement_for_the_new() -> None:
    run = running(A1)
    run.wanted = target([A2], EGRESS)
    run.step()
    move(run, CLUSTER, ENDPOINT)
    run.step()
    run.gateway.deliver(run.state.published, ROUTE)  # type: ignore[arg-type]
    run.wanted = target([A1], EGRESS)
    run.step()
    assert published(run) == {"ns/a": {"a1"}}
    step = run.step()
    assert "a2" in step.snapshot_to_publish.of(CLUSTER), "the gateway leads there until it has gone back"
    run.settle()
    assert set(run.step().snapshot_to_publish.of(CLUSTER)) == {"a1"}


def test_a_gateway_that_never_answers_keeps_every_cluster_it_may_be_using() -> None:
    run = running(A1)
    for number in range(2, 15):
        run.wanted = target([Service("ns/a", (f"a{number}",), ("a.example",))], EGRESS)
        run.step()
        move(run, CLUSTER, ENDPOINT)
        run.step()
    run.now += 15
    step = run.step()
    assert step.snapshot_to_publish.of(CLUSTER).keys() == {f"a{number}" for number in range(1, 15)}
    assert ("egress", "") in step.overdue_switches
    run.settle()
    assert set(run.step().snapshot_to_publish.of(CLUSTER)) == {"a14"}


def test_services_are_served_only_by_acknowledged_routes() -> None:
    run = Run(wanted=target([A1], ["ingress", "public"]))
    run.step()
    assert services_served(run.state, run.gateway.acknowledged).ingress == frozenset()
    run.settle()
    served = services_served(run.state, run.gateway.acknowledged)
    assert served.ingress == served.public == {ServiceKey("ns", "a")}
    run.wanted = target([A1, B], ["ingress", "public"])
    run.step()
    assert services_served(run.state, run.gateway.acknowledged).ingress == {ServiceKey("ns", "a")}
    run.settle()
    assert len(services_served(run.state, run.gateway.acknowledged).ingress) == 2
    del run.gateway.acknowledged[LISTENER]
    assert services_served(run.state, run.gateway.acknowledged).ingress == frozenset()


@pytest.mark.parametrize("forgets", [True, False])
def test_a_restarted_gateway_is_given_everything_again(forgets: bool) -> None:
    run = running(A1)
    run.gateway = Gateway()
    run.gateway.acknowledged = {CLUSTER: {}}
    if forgets:
        run.wanted = target([A2], EGRESS)
    run.step()
    assert published(run) == {"ns/a": {"a2" if forgets else "a1"}}
    run.settle()
    assert not run.gateway.dangling()
    assert run.step().snapshot_to_publish.resources == run.wanted.resources


def test_a_gateway_that_reconnects_is_no_fresh_one() -> None:
    run = running(A1)
    run.gateway.reconnect()
    run.wanted = target([A2], EGRESS)
    for _ in range(4):
        step = run.step()
        assert published(run) == {"ns/a": {"a1"}}
        assert set(step.snapshot_to_publish.of(CLUSTER)) == {"a1", "a2"}
        run.gateway.answer()
    run.settle()
    assert published(run) == {"ns/a": {"a2"}}
    assert run.step().snapshot_to_publish.resources == run.wanted.resources


def test_a_listener_that_passes_connections_on_changes_once_they_can_go_there() -> None:
    def leading(*clusters: str) -> XdsSnapshot:
        proxies = [tcp_proxy_pb2.TcpProxy(stat_prefix=name, cluster=name) for name in clusters]
        filters = [Filter(name="tcp", typed_config=pack(proxy)) for proxy in proxies]
        message = listener_pb2.Listener(name="port:1", filter_chains=[FilterChain(filters=filters)])
        made = make_resource(LISTENER, "port:1", message)
        snapshot = target([Service("ns/a", clusters, ("a.example",))], EGRESS)
        return make_snapshot(
            snapshot.position,
            [made, *(one for named in snapshot.resources.values() for one in named.values())],
        )

    run = Run(wanted=leading("a1"))
    run.settle()
    old, run.wanted = run.wanted.of(LISTENER)["port:1"], leading("a2")
    new = run.wanted.of(LISTENER)["port:1"]
    step = run.step()
    assert step.snapshot_to_publish.of(LISTENER)["port:1"] == old
    assert set(step.snapshot_to_publish.of(CLUSTER)) == {"a1", "a2"}
    move(run, CLUSTER, ENDPOINT)
    assert run.step().snapshot_to_publish.of(LISTENER)["port:1"] == new
    run.wanted = leading("a3")
    assert run.step().snapshot_to_publish.of(LISTENER)["port:1"] == new
    run.now += 15
    assert run.step().snapshot_to_publish.of(LISTENER)["port:1"] == leading("a3").of(LISTENER)["port:1"]
