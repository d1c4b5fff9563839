# SPDX-License-Identifier: Apache-2.0
"""Runs a scenario three ways: with gtm, with frozen routing and with an ideal router."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from tests.simulation import limits
from tests.simulation.data_plane import Routes
from tests.simulation.fleet import Fleet
from tests.simulation.gateway_stats import GatewayStats
from tests.simulation.links import LinkProbes
from tests.simulation.scenario import Scenario
from tests.simulation.traffic import Second, Traffic, ideal_failures
from tests.simulation.truth import CHECKERS, Conditions, Timeline

_QUIET_S = 70
"""A run ends early once routing has been normal for this long after the last incident."""
_LONGEST_TAIL_S = 900
_STATUS_EVERY_S = 5


class Tick(NamedTuple):
    """One second. `normal` is the frozen routing: gtm's routes if nothing had failed."""

    conditions: Conditions
    routes: Routes
    normal: Routes
    gtm: Second
    frozen: Second
    ideal_failed: float
    rollout_phase: str
    incidents: Sequence | None
    """gtm's incident list, in the seconds in which it is read."""

    @property
    def is_normal(self):
        return is_normal(self)


@dataclass
class Run:
    scenario: Scenario
    ticks: list[Tick] = field(default_factory=list)

    @property
    def usual_load(self):
        return self.ticks[0].frozen.load

    def failed_requests(self):
        return {
            "frozen": sum(tick.frozen.failed for tick in self.ticks),
            "gtm": sum(tick.gtm.failed for tick in self.ticks),
            "ideal": sum(tick.ideal_failed for tick in self.ticks),
        }

    def normal_since_s(self):
        """Return the second from which routing stayed normal, or None if it is not normal at the end."""
        for now_s in reversed(range(len(self.ticks))):
            if not is_normal(self.ticks[now_s]):
                return now_s + 1 if now_s + 1 < len(self.ticks) else None
        return 0

    def heal_deadline_s(self):
        """Return when routing must be normal again. A manual return and a faulty version set no limit."""
        scenario = self.scenario
        if scenario.has_faulty_version:
            return math.inf
        if all(incident.kind in {"all-down", "checker-network"} for incident in scenario.incidents):
            scenario = replace(scenario, failback="auto")
        lookalikes = *self._uneven_slowdowns(), *self.untested_bad_callers()
        scenario = replace(scenario, incidents=(*scenario.incidents, *lookalikes))
        waits = [limits.return_s(scenario, name, load) for name, load in self.usual_load.items()]
        longest_s = max([limits.settling_s(scenario), *waits])
        return scenario.last_incident_end_s + longest_s + limits.overload_s(scenario, self.usual_load)

    def untested_bad_callers(self):
        """Yield bad callers as their cluster's own fault, if no observation can show the difference.

        That cluster has no other callers, and the errors end before a shift can show that they follow.
        """
        scenario = self.scenario
        for fault in scenario.incidents_of({"bad-caller"}) if scenario.gray_action == "shift" else ():
            callers = {attempt.caller for attempt in self.ticks[0].frozen.attempts[fault.cluster]}
            if callers == {"local"} and fault.duration_s < limits.caller_test_s(
                scenario, self.usual_load, fault
            ):
                yield replace(fault, kind="5xx")

    def _uneven_slowdowns(self):
        """Yield a shared slowdown as the own fault of each cluster that is far slower than an idle one."""
        sites = self.scenario.sites
        idle_ms = min((site.latency_ms for site in sites if not self.usual_load[site.name]), default=math.inf)
        for slowdown in self.scenario.incidents_of({"slow-dependency"}):
            for site in sites:
                if self.scenario.gray_action == "shift" and site.latency_ms > 3 * idle_ms:
                    yield replace(slowdown, kind="slow", cluster=site.name)


def is_normal(tick):
    """Return whether DNS answers and the gateways' first priorities are those of frozen routing."""
    routes, normal = tick.routes, tick.normal
    pairs = [(answer.shares, normal.answers[key].shares) for key, answer in routes.answers.items()]
    pairs += [
        (levels[0] if levels else (), normal.priorities[key][0] if normal.priorities[key] else ())
        for key, levels in routes.priorities.items()
        if not key[1]
    ]
    return all(left == right or _distance(left, right) <= limits.SHARE_TOLERANCE for left, right in pairs)


def _distance(left, right):
    """Return the part of the traffic that two lists of weighted clusters send to different clusters."""
    has_traffic = [any(weight for _, weight in side) for side in (left, right)]
    if not all(has_traffic):
        return float(any(has_traffic))
    left, right = (
        {name: weight / sum(dict(side).values()) for name, weight in side} for side in (left, right)
    )
    return sum(max(0.0, share - right.get(name, 0.0)) for name, share in left.items())


class _FrozenRouter:
    """A second fleet that follows the operators and the measured demand, and never sees a failure."""

    def __init__(self, scenario, fleet):
        self.routes, self._observed = fleet.routes, fleet
        planned = replace(scenario, incidents=tuple(scenario.incidents_of({"drain", "forbid"})))
        self._fleet = Fleet(planned) if planned.incidents or scenario.declares_capacity else None
        self._timeline = Timeline(planned)

    def step(self, now_s, conditions):
        if self._fleet is None:
            return
        self._fleet.store.commit(self._observed.store.load_reports())
        # Operators can act only while the API is available.
        visible = replace(
            self._timeline[now_s],
            etcd_up=conditions.etcd_up,
            managers_up=conditions.managers_up,
            stopped=conditions.stopped.intersection(CHECKERS),
        )
        self._fleet.step(visible)
        self.routes = self._fleet.routes


def simulate(scenario, *, make_fleet=Fleet, observe=None):
    """Return the run. `observe(run, fleet)` is called after every second."""
    run, timeline, fleet = Run(scenario), Timeline(scenario), make_fleet(scenario)
    frozen = _FrozenRouter(scenario, fleet)
    traffic, frozen_traffic = Traffic(scenario, fleet.routes), Traffic(scenario, frozen.routes)
    gateways = {name: GatewayStats(scenario, name) for name in scenario.names if scenario.has_agents}
    links = LinkProbes(scenario)
    reports, quiet_s, end_s = {}, 0, math.inf
    while len(run.ticks) < end_s and quiet_s < _QUIET_S:
        now_s = len(run.ticks)
        conditions = timeline[now_s]
        if now_s == 0 or conditions is not timeline[now_s - 1]:
            ideal_failed = ideal_failures(scenario, conditions)
        fleet.step(conditions, reports)
        frozen.step(now_s, conditions)
        second = traffic.step(now_s, fleet.routes, conditions, links.step(conditions))
        frozen_second = frozen_traffic.step(now_s, frozen.routes, conditions)
        phase = str(fleet.rollout.phase) if fleet.rollout else ""
        incidents = fleet.read_incidents() if now_s % _STATUS_EVERY_S == 0 else None
        run.ticks.append(
            Tick(
                conditions, fleet.routes, frozen.routes, second, frozen_second, ideal_failed, phase, incidents
            )
        )
        reports = _gateway_reports(gateways, second, conditions, now_s)
        is_over = now_s >= scenario.last_incident_end_s and not (fleet.rollout and fleet.rollout.active)
        quiet_s = quiet_s + 1 if is_over and is_normal(run.ticks[-1]) else 0
        if now_s == 0:
            end_s = _end_s(run)
        if observe:
            observe(run, fleet)
    return run


def _gateway_reports(gateways, second, conditions, now_s):
    reports = {}
    for name, stats in gateways.items():
        stats.add(second)
        if stats.is_due(now_s):
            report = stats.flush(now_s)
            reports[name] = None if name in conditions.unreachable else report
    return reports


def _end_s(run):
    scenario, deadline_s = run.scenario, run.heal_deadline_s()
    end_s = scenario.last_incident_end_s if deadline_s == math.inf else deadline_s
    if scenario.rollout:
        end_s = max(end_s, scenario.last_incident_end_s + limits.rollout_s(scenario))
    return min(end_s + 2 * _QUIET_S, scenario.last_incident_end_s + _LONGEST_TAIL_S)
