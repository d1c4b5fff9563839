# SPDX-License-Identifier: Apache-2.0
"""A whole gtm fleet in virtual time. Only the network, the timers and etcd are simulated.

`step` takes the conditions of the next second, and `routes` is what clients and gateways then follow.
`tests.simulation.scripted` lets a test set the conditions itself.
"""

import random

from gtm.health.liveness import HeartbeatLossWatch, PlanTimeAdvancer
from gtm.health.target_quorum import with_provisional_passes
from gtm.incidents.compute import compute_incidents
from gtm.incidents.facts import LocalProcessHealth
from gtm.manager.outputs.local_answers import NO_FAILURES, LocalCheckResults, narrow_plan
from gtm.manager.planning._idle import carry_forward
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.override import Action, Override
from gtm.model.vote import AddressVote
from gtm.monitor.witness.local_gateways import clusters_without_quorum
from gtm.recovery.switchover.machine import is_abandoned, reopen
from gtm.recovery.switchover.observation import observe_groups
from gtm.routing.inputs.fleet import fleet_inputs_of
from gtm.routing.rollout import commands
from gtm.routing.rollout.machine import advance
from gtm.routing.single_active.following import leader_changes
from gtm.store import codec, keys
from tests.simulation import resources
from tests.simulation.data_plane import DnsCompiler, Routes, XdsCompiler
from tests.simulation.gateway_stats import load_report
from tests.simulation.processes import EPOCH_S, TIMING, Agent, Checker
from tests.simulation.resources import SERVICE
from tests.simulation.store import Store
from tests.simulation.traffic import Traffic
from tests.simulation.truth import conditions_at

_START_UP_S = 10
_MAX_CYCLES = 8
"""Planning cycles in one second. Each follows the ledger writes of the one before."""


class ControlPlane:
    """The agents, the checkers, etcd and the planner. `cycle.plan` is the latest plan."""

    def __init__(self, scenario, documents):
        self.scenario, self.store, self.cycle = scenario, Store(), Cycle()
        self.now_s = -_START_UP_S - 1
        self.processes = {}
        self._rng = random.Random(scenario.seed)
        self._checkers = resources.checkers(scenario)
        self._kinds = dict.fromkeys(scenario.names if scenario.has_agents else (), Agent)
        self._kinds |= dict.fromkeys(self._checkers, Checker)
        self._sites = {name: resources.site_of(scenario, name) for name in self._kinds}
        self._silences, self._clock = HeartbeatLossWatch(), PlanTimeAdvancer()
        self._connected_s = {}
        self.store.put(keys.CLOCK, EPOCH_S + self.now_s)
        self.store.commit({keys.document(item.key): codec.encode(item) for item in documents})

    def step(self, conditions, reports=None):
        """Run one second. `reports` holds the gateways' load reports that are due, by cluster."""
        self.now_s += 1
        is_planning = self._is_planning(conditions)
        self._run_processes(conditions, reports or {})
        self._watch_liveness(is_planning)
        if is_planning:
            self._plan()

    def _is_planning(self, conditions):
        running = (name for name in self._checkers if name not in conditions.stopped)
        return any(self._reaches_store(name, conditions) for name in running)

    def _run_processes(self, conditions, reports):
        writes = {}
        for name, kind in self._kinds.items():
            if name in conditions.stopped:
                self.processes.pop(name, None)
                continue
            if name not in self.processes:
                self._start(name, kind)
            process = self.processes[name]
            process.step(self.now_s, conditions)
            if name in reports:
                process.take_report(reports[name], self.now_s)
            if self._reaches_store(name, conditions):
                self._connected_s[name] = self.now_s
                writes |= process.publisher.take_pending()
        for name, connected_s in self._connected_s.items():
            if conditions.etcd_up and self.now_s - connected_s > TIMING.lease_ttl_s:
                writes[keys.heartbeat(name)] = None
        self.store.commit(writes)

    def _start(self, name, kind):
        restarts = self.scenario.incidents_of({"restart"})
        if kind is Checker and any(item.end_s == self.now_s and item.state == "no" for item in restarts):
            self.store.put(keys.target_votes(name, SERVICE), None)
            if self.scenario.mode == "standalone":
                self.store.put(keys.service_ledger(SERVICE), None)
        saved = self.store.world.target_votes.get(SERVICE, {}).get(name)
        if saved and self.scenario.mode == "standalone":
            self.store.put(keys.target_votes(name, SERVICE), with_provisional_passes(saved))
        self.processes[name] = kind(name, self.scenario, self.store, self._rng, self.now_s)

    def _reaches_store(self, name, conditions):
        if self.scenario.mode == "standalone":
            return True
        return conditions.etcd_up and conditions.connects(self._sites[name], self.scenario.etcd_site)

    def _watch_liveness(self, is_planning):
        for write in self._silences.observe(self.store.world, self.now_s, is_planning):
            self.store.compare_and_swap(write)
        if tick := self._clock.observe(self.store.world, self.now_s, is_planning):
            self.store.put(keys.CLOCK, tick.plan_time)

    def _plan(self):
        for _ in range(_MAX_CYCLES):
            world = self.store.world
            self.cycle = carry_forward(self.cycle, world) or next_cycle(self.cycle, world)
            if self.cycle.settled:
                return
            for write in self.cycle.writes:
                self.store.compare_and_swap(write)


class Fleet(ControlPlane):
    """Adds operators, rollouts and data planes. At second 0 it is healthy and knows its demand."""

    def __init__(self, scenario):
        super().__init__(scenario, resources.fleet_resources(scenario))
        self.routes = Routes({}, {}, {})
        self._dns, self._xds = DnsCompiler(scenario), XdsCompiler()
        self._dns_inputs = self._xds_inputs = self._forbidden = None
        self._drained = frozenset()
        self.incidents = []
        healthy = conditions_at(scenario, -1)
        for _ in range(_START_UP_S - 1):
            self.step(healthy)
        offered = Traffic(scenario, self.routes).step(0, self.routes, healthy).offered
        self.step(healthy, {name: load_report(rates) for name, rates in offered.items()})

    @property
    def rollout(self):
        return self.store.world.rollouts.get(SERVICE)

    def read_incidents(self):
        """Return the incident list, as a manager computes it for `gtm status`."""
        facts = LocalProcessHealth(previous_incidents=self.incidents)
        self.incidents = compute_incidents(self.cycle.world, self.cycle.plan, facts)
        return self.incidents

    def step(self, conditions, reports=None):
        has_manager = conditions.managers_up and self._is_planning(conditions)
        if has_manager:
            self._operate(conditions, self.now_s + 1)
        super().step(conditions, reports)
        if has_manager and self.rollout:
            self._advance_rollout()
        if has_manager and self.scenario.single_active:
            self._follow_leader()
            self._cancel_abandoned_switchover()
        self._compile(conditions)

    def _follow_leader(self):
        world = self.store.world
        for change in leader_changes(fleet_inputs_of(world)):
            self.store.put(keys.active(SERVICE), change.record(world, str(self.now_s)))
            self._plan()

    def _cancel_abandoned_switchover(self):
        for group in filter(is_abandoned, observe_groups(self.store.world)):
            self.store.put(keys.active(SERVICE), reopen(group, str(self.now_s)))
            self._plan()

    def _operate(self, conditions, now_s):
        """Do what operators want. They try again until the API is available."""
        if conditions.forbidden != self._forbidden:
            self._forbidden = conditions.forbidden
            service = resources.service(self.scenario, conditions.forbidden)
            self.store.put(keys.document(service.key), service)
        for cluster in sorted(conditions.drained ^ self._drained):
            now = self.store.world.clock
            drain = Override(
                cluster=cluster, action=Action.DRAIN, owner="operator", reason="", created_at=now
            )
            self.store.put(keys.override(cluster), drain if cluster in conditions.drained else None)
        self._drained = conditions.drained
        if self.scenario.rollout and now_s >= self.scenario.rollout.start_s and not self.rollout:
            resource = resources.rollout(self.scenario)
            record = commands.start(self.store.world, resource, run_id="1", actor="operator")
            self.store.put(keys.rollout(SERVICE), record)

    def _advance_rollout(self):
        plan = self.cycle.plan.services.get(str(SERVICE))
        record = advance(self.store.world, SERVICE, plan, overrides_locked=False)
        if record is not self.rollout:
            self.store.put(keys.rollout(SERVICE), record)
            self._plan()

    def _compile(self, conditions):
        world, routes = self.cycle.world, self.routes
        own_results = self._own_results(conditions)
        dns_inputs = self.cycle.plan_digest, world.documents, own_results
        if dns_inputs != self._dns_inputs:
            self._dns_inputs = dns_inputs
            plan, _ = narrow_plan(self.cycle, own_results)
            routes = routes._replace(answers=self._dns.answers(world, plan))
        # A gateway keeps its configuration while its agent or all managers are down.
        served = [name for name in self.scenario.names if name in self.processes and conditions.managers_up]
        xds_inputs = self.cycle.plan_digest, world.documents, served
        if served and xds_inputs != self._xds_inputs:
            self._xds_inputs = xds_inputs
            priorities, canary = self._xds.routes(world, self.cycle.plan, served)
            kept = {name: percent for name, percent in routes.canary.items() if name not in served}
            routes = routes._replace(priorities=routes.priorities | priorities, canary=kept | canary)
        if routes != self.routes:
            self.routes = routes

    def _own_results(self, conditions):
        """Return the failures that the last DNS node sees itself. Clients ask that node."""
        if self.scenario.mode == "standalone":
            return NO_FAILURES
        node = self.processes[self._checkers[-1]]
        gateways = {
            cluster: {
                name: AddressVote(False) for name, state in tally.vantage.gateways.items() if not state.public
            }
            for cluster, tally in node.tallies.items()
            if any(state.up is False for state in tally.listener_states.values())
        }
        if gateways and conditions.etcd_up:
            undecided = clusters_without_quorum(self.cycle.world)
            gateways = {cluster: results for cluster, results in gateways.items() if cluster in undecided}
        results = node.vote.targets.values() if node.vote else ()
        if not gateways and all(vote.healthy for target in results for vote in target.values()):
            return NO_FAILURES
        votes = {str(SERVICE): node.vote} if node.vote else {}
        return LocalCheckResults(votes=votes, gateways=gateways, connected=conditions.etcd_up)
