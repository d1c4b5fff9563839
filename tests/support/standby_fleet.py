# SPDX-License-Identifier: Apache-2.0
"""Fleet states with a recovery plan whose web tier is scaled to zero at the standby."""

from gtm.model.document import RecoveryPlan
from gtm.model.hook import HookInventory, HookResult, HookState, InstalledHook
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.persistent_map import Map
from gtm.model.recovery_run import RecoveryRun
from gtm.model.report import Served
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.plans.readiness.evidence import ANY_OBSERVER
from gtm.recovery.plans.readiness.schedule import next_record
from gtm.store import codec, hook_keys, keys
from gtm.store.fold import restore_world
from gtm.store.protocol import Put
from gtm.store.state_file import records_of
from tests.support import single_active_fleet
from tests.support.fleet_records import WEB, report

SHOP = ServiceKey("shop", "shop")
HOOKS = {"scale-up": "run", "db-check": "check", "db-promote": "promote"}
STEPS = [
    {"run": {"hook": "scale-up"}},
    {"switchover": {"service": "db", "check": "db-check", "promote": "db-promote"}},
    {"move": {"services": ["web"]}},
]
PASSED = HookResult(state=HookState.SUCCEEDED, data_age_s=2.0)
FAILED = HookResult(state=HookState.FAILED, reason="exit code 1", log_tail="secret")


def plan(**fields):
    spec = {"clusters": ["eu", "us"], "objectives": {"dataLoss": "30s", "outage": "5m"}, "steps": STEPS}
    document = RecoveryPlan.model_validate({"metadata": SHOP._asdict(), "spec": spec | fields})
    return {keys.document(document.key): document}


def installed(cluster, roles=HOOKS):
    hooks = tuple(InstalledHook(namespace="shop", name=name, role=role) for name, role in roles.items())
    return {hook_keys.inventory(cluster): HookInventory(hooks=hooks)}


def web(cluster, total, healthy):
    return {keys.service_report(cluster, WEB): report(cluster, total, healthy)}


def run(state, **fields):
    return {
        keys.recovery_run(SHOP): RecoveryRun(
            id="1", plan=str(SHOP), source="eu", target="us", state=state, **fields
        )
    }


def without_plan():
    world = single_active_fleet.fleet()
    world = world.evolve(
        documents=world.documents.delete(DocumentKey("Cluster", "", "ap")),
        services=Map({key: reports.delete("ap") for key, reports in world.services.items()}),
        profiles=world.profiles.delete("ap"),
        heartbeats=world.heartbeats.delete("ap"),
    )
    return restore_world(world, web("us", 0, 0))


def fleet():
    return restore_world(without_plan(), plan() | installed("eu") | installed("us"))


def step(world, result=None, observer=ANY_OBSERVER):
    """Take one step of the managers' task, in which each pending check has this result."""
    pending = world.readiness[SHOP].pending.values() if result and SHOP in world.readiness else ()
    results = {order.id: result for order in pending}
    state = fleet_readiness(world, observer)[SHOP].state
    record = next_record(
        world, world.recovery_plans()[SHOP], state, results, observer=observer, unique_id=str(world.clock)
    )
    return restore_world(world, {keys.readiness(SHOP): record})


def checked(world, result=PASSED, observer=ANY_OBSERVER):
    return step(step(step(world, None, observer), result, observer), None, observer)


def after(world, seconds):
    return world.evolve(clock=world.clock + seconds)


def database(active):
    """Return the records of shop/db, for the stages whose gateways are named gw-0."""
    world, served = single_active_fleet.fleet(active), Served(ingress=("gw-0",), public=("gw-0",))
    for cluster in ("eu", "us"):
        world = single_active_fleet.with_reports(world, cluster, served=served)
    records = records_of(world)
    return {key: record for key, record in records if key.endswith("/db") and "/ap/" not in key}


def puts(records):
    return [Put(key, codec.encode(record)) for key, record in records.items()]
