# SPDX-License-Identifier: Apache-2.0
"""Services that share one plan get the plans and ledger writes that each would get by itself."""

from unittest.mock import patch

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from msgspec import UNSET
from msgspec.structs import replace

from gtm.control.views.decision_log import decisions_between
from gtm.model.ids import ServiceKey
from gtm.model.override import Action, Override
from gtm.model.persistent_map import Map
from gtm.model.report import Exposure
from gtm.model.signals import Signal
from gtm.routing import compute
from gtm.routing.simulation.scenarios import apply_ledger_writes, mark_cluster_lost, settle_and_plan
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.fold import fold_batch
from gtm.store.protocol import StoreKeyChange
from tests.property.test_plan import NAMES, reports, service_ledgers, worlds
from tests.support.effort import tries
from tests.support.fleet_records import WEB
from tests.support.records import report
from tests.support.targets import FRA1, FRA2, NYC, TARGETS, cluster, fleet, results, service

VARIANTS = [
    {},
    {"healthCheck": {"protocol": "HTTPS", "path": "/other", "host": "other.shop.test"}},
    {"healthCheck": {"protocol": "HTTPS", "interval": "30s"}},
    {"hosts": ["contested.shop.test"]},
    {"hosts": []},
    {"targets": TARGETS[1:]},
    {"dns": {"ttl": "7s"}},
    {"group": "shop"},
    {"routing": {"order": ["nyc", "fra", "cdn"]}},
    {"routing": {"failback": "manual"}},
    {"routing": {"strategy": "weighted", "order": [], "weights": {"fra": 3, "nyc": 1}}},
]
COUNT = 6
_some_services = st.just(range(COUNT)) | st.sets(st.integers(0, COUNT - 1))
_failing = st.sampled_from([(), (FRA1,), (FRA1, FRA2), (NYC,), (FRA1, FRA2, NYC)])
_steps = st.one_of(
    st.tuples(st.just("vote"), _some_services, st.lists(_failing, min_size=1, max_size=3)),
    st.tuples(st.just("report"), _some_services, st.integers(0, 4)),
    st.tuples(st.just("drain"), st.none() | st.integers(0, COUNT - 1), st.sampled_from(["fra", "nyc", NYC])),
    st.tuples(st.just("wait"), st.none(), st.sampled_from([1.0, 20.0, 600.0])),
)


def changed_records(world, services, kind, subject, value):
    if kind == "vote":
        return {
            keys.target_votes("w-a", services[index]): results(*value[index % len(value)])
            for index in subject
        }
    if kind == "report":
        return {keys.service_report("fra", services[index]): report(value, 4) for index in subject}
    if kind == "wait":
        return {keys.CLOCK: world.clock + value}
    scope = "" if subject is None else str(services[subject])
    drain = Override(
        cluster=value, action=Action.DRAIN, service=scope, owner="me", reason="test", created_at=world.clock
    )
    return {keys.override(f"drain-{len(world.overrides)}"): drain}


@settings(max_examples=tries(800), deadline=None)
@given(
    st.lists(st.just({}) | st.sampled_from(VARIANTS), min_size=COUNT, max_size=COUNT),
    st.lists(_steps, min_size=1, max_size=8),
)
def test_sharing_changes_no_plan_and_no_write(variants, steps):
    resources = [service(name=f"app{number}", **variant) for number, variant in enumerate(variants)]
    world, cache = fleet(*resources, cluster("fra"), sites="a"), None
    for step in steps:
        records = changed_records(world, [each.service for each in resources], *step)
        revision = world.position.revision + 1
        changes = [StoreKeyChange(key, encode(record), revision) for key, record in records.items()]
        world = fold_batch(world, changes, revision)
        shared = compute.replan(cache, world)
        with patch.object(compute, "find_equivalents", return_value={}):
            plan, writes = compute.compute_plan(world)
        assert (shared.plan, shared.writes) == (plan, writes)
        if cache:
            before = cache.fleet.world, cache.plan
            assert decisions_between(before, (world, shared.plan)) == decisions_between(before, (world, plan))
        world, cache = apply_ledger_writes(world, shared.writes), shared.plan_cache


SIGNALS = [
    Signal(attempts=300, window_s=30),
    Signal(attempts=300, window_s=30, errors=1),
    Signal(attempts=300, window_s=30, errors=290),
    Signal(attempts=300, window_s=30, latency=(0,) * 11 + (300,)),
]
_signals = st.dictionaries(st.sampled_from(NAMES), st.sampled_from(SIGNALS), min_size=1)


@st.composite
def with_similar_services(draw):
    """Add copies of a random service. Each differs from it in at most one input."""
    world = draw(worlds())
    original = world.global_services()[WEB]
    for number in range(4):
        key, update = ServiceKey("shop", f"copy{number}"), {}
        reported, ledger = dict(world.services.get(WEB, {})), world.service_ledgers.get(WEB)
        difference = draw(st.sampled_from(["none", "hosts", "exposure", "report", "ledger", "signals"]))
        if difference == "hosts":
            update = {"hosts": draw(st.sampled_from([(), (f"copy{number}.shop.test",)]))}
        elif difference == "exposure":
            exposure = draw(st.sampled_from([UNSET, Exposure(), Exposure(hosts=(f"{number}.shop.test",))]))
            reported = {name: replace(each, exposure=exposure) for name, each in reported.items()}
            update = {"hosts": ()}
        elif difference == "report":
            name = draw(st.sampled_from(NAMES))
            reported[name] = draw(reports(name))
        elif difference == "ledger":
            ledger = draw(service_ledgers())
        elif difference == "signals":
            world = world.evolve(signals=world.signals.set(key, Map(draw(_signals))))
        metadata = original.metadata.model_copy(update={"name": key.name})
        copy = original.model_copy(
            update={"metadata": metadata, "spec": original.spec.model_copy(update=update)}
        )
        world = world.evolve(
            documents=world.documents.set(copy.key, copy),
            services=world.services.set(key, Map(reported)),
            service_ledgers=world.service_ledgers.update({key: ledger} if ledger else {}),
        )
    return world


_changes = st.tuples(
    st.sampled_from([0.0, 1.0, 20.0, 600.0]),
    st.none() | st.sampled_from(NAMES).flatmap(lambda name: st.tuples(st.just(name), reports(name))),
)


@settings(max_examples=tries(150), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(with_similar_services(), st.lists(_changes, min_size=1, max_size=4))
def test_shared_incremental_and_separate_plans_are_equal(world, changes):
    cache = lagging = None
    for elapsed_s, new_report in changes:
        incremental, shared = compute.replan(cache, world), compute.compute_plan(world)
        with patch.object(compute, "find_equivalents", return_value={}):
            assert (incremental.plan, incremental.writes) == shared == compute.compute_plan(world)
        assert incremental.plan_cache.digest() == shared[0].digest()
        batched = compute.replan(lagging, world, max_rebalanced_services=0)
        assert set(map(repr, batched.writes)) <= set(map(repr, shared[1]))
        lagging = batched.plan_cache
        completed = compute.replan(lagging, world)
        assert (completed.plan, completed.writes) == shared
        world, cache = apply_ledger_writes(world, incremental.writes), incremental.plan_cache
        services = {key: old.set(*new_report) for key, old in world.services.items()} if new_report else {}
        world = world.evolve(clock=world.clock + elapsed_s, services=world.services.update(services))


@settings(max_examples=tries(200), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(worlds(), st.sampled_from(NAMES), st.data())
def test_no_removal_is_deferred(world, name, data):
    world = settle_and_plan(None, world)[0]
    cache = compute.replan(None, world).plan_cache
    reported = world.services.get(WEB, Map()).set(name, data.draw(reports(name)))
    for after in (mark_cluster_lost(world, name), world.evolve(services=world.services.set(WEB, reported))):
        at_once = compute.replan(cache, after, max_rebalanced_services=0).plan.services[str(WEB)]
        for route in compute.compute_plan(after)[0].services[str(WEB)].routes:
            if name in {each.cluster for each in route.excluded}:
                assert name not in at_once.route(route.source).weights
