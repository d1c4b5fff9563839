# SPDX-License-Identifier: Apache-2.0
"""Invariants of every plan: exact shares, only eligible targets, and independence of the input order."""

from typing import Any

from hypothesis import HealthCheck, assume, given, settings
from hypothesis import strategies as st
from msgspec import UNSET

from gtm.model.document import (
    AllDownFallback,
    CapacityPart,
    ChangeBudgetPart,
    ClientLocalityPart,
    ClientMap,
    ClientMapSpec,
    Cluster,
    ClusterLimitsPart,
    DelayedFailback,
    LimitPart,
    PolicyPart,
    RampPart,
    RegionPairPart,
    RegionTable,
    RegionTableSpec,
    Routing,
)
from gtm.model.document_base import LocalityPart, Metadata
from gtm.model.ids import Position, ServiceKey
from gtm.model.ledger import (
    BudgetedShares,
    ClusterLedger,
    HeartbeatLoss,
    OutOfRotation,
    ServiceLedger,
    Withdrawal,
)
from gtm.model.override import Action, Override
from gtm.model.persistent_map import Map
from gtm.model.plan import RoutingPlan, Source, SourceKind
from gtm.model.reason import Reason
from gtm.model.report import LoadReport, LocalityHealth, Served, ServiceLoad, ServiceReport
from gtm.model.vote import GatewayReachability, Vantage, WitnessHeartbeat
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from gtm.routing.explain import explain_service
from gtm.routing.guards.overrides import check_override
from gtm.routing.shares.rounding import apportion
from gtm.routing.shares.strategies import TIERED
from gtm.routing.simulation.plan_diff import compare_plans
from gtm.routing.simulation.scenarios import (
    settle_ledgers,
    with_drain,
    with_override_changes,
    without_cluster,
)
from tests.support.effort import tries
from tests.support.fleet_records import WEB, cluster_document, gateways, profile, service

NAMES = ("ap", "br", "eu", "us")
MANY = settings(max_examples=tries(150), deadline=None, suppress_health_check=[HealthCheck.too_slow])
FEW = settings(max_examples=tries(60), deadline=None, suppress_health_check=[HealthCheck.too_slow])
PANICKED = (Reason.PANIC, Reason.FAIL_OPEN)

times = st.floats(0, 1000, allow_nan=False)
wild = st.one_of(times, st.floats(allow_nan=True, allow_infinity=True))
some_names = st.lists(st.sampled_from(NAMES), unique=True)
most_names = st.one_of(some_names, st.just(list(NAMES)), st.just(list(NAMES[1:])))
keys_of_ledger = st.builds(
    lambda name, side: f"{name}/{side}",
    st.sampled_from((*NAMES, "gone")),
    st.sampled_from(("local", "ingress", "public")),
)
withdrawals = st.builds(Withdrawal, at=times)
settled_shares = st.dictionaries(
    st.sampled_from(("clients:a", "clients:default", "cluster:eu", "cluster:us", "cluster:gone")),
    st.dictionaries(st.sampled_from((*NAMES, "gone")), st.integers(-5, 20_000), max_size=3),
    max_size=3,
)


@st.composite
def reports(draw: st.DrawFn, name: str) -> ServiceReport:
    healthy, degraded, rest = (draw(st.integers(0, 8)) for _ in range(3))
    listed = LocalityHealth(total=healthy + degraded + rest, healthy=healthy, degraded=degraded)
    served = st.sampled_from([gateways(name), gateways(name)[:1], ()])
    healthy_gateways = {side: draw(served) for side in ("ingress", "public")}
    failing_gateways = {
        f"failing_{side}": tuple(gateway for gateway in draw(served) if gateway not in names)
        for side, names in healthy_gateways.items()
    }
    return ServiceReport(localities=(listed,), served=Served(**healthy_gateways, **failing_gateways))


policies = st.one_of(
    st.none(),
    st.just(PolicyPart(region_crossing="40ms")),
    st.just(PolicyPart(allowed_regions=("a",))),
    st.just(PolicyPart(forbidden_clusters=("eu", "gone"), residency={"b": ("b",)})),
)
budgets = st.one_of(st.none(), st.builds(ChangeBudgetPart, most=st.floats(0.01, 1), every=st.just("10s")))
site_orders = st.dictionaries(
    st.sampled_from(("a", "b", "default")), some_names.filter(bool).map(tuple), min_size=1
)
dwells = st.sampled_from((None, "20s"))


@st.composite
def routings(draw: st.DrawFn, *, calm: bool = True) -> Routing:
    """Generate routing settings. `calm` adds policies, budgets and dwell times, which delay share changes."""
    strategy = draw(st.sampled_from(("nearest", "zone", "spray", "weighted", "failover", "istioLocality")))
    order = tuple(draw(some_names))
    weights = draw(st.dictionaries(st.sampled_from(NAMES), st.integers(0, 1000), min_size=1))
    if not any(weights.values()):
        weights["eu"] = 7
    return Routing(
        strategy=strategy,
        order=order or (("us",) if strategy == "failover" else ()),
        weights=weights if strategy == "weighted" else {},
        failback=draw(st.sampled_from(("auto", "manual")))
        if draw(st.booleans())
        else DelayedFailback(after="10s"),
        ramp=RampPart(step=draw(st.floats(0.001, 1)), every=f"{draw(st.integers(1, 60))}s"),
        all_down=draw(st.sampled_from(("failOpen", "noData", AllDownFallback(addresses=("192.0.2.1",))))),
        policy=draw(policies) if calm else None,
        order_by_locality=draw(st.one_of(st.none(), st.none(), site_orders)) if calm else None,
        change_budget=draw(budgets) if calm else None,
        dwell=draw(dwells) if calm else None,
    )


def overrides(at: st.SearchStrategy[float] = times) -> st.SearchStrategy[Override]:
    return st.builds(
        Override,
        cluster=st.sampled_from((*NAMES, "gone")),
        action=st.sampled_from(Action),
        owner=st.just("kim"),
        reason=st.just("test"),
        created_at=at,
        expires_at=st.one_of(st.none(), at),
        service=st.sampled_from(("", "shop/web", "shop/other")),
        weight=st.one_of(st.none(), st.integers(-1, 1000)),
        step=at,
        every_s=at,
    )


cluster_ledgers = st.builds(
    ClusterLedger,
    silent=st.one_of(st.none(), st.builds(HeartbeatLoss, at=times)),
    lost=st.one_of(st.none(), st.none(), withdrawals),
    sides=st.dictionaries(st.sampled_from(("ingress", "public")), withdrawals, max_size=1),
    gateways=st.dictionaries(st.sampled_from(("eu-gw-1/public", "us-gw-2/ingress")), withdrawals),
    links=st.dictionaries(st.sampled_from(NAMES), withdrawals, max_size=2),
)


def service_ledgers(at: st.SearchStrategy[float] = times) -> st.SearchStrategy[ServiceLedger]:
    absences = st.builds(
        OutOfRotation, at=at, reason=st.sampled_from(("lost", "drained", "no-healthy-endpoints"))
    )
    return st.builds(
        ServiceLedger,
        out=st.dictionaries(keys_of_ledger, absences, max_size=4),
        returned=st.dictionaries(keys_of_ledger, at, max_size=4),
        penalty=st.dictionaries(keys_of_ledger, st.tuples(at, at), max_size=2),
        held=st.dictionaries(keys_of_ledger, st.integers(-5, 200), max_size=2),
        drains=st.dictionaries(keys_of_ledger, st.tuples(at, at, at), max_size=2),
        declined=st.dictionaries(st.sampled_from(NAMES), at, max_size=4),
        settled=st.one_of(st.just(UNSET), st.builds(BudgetedShares, at=at, shares=settled_shares)),
    )


@st.composite
def capacities(draw: st.DrawFn) -> CapacityPart:
    bounds = st.one_of(st.none(), st.floats(0.001, 1000))
    limits = {}
    for name in draw(some_names):
        least, most = draw(bounds), draw(bounds)
        if least is not None and most is not None:
            least, most = min(least, most), max(least, most)
        limits[name] = LimitPart(at_least=least, at_most=most)
    return CapacityPart(
        requests_per_second_per_endpoint=draw(st.one_of(st.floats(1, 100), st.floats(1e-9, 1e9))),
        target_utilisation=draw(st.floats(0.01, 1)),
        limits=limits,
    )


rates = st.one_of(st.floats(0, 500), st.floats(allow_nan=True, allow_infinity=True))


@st.composite
def loads(draw: st.DrawFn) -> Map[str, Map[str, LoadReport]]:
    return Map(
        {
            name: Map({"0": LoadReport(loads=_rows(draw, name))})
            for name in draw(st.one_of(most_names, st.just([])))
        }
    )


def _rows(draw: st.DrawFn, name: str) -> tuple[ServiceLoad, ...]:
    services = draw(st.lists(st.sampled_from(("shop/web", "shop/cart")), max_size=3))
    source = st.sampled_from((f"cluster:{name}", f"cluster:{name}", "cluster:eu", "clients:a"))
    return tuple(
        ServiceLoad(service=each, source=draw(source), requests_per_second=draw(rates)) for each in services
    )


@st.composite
def worlds(
    draw: st.DrawFn,
    at: st.SearchStrategy[float] = times,
    facts: bool = True,
    demand: bool = True,
    calm: bool = True,
) -> World:
    states = st.sampled_from(("active", "active", "active", "joining", "leaving"))
    documents: list[Any] = [
        _limited(draw, cluster_document(name, draw(st.sampled_from(("a", "b"))), draw(states)))
        for name in draw(most_names)
    ]
    if draw(st.booleans()):
        places = tuple(
            ClientLocalityPart(name=name, locality=LocalityPart(region=name)) for name in ("a", "b")
        )
        documents.append(
            ClientMap(metadata=Metadata(name="map"), spec=ClientMapSpec(localities=places, default="a"))
        )
    if draw(st.booleans()):
        pair = RegionPairPart(source="a", destination="b", round_trip="60ms", egress_price=0.05)
        documents.append(RegionTable(metadata=Metadata(name="t"), spec=RegionTableSpec(pairs=(pair,))))
    web = service(draw(routings(calm=calm)))
    if demand:
        spec = web.spec.model_copy(update={"capacity": draw(st.one_of(st.none(), capacities()))})
        web = web.model_copy(update={"spec": spec})
    exported = draw(most_names)
    beating = draw(some_names)
    sights = st.builds(
        GatewayReachability,
        ingress=st.sampled_from((None, True, False)),
        public=st.sampled_from((None, True, False)),
    )
    vantages = {
        witness: Map({name: Vantage(gateways={gateways(name)[0]: draw(sights)}) for name in draw(some_names)})
        for witness in draw(some_names)
    }
    some = draw if facts else lambda _: {}
    return World(
        position=Position(1, 7),
        clock=draw(at),
        documents=Map({doc.key: doc for doc in [*documents, web]}),
        profiles=Map({name: profile(name) for name in NAMES}),
        loads=draw(loads()) if demand else Map(),
        services=Map({WEB: Map({name: draw(reports(name)) for name in exported})}),
        heartbeats=Map(
            {name: WitnessHeartbeat(instance="i", sequence=1, round=9, connected_round=9) for name in beating}
        ),
        vantages=Map(vantages),
        overrides=Map(some(st.dictionaries(st.sampled_from("xyz"), overrides(at), max_size=3))),
        cluster_ledgers=Map(some(st.dictionaries(st.sampled_from(NAMES), cluster_ledgers, max_size=4))),
        service_ledgers=Map(
            some(
                st.dictionaries(st.sampled_from((WEB, ServiceKey("a", "b"))), service_ledgers(at), max_size=2)
            )
        ),
    )


def _limited(draw: st.DrawFn, document: Cluster) -> Cluster:
    """Return the cluster, sometimes with limits that its services share."""
    if draw(st.integers(0, 3)):
        return document
    bound = st.one_of(st.none(), st.floats(0.1, 500))
    limits = ClusterLimitsPart(requests_per_second=draw(bound), ingress_requests_per_second=draw(bound))
    return document.model_copy(update={"spec": document.spec.model_copy(update={"limits": limits})})


@MANY
@given(worlds())
def test_shares_sum_to_100_or_there_is_no_target_and_a_reason(world: World) -> None:
    for route in compute_plan(world)[0].services["shop/web"].routes:
        if route.targets:
            assert sum(target.weight for target in route.targets) == 100
            assert all(target.weight >= 1 for target in route.targets)
        else:
            assert route.outcome is not None


@MANY
@given(worlds())
def test_every_exporting_cluster_is_in_exactly_one_list(world: World) -> None:
    plan = compute_plan(world)[0].services["shop/web"]
    for route in plan.routes:
        listed = [each.cluster for each in (*route.targets, *route.fallbacks, *route.excluded)]
        assert len(listed) == len(set(listed))
        assert set(plan.clusters) <= set(listed)


def is_dns_last_resort(world: World, route: Any) -> bool:
    """A route that fails open keeps unreachable gateways only in place of an empty answer."""

    def fails_checks(cluster):
        ledger = world.cluster_ledgers.get(cluster, ClusterLedger())
        is_voted_out = ledger.lost is not None or "public" in ledger.sides
        return is_voted_out or world.services[WEB][cluster].served.failing_public

    fails_open = route.outcome is not None and route.outcome.reason is Reason.FAIL_OPEN
    return fails_open and all(fails_checks(target.cluster) for target in route.targets)


@MANY
@given(worlds())
def test_every_target_is_an_eligible_cluster(world: World) -> None:
    plan = compute_plan(world)[0]
    service_plan = plan.services["shop/web"]
    policy = world.global_services()[WEB].spec.routing.policy or PolicyPart()
    regions = {name: doc.spec.locality.region for name, doc in world.clusters().items()}
    for route in service_plan.routes:
        for target in route.targets:
            assert not policy.forbids(target.cluster, regions[target.cluster])
            assert policy.residency_allows(regions.get(route.source.name, ""), regions[target.cluster])
            part, verdict = service_plan.clusters[target.cluster], plan.clusters[target.cluster]
            ledger = world.cluster_ledgers.get(target.cluster, ClusterLedger())
            assert verdict.active
            assert part.total > 0
            if route.source == Source(SourceKind.CLUSTER, target.cluster):
                continue
            side = "public" if route.source.kind is SourceKind.CLIENTS else "ingress"
            if side == "public" and is_dns_last_resort(world, route):
                continue
            if target.because.reason is Reason.UNREACHABLE_LAST_RESORT:
                # Failed checks do not remove a caller's last cluster, but it never shares with another.
                assert (side, target.weight) == ("ingress", 100)
                assert all(each.because.reason is target.because.reason for each in route.fallbacks)
                continue
            assert ledger.lost is None
            assert side not in ledger.sides
            assert getattr(part, f"{side}_gateways")
            assert side == "public" or route.source.name not in ledger.links


@MANY
@given(worlds())
def test_without_panic_or_force_up_every_target_has_healthy_or_degraded_endpoints(world: World) -> None:
    assume(all(override.action is not Action.FORCE_UP for override in world.overrides.values()))
    plan = compute_plan(world)[0].services["shop/web"]
    for route in plan.routes:
        for target in route.targets:
            if target.because.reason not in PANICKED:
                assert plan.clusters[target.cluster].healthy + plan.clusters[target.cluster].degraded > 0


@MANY
@given(worlds(), st.randoms(use_true_random=False))
def test_input_order_does_not_affect_the_plan(world: World, random: Any) -> None:
    def shuffled(records: Map[Any, Any]) -> Map[Any, Any]:
        items = list(records.items())
        random.shuffle(items)
        return Map(items)

    other = world.evolve(
        documents=shuffled(world.documents),
        services=Map({key: shuffled(found) for key, found in world.services.items()}),
        overrides=shuffled(world.overrides),
        heartbeats=shuffled(world.heartbeats),
        cluster_ledgers=shuffled(world.cluster_ledgers),
        loads=shuffled(world.loads),
        vantages=shuffled(world.vantages),
    )
    plan, writes = compute_plan(world)
    assert compute_plan(other) == (plan, writes)
    assert compute_plan(other)[0].digest() == plan.digest()


@MANY
@given(worlds(at=wild), overrides(wild))
def test_planning_never_raises_for_any_state(world: World, override: Override) -> None:
    plan, _ = compute_plan(world)
    settled = settle_ledgers(world)
    check_override(world, override)
    compare_plans(plan, compute_plan(with_override_changes(world, (), (override,)))[0])
    for name in NAMES:
        without_cluster(settled, name)
    assert explain_service(world, plan, "shop/web")


@MANY
@given(worlds())
def test_ledger_writes_reach_a_fixed_point(world: World) -> None:
    assert compute_plan(settle_ledgers(world))[1] == ()


@FEW
@given(worlds(facts=False, demand=False, calm=False), st.sampled_from(NAMES))
def test_a_drain_lowers_only_the_drained_clusters_share(world: World, name: str) -> None:
    """Tiered strategies are tested with healthy endpoints only.

    They fill each locality tier by its health, as Envoy does. Draining an unhealthy cluster can make its tier
    look fully healthy, which takes traffic from the next tier.
    """
    (document,) = world.global_services().values()
    if document.spec.routing.strategy in TIERED:
        found = {key: _whole(each) for key, each in world.services[WEB].items()}
        world = world.evolve(services=Map({WEB: Map(found)}))
    before, after = compute_plan(settle_ledgers(world))[0], compute_plan(with_drain(world, name))[0]
    desperate = _desperate(before) | _desperate(after)
    for change in compare_plans(before, after).shares:
        if change.source in desperate:
            continue
        assert (change.after < change.before) == (change.cluster == name)


@MANY
@given(
    worlds(facts=False, demand=False, calm=False),
    st.sampled_from(NAMES),
    st.integers(0, 8),
    st.integers(1, 8),
)
def test_more_healthy_endpoints_never_lower_a_clusters_share(
    world: World, name: str, healthy: int, more: int
) -> None:
    def with_healthy(count: int) -> RoutingPlan:
        listed = LocalityHealth(total=healthy + more, healthy=count)
        found = {key: _whole(each) for key, each in world.services[WEB].items()}
        full = Served(ingress=gateways(name), public=gateways(name))
        found[name] = ServiceReport(localities=(listed,), served=full)
        return compute_plan(world.evolve(services=Map({WEB: Map(found)})))[0]

    less, fuller = with_healthy(healthy), with_healthy(healthy + more)
    desperate = _desperate(less) | _desperate(fuller)
    for change in compare_plans(less, fuller).shares:
        if change.cluster == name and change.source not in desperate:
            assert change.after >= change.before


@given(st.dictionaries(st.text(max_size=3), st.integers(0, 10**12), max_size=130))
def test_weights_sum_to_100_and_positive_amounts_get_at_least_1(amounts: dict[str, int]) -> None:
    weights = apportion(amounts)
    positive = [name for name, amount in amounts.items() if amount > 0]
    assert sum(weights.values()) == (100 if positive else 0)
    assert set(weights) <= set(positive)
    assert len(weights) == min(100, len(positive))
    assert all(weight >= 1 for weight in weights.values())


@given(
    st.dictionaries(st.sampled_from("abcdefgh"), st.integers(1, 1000), min_size=1),
    st.sampled_from("abcdefgh"),
    st.integers(1, 1000),
)
def test_a_larger_amount_never_gets_a_smaller_weight(amounts: dict[str, int], name: str, more: int) -> None:
    larger = amounts | {name: amounts.get(name, 0) + more}
    assert apportion(larger)[name] >= apportion(amounts).get(name, 0)


@given(st.lists(st.integers(0, 1000), min_size=1, max_size=10))
def test_weights_are_within_one_of_proportion_unless_raised_to_1(amounts: list[int]) -> None:
    named = {str(index): amount for index, amount in enumerate(amounts)}
    total = sum(amounts)
    assume(total and all(amount * 100 >= total for amount in amounts if amount))
    for name, weight in apportion(named).items():
        assert abs(weight - named[name] * 100 / total) < 1


def _whole(report: ServiceReport) -> ServiceReport:
    """Return the report with only its healthy endpoints."""
    listed = LocalityHealth(total=report.healthy, healthy=report.healthy)
    return ServiceReport(localities=(listed,), served=report.served)


def _desperate(plan: RoutingPlan) -> set[str]:
    """Return the sources whose route has no target in rotation."""
    last = (*PANICKED, Reason.LAST_RESORT)
    return {
        str(route.source)
        for route in plan.services["shop/web"].routes
        if not route.targets or route.targets[0].because.reason in last
    }
