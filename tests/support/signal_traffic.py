# SPDX-License-Identifier: Apache-2.0
"""Seeded traffic as gateway reports, fed to an agent's real load and signal code on a simulated clock."""

import math
import random
import time
from collections import Counter
from dataclasses import dataclass
from itertools import pairwise
from statistics import NormalDist

from gtm import __version__
from gtm.model.ids import ServiceKey
from gtm.model.signals import LATENCY_BOUNDS_MS, signal_shard
from gtm.model.vote import WitnessHeartbeat
from gtm.monitor.witness.settings import WitnessTiming
from gtm.store import codec, keys
from gtm.xds.server.load_reports import INTERVAL_S, GatewayLoad, LocalAttemptCounts
from gtm_agent.reporting import load as load_reporting
from gtm_agent.signals.gateways import GatewaySignals
from gtm_agent.signals.writer import SignalWriter

CLUSTER = "cluster-00"
UNITS = ("transactions", "keys", "bytes")


@dataclass
class Traffic:
    """One service's true rate, error ratio and log-normal latency."""

    rate: float
    errors: float = 0.0
    latency_ms: float = 20.0
    spread: float = 0.5
    subset: str = ""


def poisson(rng, mean):
    if mean > 30:
        return max(0, round(rng.gauss(mean, math.sqrt(mean))))
    count, remaining = 0, mean - rng.expovariate(1)
    while remaining > 0:
        count, remaining = count + 1, remaining - rng.expovariate(1)
    return count


def draw(rng, service, traffic, noise=0.0, share=1.0, caller="local"):
    """Draw one report's attempts. `noise` varies the true rate, error ratio and latency between reports."""
    mean = share * traffic.rate * INTERVAL_S * rng.lognormvariate(0, noise)
    logs = NormalDist(math.log(traffic.latency_ms) + rng.gauss(0, noise), traffic.spread)
    below = [0.0, *(logs.cdf(math.log(bound)) for bound in LATENCY_BOUNDS_MS), 1.0]
    latency = [poisson(rng, mean * (high - low)) if high - low > 1e-7 else 0 for low, high in pairwise(below)]
    attempts, ratio = sum(latency), traffic.errors * rng.lognormvariate(0, noise)
    if ratio > 0.05:
        errors = sum(rng.random() < ratio for _ in range(attempts))
    else:
        errors = min(attempts, poisson(rng, attempts * ratio))
    return LocalAttemptCounts(service, traffic.subset, caller, errors, latency)


def report(attempts):
    rates = Counter()
    for counts in attempts:
        rates[counts.service] += sum(counts.success_latency_buckets) / INTERVAL_S
    return GatewayLoad(
        interval_s=INTERVAL_S, total_rps_by_service=rates, attempts=attempts, attempts_interval_s=INTERVAL_S
    )


class CountingStore:
    """A fake publisher. Like the real one, it skips unchanged values and batches simultaneous writes."""

    def __init__(self):
        self.values = {}
        self.writes = Counter()
        self.now_s = 0.0
        self._last_s = None

    def stored(self):
        return self.values

    def want(self, key, value):
        if self.values.get(key) != value:
            self.values[key] = value
            self._count(key, value)

    def drop(self, key):
        if self.values.pop(key, None) is not None:
            self._count(key, b"")

    def _count(self, key, value):
        size = len(keys.DEFAULT_PREFIX + key) + len(value)
        self.writes.update(transactions=int(self._last_s != self.now_s), keys=1, bytes=size)
        self._last_s = self.now_s


class SimulatedAgent:
    """One cluster's path from gateway reports to stored signals."""

    def __init__(self):
        self.store, self.gateways, self.cpu_s = CountingStore(), GatewaySignals(), 0.0
        self._writer = SignalWriter(CLUSTER, self.store)

    def take(self, load, gateway="gw-1", after_s=INTERVAL_S):
        self.store.now_s += after_s
        began, before = time.process_time(), self.gateways.signals
        self.gateways.record(gateway, load, self.store.now_s)
        if self.gateways.signals is not before:
            self._writer.update(self.gateways.signals, self.store.now_s)
        self.cpu_s += time.process_time() - began

    def wait(self, seconds):
        self.store.now_s += seconds
        self.gateways.expire(self.store.now_s)
        self._writer.update(self.gateways.signals, self.store.now_s)

    def stored(self, service):
        key = keys.signals(CLUSTER, signal_shard(service))
        value = self.store.values.get(key)
        return codec.decode(key, value).services.get(str(service)) if value else None


def random_services(rng, count):
    """Rates from one request a minute to 300 a second, error ratios up to 2%, and medians of 2 to 500 ms."""
    return {
        ServiceKey(f"team-{number % 40}", f"service-{number}"): Traffic(
            rate=math.exp(rng.uniform(math.log(1 / 60), math.log(300))),
            errors=rng.choice([0, 0, 0.0001, 0.001, 0.005, 0.02]),
            latency_ms=math.exp(rng.uniform(math.log(2), math.log(500))),
            spread=rng.uniform(0.1, 1.0),
            subset="v1" if number % 10 == 0 else "",
        )
        for number in range(count)
    }


def steady_state_writes(seed, services, warm_up_s, measure_s, noise=0.15):
    """Return one cluster's writes per second by kind and unit, and the CPU share of its signals.

    `other` is the load reports and the heartbeat. `quietest` is the least that those can be, with load
    reports that are rewritten only by their timer. Each rate also swings by 30% within an hour.
    """
    rng, agent, others = random.Random(seed), SimulatedAgent(), CountingStore()
    fleet, tracker = random_services(rng, services), load_reporting.LoadTracker(CLUSTER, ["gw-1"])
    tracker.open(others, 0.0)
    for step in range(round((warm_up_s + measure_s) / INTERVAL_S)):
        if step == round(warm_up_s / INTERVAL_S):
            agent.store.writes, others.writes, agent.cpu_s = Counter(), Counter(), 0.0
        phase = 2 * math.pi * step * INTERVAL_S / 3600
        load = report(
            [
                draw(rng, service, traffic, noise, (1 + 0.3 * math.sin(phase + number)) * share, caller)
                for number, (service, traffic) in enumerate(fleet.items())
                for caller, share in (("local", 0.8), ("east-west", 0.2))
            ]
        )
        agent.take(load)
        others.now_s = agent.store.now_s
        tracker.record("gw-1", load, others.now_s)
    heartbeat = WitnessHeartbeat(
        instance="0" * 32, sequence=1, round=1, connected_round=1, wall_time_s=1.0, version=__version__
    )
    heartbeat_store, timer_store = CountingStore(), CountingStore()
    heartbeat_store.want(keys.heartbeat(CLUSTER), codec.encode(heartbeat))
    for key, value in others.values.items():
        timer_store.want(key, value)
    heartbeat_interval_s = WitnessTiming().heartbeat_interval_s
    rates = {
        "signals": {unit: agent.store.writes[unit] / measure_s for unit in UNITS},
        "other": {
            unit: others.writes[unit] / measure_s + heartbeat_store.writes[unit] / heartbeat_interval_s
            for unit in UNITS
        },
        "quietest": {
            unit: timer_store.writes[unit] / load_reporting.REPORT_INTERVAL_S
            + heartbeat_store.writes[unit] / heartbeat_interval_s
            for unit in UNITS
        },
    }
    return rates, agent.cpu_s / measure_s
