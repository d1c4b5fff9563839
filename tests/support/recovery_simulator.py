# SPDX-License-Identifier: Apache-2.0
"""Drives a recovery run's state machine. The simulator plays the store, the agents and the databases."""

from itertools import count

from gtm.model.document import RecoveryPlan
from gtm.model.errors import GuardRefused
from gtm.model.hook import HookInventory, HookResult, HookState, InstalledHook
from gtm.model.ids import ServiceKey
from gtm.model.lineage import Lineage
from gtm.model.single_active import GateReport
from gtm.recovery_plans.run import machine
from gtm.recovery_plans.run.messages import RecoveryRequest
from gtm.recovery_plans.run.requests import decide
from gtm.recovery_plans.run.transition import Evidence
from gtm.routing.compute import compute_plan
from gtm.routing.simulation.scenarios import settle_ledgers
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.single_active_fleet import DB, fleet, with_reports

KEY = ServiceKey("shop", "shop")
SWITCHOVER = {"switchover": {"service": "db", "check": "check", "demote": "demote", "promote": "promote"}}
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
    def __init__(self):
        self.plan = recovery_plan()
        self.world = restore_world(fleet(), {keys.document(self.plan.key): self.plan})
        hooks = tuple(
            InstalledHook(namespace="shop", name=name, role=role) for name, role in self.plan.spec.hooks
        )
        self.inventories = dict.fromkeys(["eu", "us"], HookInventory(hooks=hooks))
        self.outcomes, self.results, self.started = {}, {}, []
        self.writable, self.frozen_gates, self.silence_s = {"eu"}, set(), 0.0
        self._ids = map(str, count())

    @property
    def run(self):
        return self.world.recovery_runs.get(KEY)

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
        preview, transition = decide(KEY, request, "kim", self._evidence(), self.inventories)
        if preview.refused:
            raise GuardRefused("\n".join(preview.refused))
        self.writable -= set(request.fenced)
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

    def step(self):
        """Do what a manager does once, and return whether anything changed."""
        run = self.run
        if run is None or run.state != "running":
            return False
        transition, step = machine.advance(run, self._evidence()), run.current_step
        if transition.run != run or transition.has_effects:
            self._write(transition)
            return True
        if not step.hook or step.order_id in self.results or step.cluster not in self.world.heartbeats:
            return False
        self.started.append(f"{step.hook} {step.cluster}")
        self.results[step.order_id] = result = self.outcomes.get(step.hook, PASSED)
        if step.action == "promote" and result.state is not HookState.NOT_STARTED:
            self.writable.add(step.cluster)
        elif step.action == "demote" and result is PASSED:
            self.writable.discard(step.cluster)
        return True

    def report_gates(self):
        record = self.world.active[DB]
        is_current = self.world.lineage.has_all_writes_of(record.lineage_id)
        for name in set(self.world.heartbeats) - self.frozen_gates:
            is_open = (
                record.cluster == name
                and not record.switchover
                and (is_current or name in self.open_clusters)
            )
            self.world = with_reports(
                self.world, name, gate=GateReport(change_id=record.change_id, is_open=is_open)
            )

    def lose(self, cluster):
        if cluster in self.world.heartbeats:
            self.world = self.world.evolve(heartbeats=self.world.heartbeats.delete(cluster))

    def take_over(self):
        self.world = self.world.evolve(lineage=Lineage(id=next(self._ids)))

    def _evidence(self):
        step = self.run.current_step if self.run and not self.run.is_finished else None
        return Evidence(
            world=self.world,
            routing=compute_plan(self.world)[0],
            now=self.world.clock,
            nonce=next(self._ids),
            hook=self.results.get(step.order_id) if step and step.state != "pending" else None,
            silence_s=self.silence_s,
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
