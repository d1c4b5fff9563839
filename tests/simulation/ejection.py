# SPDX-License-Identifier: Apache-2.0
"""The rejected alternative of ADR 0052: gateways of `shift` services eject hosts that return errors.

A gateway's hosts are its cluster's endpoints and one gateway of each peer. The planner is unchanged.
"""

import argparse
import gc
import logging
from collections import Counter, defaultdict
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import structlog

from tests.simulation.generator import generate, generate_false_alarm
from tests.simulation.resources import ENDPOINTS
from tests.simulation.rival import expected_streaks, link_outcomes, rival_seconds
from tests.simulation.run import simulate
from tests.simulation.score import loss_of, score_gtm
from tests.simulation.traffic import Second, Traffic


class Settings(NamedTuple):
    """Envoy's outlier detection, with `max_ejection_percent: 100` and timeouts counted as errors."""

    consecutive_errors: int = 3
    interval_s: int = 5
    base_ejection_s: int = 10
    max_ejection_s: int = 30


@dataclass
class _Host:
    ejected_until_s: float = 0.0
    backoff: int = 0


class EjectingTraffic(Traffic):
    """Splits a second at each ejection, so clients and agents see only the errors before it."""

    def __init__(self, scenario, routes, settings):
        super().__init__(scenario, routes)
        self._settings, self.has_ejected = settings, False
        statuses = {str(status) for status in dict(scenario.gray_settings).get("failureStatuses", ())}
        self._errors = ("5xx", *(code for code in ("401", "404") if statuses & {code, "4xx"}))
        self._hosts = defaultdict(lambda: [_Host() for _ in range(ENDPOINTS)])
        self._streaks, self._timeouts = Counter(), defaultdict(Counter)
        self._counted = self._outcomes = None

    def step(self, now_s, routes, conditions, avoided_links=frozenset()):
        if now_s % self._settings.interval_s == 0:
            self._sweep(now_s)
        backlog, parts, left_s = self._backlog, [], 1.0
        while left_s > 1e-9:
            self._backlog, self._inputs = dict(backlog), None if parts else self._inputs
            ejected = {link for link in self._hosts if not self._in_use(link, conditions)}
            avoided = avoided_links | ejected
            followed = _with_panic(routes, conditions, avoided) if ejected else routes
            second = super().step(now_s, followed, conditions, avoided)
            lasted_s = self._run_until_ejection(now_s, left_s, second, conditions)
            parts.append((lasted_s, (*second, self._backlog)))
            left_s -= lasted_s
        if len(parts) == 1:
            return second
        weights, rows = zip(*parts, strict=True)
        *fields, self._backlog = (_weighted_sum(weights, column) for column in zip(*rows, strict=True))
        return Second(*fields)

    def _in_use(self, link, conditions):
        gateway, cluster = link
        lost = conditions.backends[cluster, conditions.subsets[0]].lost_endpoints
        count = round(ENDPOINTS * (1 - lost)) if gateway == cluster else 1
        return [host for host in self._hosts[link][:count] if not host.ejected_until_s]

    def _run_until_ejection(self, now_s, left_s, second, conditions):
        """Count errors until a gateway has ejected a whole cluster. Return the time that has passed."""
        if second is not self._counted:
            self._counted, self._outcomes = second, list(link_outcomes(second, self._errors))
        outcomes, failing = self._outcomes, []
        for link, successes, errors, _ in outcomes:
            failures = errors + self._timeouts[now_s][link]
            rate = expected_streaks(successes, failures, self._settings.consecutive_errors)
            if rate > 1e-6 and (hosts := self._in_use(link, conditions)):
                # Round robin divides the responses among the hosts, and each needs its own streak.
                failing.append((link, rate / len(hosts), hosts))
            else:
                self._streaks[link] = 0
        lasted_s = min([left_s, *((1 - self._streaks[link]) / rate for link, rate, _ in failing)])
        for link, rate, hosts in failing:
            self._streaks[link] += rate * lasted_s
            if self._streaks[link] > 1 - 1e-9:
                self._streaks[link], self.has_ejected = 0, True
                for host in hosts:
                    self._eject(host, now_s + 1 - left_s + lasted_s)
        if timeout_s := self._scenario.request_timeout_s:
            self._timeouts[now_s + timeout_s].update({link: hung * lasted_s for link, *_, hung in outcomes})
        return lasted_s

    def _eject(self, host, now_s):
        base_s, max_s = self._settings.base_ejection_s, self._settings.max_ejection_s
        host.backoff += host.backoff * base_s < max_s + base_s
        host.ejected_until_s = now_s + min(host.backoff * base_s, max_s)

    def _sweep(self, now_s):
        for hosts in self._hosts.values():
            for host in hosts:
                if not host.ejected_until_s:
                    host.backoff = max(0, host.backoff - 1)
                elif now_s >= host.ejected_until_s:
                    host.ejected_until_s = 0.0


def _with_panic(routes, conditions, avoided):
    """A gateway that has no healthy host spreads requests evenly over all hosts, whatever the plan says."""
    panicking = {}
    for (gateway, subset), levels in routes.priorities.items():
        serving = [name for level in levels for name, _ in level if conditions.serves(name)]
        if serving and all((gateway, name) in avoided for name in serving):
            level = tuple((name, ENDPOINTS if name == gateway else 1) for name in serving)
            panicking[gateway, subset] = (level,)
    return routes._replace(priorities=routes.priorities | panicking) if panicking else routes


def _weighted_sum(weights, values):
    """Add numbers, or nested mappings of numbers. A missing value is 0."""
    if not any(isinstance(value, dict) for value in values):
        return sum(weight * value for weight, value in zip(weights, values, strict=True))
    keys = dict.fromkeys(key for value in values for key in value or ())
    return {key: _weighted_sum(weights, [(value or {}).get(key, 0) for value in values]) for key in keys}


def _losses(scenario, settings):
    """Return the losses with ejection, of gtm as it is, and of the rival."""
    traffic = None

    def make_traffic(scenario, routes):
        nonlocal traffic
        traffic = EjectingTraffic(scenario, routes, settings)
        return traffic

    variant = simulate(scenario, make_traffic=make_traffic, gtm_only=True, with_rival=True)
    control = simulate(scenario, gtm_only=True, with_rival=True) if traffic.has_ejected else variant
    return score_gtm(variant).gtm, score_gtm(control).gtm, loss_of(control, rival_seconds(control))


def _summarize(label, rows):
    """Print totals, and ratios with the 95 % interval of a paired bootstrap over scenarios."""
    failed = np.array([[loss.failed for loss in row] for row in rows])
    moved = np.array([[loss.moved for loss in row] for row in rows])
    totals, samples = failed.sum(0), np.random.default_rng(0).choice(failed, (10_000, len(rows))).sum(1)
    print(f"{label}: {len(rows)} scenarios, failed {totals.round()}, moved {moved.sum(0).round()}")
    for name, left, right in (("ejection / rival", 0, 2), ("gtm / rival", 1, 2), ("ejection / gtm", 0, 1)):
        low, high = np.percentile(samples[:, left] / samples[:, right], [2.5, 97.5])
        print(f"  {name}: {totals[left] / totals[right]:.3f} ({low:.3f} to {high:.3f})")


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.ejection", description=__doc__)
    parser.add_argument("first_seed", type=int)
    parser.add_argument("count", type=int)
    parser.add_argument("--false-alarms", action="store_true")
    parser.add_argument("--settings", type=int, nargs=4, default=Settings(), metavar=Settings._fields)
    options, groups = parser.parse_args(), defaultdict(list)
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    gc.freeze()
    gc.set_threshold(50_000)
    print("Outage-seconds with ejection, of gtm and of the rival")
    for seed in range(options.first_seed, options.first_seed + options.count):
        scenario = (generate_false_alarm if options.false_alarms else generate)(seed)
        if scenario.gray_action == "shift" and not scenario.has_faulty_version:
            row = _losses(scenario, Settings(*options.settings))
            print(seed, *row, scenario.kind, sep="\t", flush=True)
            for label in ("All", "Can overload" if scenario.can_overload else "Cannot overload"):
                groups[label].append(row)
    for label, rows in groups.items():
        _summarize(label, rows)


if __name__ == "__main__":
    main()
