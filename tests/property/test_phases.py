# SPDX-License-Identifier: Apache-2.0
"""Phased updates under any order of targets, deliveries, lost gateways and late ACKs."""

from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.xds.phased_updates.phases import XdsUpdateState
from gtm.xds.phased_updates.route_tables import parse_route_config
from gtm.xds.resource import CLUSTER, ENDPOINT, PUSH_ORDER, ROUTE, XdsSnapshot
from tests.support.effort import tries
from tests.support.phase_model import SIDES, Gateway, Run, Service, target

NAMES = ("ns/a", "ns/b", "ns/c")
MOVING = (CLUSTER, ENDPOINT, ROUTE)


@st.composite
def targets(draw: st.DrawFn) -> XdsSnapshot:
    """Generate snapshots of random services, no two of which share an authority."""
    names = draw(st.sampled_from([NAMES[:1], NAMES[:2], NAMES[1:], NAMES]))
    authorities = draw(st.permutations(["x", "y", "z", "v", "w"]))
    services = []
    for name in sorted(names):
        domains = [authorities.pop() for _ in range(draw(st.integers(1, 2))) if authorities]
        if domains:
            clusters = draw(st.sampled_from([("1",), ("2",), ("3",), ("1", "2")]))
            services.append(
                Service(
                    name=name,
                    clusters=tuple(f"{name}|{part}" for part in clusters),
                    domains=tuple(domains),
                    routes=draw(st.integers(0, 2)),
                    weights=draw(st.integers(0, 2)),
                )
            )
    return target(services)


events = st.one_of(
    st.tuples(st.just("target"), targets()),
    st.tuples(st.just("deliver"), st.sampled_from(MOVING)),
    st.tuples(st.just("answer"), st.none()),
    st.tuples(st.just("wait"), st.sampled_from([0.1, 16.0, 61.0])),
    st.tuples(st.just("gateway restarts"), st.none()),
    st.tuples(st.just("gateway reconnects"), st.none()),
)


def apply(run: Run, kind: str, value: object) -> None:
    if kind == "target":
        assert isinstance(value, XdsSnapshot)
        run.wanted = value
    elif kind == "deliver":
        assert run.state.published is not None
        assert isinstance(value, str)
        run.gateway.deliver(run.state.published, value)
    elif kind == "answer":
        run.gateway.answer()
    elif kind == "wait":
        assert isinstance(value, float)
        run.now += value
    elif kind == "gateway restarts":
        run.gateway = Gateway()
    elif kind == "gateway reconnects":
        run.gateway.reconnect()


@settings(max_examples=tries(400), deadline=None)
@given(first=targets(), story=st.lists(events, max_size=40))
def test_routes_never_dangle_and_the_gateway_converges_on_the_target(
    first: XdsSnapshot, story: list[tuple[str, object]]
) -> None:
    run = Run(wanted=first)
    run.settle()
    for kind, value in story:
        apply(run, kind, value)
        assert not run.gateway.dangling(), kind
        published = run.step().snapshot_to_publish
        consistent(published)
        never_late_for_weights(published, run.wanted)
    run.settle()
    run.now += 61
    run.settle()
    done = run.step()
    assert done.overdue_switches == ()
    assert done.next_step_at_s is None
    bodies_equal(done.snapshot_to_publish, run.wanted)
    for side in SIDES:
        assert run.gateway.hosts(side) == set(parse_route_config(run.wanted.of(ROUTE)[side]).hosts)
    assert not run.gateway.dangling()


@settings(max_examples=tries(200), deadline=None)
@given(first=targets(), story=st.lists(events, max_size=30))
def test_a_service_in_every_target_snapshot_is_never_removed_from_the_gateway(
    first: XdsSnapshot, story: list[tuple[str, object]]
) -> None:
    run = Run(wanted=first)
    run.settle()
    always = {side: set(parse_route_config(first.of(ROUTE)[side]).hosts) for side in SIDES}
    for kind, value in story:
        if kind == "gateway restarts":
            continue
        apply(run, kind, value)
        for side in SIDES:
            always[side] &= set(parse_route_config(run.wanted.of(ROUTE)[side]).hosts)
            assert always[side] <= run.gateway.hosts(side), kind
        run.step()


@settings(max_examples=tries(200), deadline=None)
@given(first=targets(), second=targets())
def test_a_restarted_agent_brings_a_running_gateway_to_the_target_snapshot(
    first: XdsSnapshot, second: XdsSnapshot
) -> None:
    run = Run(wanted=first)
    run.settle()
    run.state, run.wanted = XdsUpdateState(), second
    run.settle()
    bodies_equal(run.step().snapshot_to_publish, second)
    assert not run.gateway.dangling()


def consistent(published: XdsSnapshot) -> None:
    for resource in published.of(ROUTE).values():
        table = parse_route_config(resource)
        assert table.clusters <= published.of(CLUSTER).keys()
        assert table.clusters <= published.of(ENDPOINT).keys()
        domains = [domain for host in table.hosts.values() for domain in host.domains]
        assert len(domains) == len(set(domains))


def never_late_for_weights(published: XdsSnapshot, wanted: XdsSnapshot) -> None:
    for type_url in (CLUSTER, ENDPOINT):
        for name, resource in wanted.of(type_url).items():
            assert published.of(type_url)[name] == resource


def bodies_equal(published: XdsSnapshot, wanted: XdsSnapshot) -> None:
    for type_url in PUSH_ORDER:
        found = {name: resource.body for name, resource in published.of(type_url).items()}
        assert found == {name: resource.body for name, resource in wanted.of(type_url).items()}
