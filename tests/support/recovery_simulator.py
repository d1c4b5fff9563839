# SPDX-License-Identifier: Apache-2.0
"""Drives a recovery run's state machine. The simulator plays the store, the agents and the databases."""

from itertools import count

from msgspec.structs import replace

from gtm.model.document import RecoveryPlan
from gtm.model.errors import GuardRefused
from gtm.model.hook import DatabaseRole, HookInventory, HookResult, HookState, InstalledHook
from gtm.model.ids import ServiceKey
from gtm.model.lineage import Lineage
from gtm.model.readiness import ActiveSiteChecks, ReadinessRecord
from gtm.model.single_active import GateReport
from gtm.recovery.plans.run import machine
from gtm.recovery.plans.run.messages import RecoveryRequest
from gtm.recovery.plans.run.requests import decide
from gtm.recovery.plans.run.transition import Evidence
from gtm.routing.compute import compute_plan
from gtm.routing.simulation.scenarios import settle_ledgers
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.single_active_fleet import DB, QUEUE, fleet, with_reports

KEY = ServiceKey("shop", "shop")
SWITCHOVER = {"switchover": {"service": "db", "check": "check", "demote": "demote", "promote": "promote"}}
SECOND_SWITCHOVER = {
    "switchover": {"service": "queue", "check": "check", "demote": "demote-queue", "promote": "promote-queue"}
}
STEPS = [
    {"run": {"hook": "scale-up"}},
    SWITCHOVER,
    {"move": {"services": ["web"]}},
    {"run": {"hook": "smoke"}},
]
PASSED = HookResult(state=HookState.SUCCEEDED, data_age_s=1.0)
FAILED = HookResult(state=HookState.FAILED, reason="exit code 1")
RUNNING = HookResult(state=HookState.RUNNING, timeout_s=300)


def recovery_plan(**fields):
    spec = {"clusters": ["eu", "us"], "objectives": {"dataLoss": "30s"}, "steps": STEPS, **fields}
    return RecoveryPlan.model_validate({"metadata": {"namespace": "shop", "name": "shop"}, "spec": spec})


class Simulator:
    """`outcomes` replaces the result of a hook, by its name or by its name and cluster."""

    def __init__(self, *, prints_roles=False, steps=STEPS, group="data"):
        self.plan, self.prints_roles = recovery_plan(steps=steps), prints_roles
        self.world = restore_world(fleet(group=group), {keys.document(self.plan.key): self.plan})
        hooks = tuple(
            InstalledHook(namespace="shop", name=name, role=role) for name, role in self.plan.spec.hooks
        )
        self.inventories = dict.fromkeys(["eu", "us"], HookInventory(hooks=hooks, sets_site=True))
        if prints_roles:
            record = ReadinessRecord(active_site=ActiveSiteChecks(hooks=("check",)))
            installed = {f"clusters/{name}/hooks": hooks for name, hooks in self.inventories.items()}
            self.world = restore_world(self.world, {"readiness/shop/shop": record, **installed})
        self.primaries = {f"shop/{step.service}": {"eu"} for step in self.plan.spec.switchovers}
        self.outcomes, self.results, self.started = {}, {}, []
        self.frozen_gates, self.silence_s, self.orders = set(), 0.0, []
        self.heartbeat_age_s, self.published_ttl_s = 0.0, 0.0
        self.pending_gateways, self.stuck_gateways = (), ()
        self._ids = map(str, count())

    @property
    def run(self):
        return self.world.recovery_runs.get(KEY)

    @property
    def writable(self):
        return set().union(*self.primaries.values())

    @property
    def open_clusters(self):
        reports = self.world.services[DB]
        return {name for name in self.world.heartbeats if reports[name].gate.is_open}

    @property
    def web_clusters(self):
        return {
            name
            for route in compute_plan(self.world)[0].services["shop/web"].routes
            for name in route.weights
        }

    def request(self, action="start", **fields):
        request = RecoveryRequest(request_id=next(self._ids), action=action, **fields)
        preview, transition = decide(KEY, request, "kim", self.evidence(), self.inventories)
        if preview.refused:
            raise GuardRefused("\n".join(preview.refused))
        for clusters in self.primaries.values():
            clusters.difference_update(request.fenced)
        if transition:
            self._write(transition)
        return preview

    def submit(self, action="start", **fields):
        self.request(action, **fields)
        return self.settle()

    def settle(self, seconds=0):
        self.world = settle_ledgers(self.world.evolve(clock=self.world.clock + seconds))
        for _ in range(100):
            self.report_gates()
            if not self.step():
                return self.run
        raise AssertionError("the run never settles")

    def reach(self, action):
        """Continue until a step with this action has started, but has done nothing yet."""
        for _ in range(100):
            if (self.run.current_step.action, self.run.current_step.state) == (action, "running"):
                return self.run
            self.report_gates()
            self.step()
        raise AssertionError(f"the run never reaches {action}")

    def step(self):
        """Do what a manager does once, and return whether anything changed."""
        run = self.run
        if run is None or run.state != "running":
            return False
        transition, step = machine.advance(run, self.evidence()), run.current_step
        if transition.run != run or transition.has_effects:
            self._write(transition)
            return True
        if not step.hook or step.order_id in self.results or step.cluster not in self.world.heartbeats:
            return False
        self.started.append(f"{step.hook} {step.cluster}")
        self.orders.append(order := machine.hook_order(run, step, ""))
        self.results[step.order_id] = self._execute(order)
        return True

    def _execute(self, order):
        outcome = self.outcomes.get(f"{order.name} {order.cluster}", self.outcomes.get(order.name))
        result, primaries = outcome or PASSED, self.primaries.get(order.service)
        if order.role == "promote" and result.state is not HookState.NOT_STARTED:
            primaries.add(order.cluster)
        elif order.role == "demote" and result is PASSED:
            primaries.discard(order.cluster)
        elif order.role == "check" and self.prints_roles and result.state in (PASSED.state, FAILED.state):
            is_primary = order.cluster in primaries
            is_healthy = (
                is_primary if order.cluster == order.from_cluster else primaries == {order.from_cluster}
            )
            result = outcome or (PASSED if is_healthy else replace(FAILED, data_age_s=1.0))
            return replace(result, database_role=DatabaseRole.PRIMARY if is_primary else DatabaseRole.STANDBY)
        return result

    def switch_over_without_promoting(self, cluster):
        record = replace(self.world.active[DB], cluster=cluster, change_id=f"by-hand-{next(self._ids)}")
        self.world = restore_world(self.world, {keys.active(key): record for key in (DB, QUEUE)})
        self.report_gates()

    def report_gates(self):
        for key in (DB, QUEUE):
            record = self.world.active[key]
            is_current = self.world.lineage.has_all_writes_of(record.lineage_id)
            for name in set(self.world.heartbeats) - self.frozen_gates:
                was_open = self.world.services[key][name].gate.is_open
                is_open = record.cluster == name and not record.switchover and (is_current or was_open)
                gate = GateReport(change_id=record.change_id, is_open=is_open)
                self.world = with_reports(self.world, name, (key,), gate=gate)

    def lose(self, cluster):
        if cluster in self.world.heartbeats:
            self.world = self.world.evolve(heartbeats=self.world.heartbeats.delete(cluster))

    def take_over(self):
        self.world = self.world.evolve(lineage=Lineage(id=next(self._ids)))

    def evidence(self):
        step = self.run.current_step if self.run and not self.run.is_finished else None
        return Evidence(
            world=self.world,
            routing=compute_plan(self.world)[0],
            now=self.world.clock,
            nonce=next(self._ids),
            hook=self.results.get(step.order_id) if step and step.state != "pending" else None,
            silence_s=self.silence_s,
            heartbeat_age_s=self.heartbeat_age_s,
            published_ttl_s=self.published_ttl_s,
            pending_gateways=self.pending_gateways,
            stuck_gateways=self.stuck_gateways,
        )

    def _write(self, transition):
        records = {keys.active(ServiceKey.parse(name)): record for name, record in transition.active.items()}
        overrides = self.world.overrides.update(transition.drains)
        for name in transition.ended_drains:
            overrides = overrides.delete(name)
        world = restore_world(
            self.world.evolve(overrides=overrides), {**records, keys.recovery_run(KEY): transition.run}
        )
        self.world = settle_ledgers(world) if transition.drains else world
        assert all(len(clusters) <= 1 for clusters in self.primaries.values()), "a database has two writers"
        if self.prints_roles and self.run.state == "succeeded" and "could not verify" not in self.run.message:
            assert all(clusters == {self.run.target} for clusters in self.primaries.values())
