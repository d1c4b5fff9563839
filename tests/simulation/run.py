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
from tests.simulation.traffic import IdealSecond, Second, Traffic, ideal_second
from tests.simulation.truth import CHECKERS, Conditions, Timeline

_QUIET_S = 70
"""A run ends early once routing has been normal for this long after the last incident."""
_LONGEST_TAIL_S = 900
_SCORED_TAIL_S = 300
"""Every router is scored until this long after the last incident."""
_STATUS_EVERY_S = 5


class Tick(NamedTuple):
    """One second. `normal` is the frozen routing: gtm's routes if nothing had failed."""

    conditions: Conditions
    routes: Routes
    normal: Routes
    gtm: Second
    frozen: Second | None
    ideal: IdealSecond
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
    scored_ticks: list[Tick] = field(default_factory=list)
    """A period that depends only on the scenario. If `ticks` ends sooner, its last routes stay in use."""

    @property
    def usual_load(self):
        return self.ticks[0].gtm.load

    def failed_requests(self):
        return {
            "frozen": sum(tick.frozen.failed for tick in self.ticks),
            "gtm": sum(tick.gtm.failed for tick in self.ticks),
            "ideal": sum(tick.ideal.failed for tick in self.ticks),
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
        return scenario.last_incident_end_s + limits.return_s(scenario, self.usual_load)


def is_normal(tick):
    """Return whether DNS answers and the gateways' first priorities are those of frozen routing."""
    routes, normal = tick.routes, tick.normal
    if routes == normal:
        return True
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

    def __init__(self, scenario, fleet, *, is_static):
        self.routes, self._observed = fleet.routes, fleet
        planned = replace(scenario, incidents=tuple(scenario.incidents_of({"drain", "forbid"})))
        can_change = planned.incidents or scenario.declares_capacity
        self._fleet = Fleet(planned) if can_change and not is_static else None
        self._timeline = Timeline(planned)
        self._conditions = self._visible = None

    def step(self, now_s, conditions):
        if self._fleet is None:
            return
        self._fleet.store.commit(self._observed.store.load_reports())
        if conditions is not self._conditions:
            self._conditions = conditions
            # Operators can act only while the API is available.
            self._visible = replace(
                self._timeline[now_s],
                etcd_up=conditions.etcd_up,
                managers_up=conditions.managers_up,
                stopped=conditions.stopped.intersection(CHECKERS),
            )
        self._fleet.step(self._visible)
        self.routes = self._fleet.routes


def simulate(
    scenario, *, make_fleet=Fleet, make_traffic=Traffic, observe=None, gtm_only=False, with_rival=False
):
    """Return the run. `observe(run, fleet)` is called after every second.

    `gtm_only` computes only what gtm's score needs: no frozen routing and no incident list.
    `with_rival` adds the frozen routes, which the rival starts from.
    """
    run, timeline, fleet = Run(scenario), Timeline(scenario), make_fleet(scenario)
    frozen = _FrozenRouter(scenario, fleet, is_static=gtm_only and not with_rival)
    traffic, frozen_traffic = make_traffic(scenario, fleet.routes), Traffic(scenario, frozen.routes)
    gateways = {name: GatewayStats(scenario, name) for name in scenario.names if scenario.has_agents}
    links = LinkProbes(scenario)
    ticks, scored_s = run.ticks, scenario.last_incident_end_s + _SCORED_TAIL_S

    def move_traffic(now_s, incidents=None):
        conditions = timeline[now_s]
        is_unchanged = ticks and conditions is ticks[-1].conditions
        return Tick(
            conditions,
            fleet.routes,
            frozen.routes,
            gtm=traffic.step(now_s, fleet.routes, conditions, links.step(conditions)),
            frozen=None if gtm_only else frozen_traffic.step(now_s, frozen.routes, conditions),
            ideal=ticks[-1].ideal if is_unchanged else ideal_second(scenario, conditions),
            rollout_phase=str(fleet.rollout.phase) if fleet.rollout else "",
            incidents=incidents,
        )

    reports, quiet_s, end_s = {}, 0, math.inf
    while len(ticks) < end_s and quiet_s < _QUIET_S:
        now_s = len(ticks)
        conditions = timeline[now_s]
        fleet.step(conditions, reports)
        frozen.step(now_s, conditions)
        reads_status = now_s % _STATUS_EVERY_S == 0 and not gtm_only
        ticks.append(move_traffic(now_s, fleet.read_incidents() if reads_status else None))
        reports = _gateway_reports(gateways, ticks[-1].gtm, conditions, now_s)
        is_over = now_s >= scenario.last_incident_end_s and not (fleet.rollout and fleet.rollout.active)
        quiet_s = quiet_s + 1 if is_over and is_normal(run.ticks[-1]) else 0
        if now_s == 0:
            end_s = min(_end_s(run), scored_s) if gtm_only else _end_s(run)
        if observe:
            observe(run, fleet)
    run.scored_ticks = ticks[:scored_s] + [move_traffic(now_s) for now_s in range(len(ticks), scored_s)]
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
