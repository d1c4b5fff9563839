# SPDX-License-Identifier: Apache-2.0
"""Failover times with default settings, from the injection of a fault, and the requests that failed.

    python -m tests.benchmarks.failover_distribution [--trials N] [--faults backends,link] [--json FILE]

The whole lab runs, with ten more services in eu and us. For each service, ap sends 20 requests/s through its
gateway and 20 queries/s to its DNS node, in an open loop. Half of the requests are GETs and half are POSTs.
The caller never retries. eu serves everything until a fault hits it, at a random phase of the timers.

- The east-west time ends with the first good response to a request that was sent after the last bad one, or
  when the last bad request ends, if that is later. A request is bad if it fails, takes longer than 0.5 s, or
  is still served by a cluster that is lost.
- The DNS time ends in the same way. An answer is bad if it is missing or names a lost gateway. Resolvers may
  cache the old answer for its TTL, which is not included. A cut link changes no answer.
- A gray failure leaves a trickle in eu. Its times end with the first 40 consecutive requests, or answers, of
  which at most 15 % are bad. The services have `grayFailure.action: shift` in these trials only.

Both times include up to 50 ms until the next request. A trial lasts until the plan and ap's gateway have
dropped the lost part, and nothing has been bad for 2 s. Each service gives one sample in each trial. Killed
backends and gray failures hit each service at its own time. The other faults hit all services at once, so the
samples of a trial are not independent. The table therefore also counts the injections.

Detection uses the default timers, and the services set only their hosts and ports. Only recovery is faster:
one passed health check restores a target, and ramps and flap penalties are deleted between trials.

With the default options, a run takes 8 minutes.
"""

import argparse
import asyncio
import json
import math
import random
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from gtm.api.client import ApiClient
from gtm.api.schemas.fleet import Status
from gtm.lab.demo.gray_failure import MAX_SHARE
from gtm.lab.demo.runner import weights_for
from gtm.lab.envoy_admin import count_requests
from gtm.lab.faults.network_partition import partition_unsupported_reason
from gtm.lab.process import LabError
from gtm.lab.readiness import unsteady_reasons
from gtm.model.errors import GtmError
from gtm.model.ids import ServiceKey
from gtm.model.syntax.quantity import parse_duration
from gtm.runtime.telemetry.log import configure_logging
from gtm.store import keys
from gtm.store.etcd.store import EtcdStore
from gtm.store.protocol import Delete
from tests.benchmarks.failover_lab import (
    FAULTS,
    PER_SECOND,
    SLOW_S,
    DefaultTimersLab,
    Fault,
    Traffic,
    load,
    wait_until,
)
from tests.benchmarks.latency import Speaker, machine, quantile
from tests.support.waiting import until_answered

FAILOVER_S, RECOVERY_S = 90.0, 120.0
QUIET_S, BASELINE_S, POLL_S = 2.0, 1.0, 0.25
MAX_SERVICES = 70
SHIFT_WINDOW = 40
Event = tuple[float, float, bool]
"""When a request or query was sent, when it ended, and whether it was good."""


@dataclass(slots=True)
class Trial:
    """The results of one trial. A time is infinite if traffic never recovered."""

    fault: str
    east_west_s: list[float] = field(default_factory=list)
    dns_s: list[float] = field(default_factory=list)
    sent: int = 0
    failed_gets: int = 0
    failed_posts: int = 0
    slow: int = 0
    error: str = ""


def failover_time(injected: float, events: Iterable[Event]) -> float:
    """Return the seconds from the injection until traffic was good again and stayed good."""
    later = [event for event in events if event[1] >= injected]
    bad = [(sent, ended) for sent, ended, good in later if not good]
    last_sent = max([injected, *(sent for sent, _ in bad)])
    first_good = min((ended for sent, ended, _ in later if sent > last_sent), default=math.inf)
    return max([first_good, *(ended for _, ended in bad)]) - injected


def shift_time(injected: float, events: Iterable[Event]) -> float:
    """Return the seconds from the injection until only a trickle of SHIFT_WINDOW events was bad."""
    later = sorted(event for event in events if event[0] >= injected)
    for end in range(SHIFT_WINDOW, len(later) + 1):
        window = later[end - SHIFT_WINDOW : end]
        if sum(not good for _, _, good in window) <= MAX_SHARE * SHIFT_WINDOW:
            return max(ended for _, ended, _ in window) - injected
    return math.inf


def recovery_time(fault: Fault, injected: float, events: Iterable[Event]) -> float:
    return shift_time(injected, events) if fault.is_gray else failover_time(injected, events)


class Benchmark:
    """Runs trials in one lab."""

    def __init__(self, lab: DefaultTimersLab, api: ApiClient, store: EtcdStore) -> None:
        self._lab, self._api, self._store = lab, api, store

    async def run_trial(self, trial: Trial) -> None:
        """Wait for a healthy fleet, inject the fault, record the results in `trial` and undo the fault."""
        fault, injected = FAULTS[trial.fault], dict[str, float]()
        await self._recover()
        async with AsyncExitStack() as undo:
            if fault.is_gray:
                undo.push_async_callback(self._lab.apply_services, {})
                await self._lab.apply_services({"routing": {"grayFailure": {"action": "shift"}}})
            async with load(self._lab) as traffic:
                await wait_until(time.monotonic() + fault.warm_up_s)
                await self._baseline(traffic)
                groups = [[name] for name in traffic] if fault.per_service else [list(traffic)]
                await asyncio.gather(*(self._inject(fault, each, injected, undo) for each in groups))
                if not await self._failed_over(fault, injected, traffic):
                    trial.error = f"not complete after {FAILOVER_S:g} s; its times are lower bounds"
            self._evaluate(trial, injected, traffic)

    async def _recover(self) -> None:
        """Delete ramps and flap penalties until the whole fleet is in rotation."""
        services, problems = ("web", "checkout", *self._lab.backends), list[str]()
        deletions = [Delete(keys.service_ledger(ServiceKey("shop", name))) for name in services]

        async def recovered() -> bool:
            try:
                await self._store.commit((), deletions)
                problems[:] = await self._problems()
            except GtmError as error:
                problems[:] = [str(error)]
            return not problems

        try:
            await until_answered(recovered, RECOVERY_S, POLL_S)
        except TimeoutError as error:
            raise LabError(f"the fleet did not recover: {'; '.join(problems)}") from error

    async def _problems(self) -> list[str]:
        """Return the reasons why a trial cannot start yet."""
        status = msgspec.convert(await self._api.get("status"), type=Status)
        unhealthy = [
            row.name for row in status.clusters if row.liveness != "FRESH" or row.healthy < row.endpoints
        ]
        if problems := [*unsteady_reasons(status), *(f"{name} is not healthy" for name in unhealthy)]:
            return problems
        for node in (*self._lab.topology.managers, *self._lab.topology.dns_nodes):
            async with ApiClient([node.api_address], self._lab.paths.operator) as api:
                if not (await api.get("status"))["etcd_connected"]:
                    return [f"{node.name} is not connected to etcd"]
        return []

    async def _baseline(self, traffic: Mapping[str, Traffic]) -> None:
        """Wait for a second in which eu serves everything, so that the fault hits live traffic.

        Both of its gateways must carry requests, because a fault in an ejected gateway would have no effect.
        """
        gateways, deadline = self._lab.eu.gateways, time.monotonic() + RECOVERY_S
        addresses = frozenset(gateway.address for gateway in gateways)
        fair_share = PER_SECOND * len(traffic) * BASELINE_S / len(gateways)

        async def counts() -> list[int]:
            return [(await count_requests(f"{each.address}:{each.admin_port}")).total for each in gateways]

        problem = "its gateways did not report their counters"
        while (began := time.monotonic()) < deadline:
            with suppress(TimeoutError):
                before = await counts()
                await wait_until(time.monotonic() + BASELINE_S)
                carried = [new - old for new, old in zip(await counts(), before, strict=True)]
                calls = [call for each in traffic.values() for call in each.calls if call.ended > began]
                answers = [one for each in traffic.values() for one in each.answers if one.ended > began]
                if bad := [call for call in calls if not call.prompt or call.cluster != "eu"]:
                    problem = f"{len(bad)} of {len(calls)} requests were bad, such as {bad[-1]}"
                elif wrong := {answer.addresses for answer in answers} - {addresses}:
                    problem = f"DNS answered {sorted(map(sorted, wrong))}"
                elif min(carried) < 0.8 * fair_share:
                    problem = f"its gateways carried {carried} requests"
                else:
                    return
            await self._recover()
        raise LabError(f"eu did not serve all traffic before the fault: {problem}")

    async def _inject(
        self, fault: Fault, services: Sequence[str], injected: dict[str, float], undo: AsyncExitStack
    ) -> None:
        await wait_until(time.monotonic() + random.uniform(0, fault.phase_s))
        injected.update(dict.fromkeys(services, time.monotonic()))
        await fault.inject(self._lab, services[0], undo)

    async def _failed_over(
        self, fault: Fault, injected: Mapping[str, float], traffic: Mapping[str, Traffic]
    ) -> bool:
        """Wait until the lost part is out of rotation and traffic is good. Return False on a timeout."""

        async def complete() -> bool:
            last_bad = max(
                at + recovery_time(fault, at, events)
                for name, at in injected.items()
                for events in self._events(fault, traffic[name])
            )
            if time.monotonic() < last_bad + QUIET_S:
                return False
            with suppress(GtmError):  # The API is asked only now, to keep its work out of the measurement.
                return fault.is_gray or await self._is_removed(fault)
            return False

        with suppress(TimeoutError):
            await until_answered(complete, FAILOVER_S, POLL_S)
            await wait_until(time.monotonic() + SLOW_S)  # Some requests must follow the removal.
            return True
        return False

    async def _is_removed(self, fault: Fault) -> bool:
        """Return whether the plan sends nothing from ap to the lost part, and ap's gateway has that plan."""
        plan = (await self._api.get("plan"))["services"]
        for service in (plan[f"shop/{name}"] for name in self._lab.backends):
            if fault.one_gateway:
                if self._lab.eu.gateways[0].name in service["clusters"]["eu"]["ingress_gateways"]:
                    return False
            elif weights_for(service["routes"], "cluster:ap").get("eu"):
                return False
        status = await self._api.get("status")
        synced = all(each["state"] == "SYNCED" for each in status["gateways"] if each["cluster"] == "ap")
        return synced and status["settled"]

    def _events(self, fault: Fault, traffic: Traffic) -> list[list[Event]]:
        """Return a service's requests and, if the fault changes DNS, its queries."""
        gateways = self._lab.eu.gateways
        lost = {gateway.address for gateway in (gateways[:1] if fault.one_gateway else gateways)}
        calls = [
            (each.sent, each.ended, each.prompt and (fault.one_gateway or each.cluster != "eu"))
            for each in traffic.calls
        ]
        answers = [
            (each.sent, each.ended, bool(each.addresses) and not each.addresses & lost)
            for each in traffic.answers
        ]
        return [calls, answers] if fault.changes_dns else [calls]

    def _evaluate(self, trial: Trial, injected: Mapping[str, float], traffic: Mapping[str, Traffic]) -> None:
        fault = FAULTS[trial.fault]
        for name, at in injected.items():
            planes = (trial.east_west_s, trial.dns_s)
            for samples, events in zip(planes, self._events(fault, traffic[name]), strict=False):
                samples.append(recovery_time(fault, at, events))
            calls = [call for call in traffic[name].calls if call.ended >= at]
            trial.sent += len(calls)
            trial.failed_gets += sum(not call.cluster and call.method == "GET" for call in calls)
            trial.failed_posts += sum(not call.cluster and call.method == "POST" for call in calls)
            trial.slow += sum(bool(call.cluster) and not call.prompt for call in calls)


def log(text: str) -> None:
    print(f"  {time.strftime('%T')} {text}", file=sys.stderr)


async def run(schedule: Sequence[str], services: int, trials: list[Trial], round_trip_s: float = 0.0) -> None:
    """Run a trial for each fault in `schedule`. Results go into `trials`, where they survive an error."""
    task = asyncio.current_task()
    assert task is not None
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    with tempfile.TemporaryDirectory(prefix="gtm-failover-") as folder:
        lab = DefaultTimersLab(Path(folder) / "lab", log, services)
        lab.round_trip_s = round_trip_s
        async with lab, AsyncExitStack() as stack:
            survivor = ApiClient([lab.topology.managers[1].api_address], lab.paths.operator)
            store = Speaker(lab).store
            stack.push_async_callback(store.close)
            benchmark = Benchmark(lab, await stack.enter_async_context(survivor), store)
            for name in schedule:
                trials.append(trial := Trial(name))
                try:
                    await benchmark.run_trial(trial)
                except asyncio.CancelledError:
                    trial.error = "interrupted"
                    raise
                except Exception as error:
                    cause = error.exceptions[0] if isinstance(error, ExceptionGroup) else error
                    trial.error = f"{type(cause).__name__}: {cause}"
                log(f"trial {len(trials)} of {len(schedule)}: {table([trial])[2]} {trial.error}")


def percentiles(samples: Sequence[float]) -> list[str]:
    """Return the cells for p50 and p99, by nearest rank. Below 100 samples, p99 is the maximum."""
    if not samples:
        return ["-", "-"]
    values = (quantile(samples, share) for share in (0.5, 0.99))
    p50, p99 = (f"{value:.2f} s" if math.isfinite(value) else "not recovered" for value in values)
    return [p50, p99 if len(samples) >= 100 else f"{p99} (max)"]


def table(trials: Sequence[Trial]) -> list[str]:
    """Return a Markdown table with a row for each fault, and then a line for each incomplete trial."""
    rows = [
        [
            *("Fault", "Injections", "Samples", "East-west p50", "East-west p99", "DNS p50", "DNS p99"),
            *("Requests", "Failed GETs", "Failed POSTs", "Slower than 0.5 s"),
        ]
    ]
    for name in dict.fromkeys(trial.fault for trial in trials):
        own = [trial for trial in trials if trial.fault == name]
        east_west = [sample for trial in own for sample in trial.east_west_s]
        dns = [sample for trial in own for sample in trial.dns_s]
        counts = zip(*((t.sent, t.failed_gets, t.failed_posts, t.slow) for t in own), strict=True)
        times = [*percentiles(east_west), *percentiles(dns)]
        injections = len(east_west) if FAULTS[name].per_service else sum(bool(t.east_west_s) for t in own)
        rows.append(
            [
                FAULTS[name].title,
                str(injections),
                str(len(east_west)),
                *times,
                *(f"{sum(each):,}" for each in counts),
            ]
        )
    header, *body = (f"| {' | '.join(row)} |" for row in rows)
    errors = [f"Trial {n} ({t.fault}): {t.error}" for n, t in enumerate(trials, start=1) if t.error]
    return [header, "|---" * len(rows[0]) + "|", *body, "", *errors]


def silent_loss_ratios(trials: Sequence[Trial]) -> dict[str, float]:
    """Compare a cut link with a frozen gateway: the slowest service's median time, and mean failed POSTs."""
    if errors := [trial.error for trial in trials if trial.error]:
        raise LabError(f"a trial was incomplete: {errors[0]}")
    times, posts = {}, {}
    for fault in ("link", "frozen"):
        own = [trial for trial in trials if trial.fault == fault]
        times[fault] = statistics.median(max(trial.east_west_s) for trial in own)
        posts[fault] = statistics.fmean(trial.failed_posts for trial in own)
    return {
        "silent_loss_time": times["link"] / times["frozen"],
        "silent_loss_posts": posts["link"] / posts["frozen"],
    }


def ratios() -> dict[str, float]:
    if reason := partition_unsupported_reason():
        raise LabError(reason)
    configure_logging("error", use_json=False)
    trials: list[Trial] = []
    asyncio.run(run(["frozen", "link"] * 4, 5, trials))
    print(*table(trials), sep="\n")
    return silent_loss_ratios(trials)


def parse_arguments() -> argparse.Namespace:
    defaults = ", ".join(f"{name} {fault.trials}" for name, fault in FAULTS.items())
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--trials", type=int, help=f"trials for each fault (default: {defaults})")
    parser.add_argument("--faults", default=",".join(FAULTS), help="default: %(default)s")
    parser.add_argument("--services", type=int, default=10, help="default: %(default)s")
    parser.add_argument("--round-trip", type=parse_duration, default=0.0, help="between sites; needs root")
    parser.add_argument("--json", type=Path, help="write every trial's samples to this file")
    given = parser.parse_args()
    given.faults = list(dict.fromkeys(given.faults.split(",")))
    if unknown := [name for name in given.faults if name not in FAULTS]:
        parser.error(f"--faults: unknown fault {unknown[0]!r}; choose from {', '.join(FAULTS)}")
    if given.trials is not None and given.trials < 1:
        parser.error("--trials: must be at least 1")
    if not 1 <= given.services <= MAX_SERVICES:
        parser.error(f"--services: must be between 1 and {MAX_SERVICES}")
    return given


def main() -> int:
    """Print the table. Exit with 1 if a trial was incomplete."""
    given, on = parse_arguments(), machine()
    configure_logging("error", use_json=False)
    counts = {name: given.trials or FAULTS[name].trials for name in given.faults}
    if "link" in counts and (reason := partition_unsupported_reason()):
        print(f"Skipping the link fault: {reason}")
        del counts["link"]
    # The faults take turns, so that an interrupted run has samples of each.
    schedule = [
        name for turn in range(max(counts.values(), default=0)) for name in counts if turn < counts[name]
    ]
    trials: list[Trial] = []
    try:
        with suppress(KeyboardInterrupt, asyncio.CancelledError):
            asyncio.run(run(schedule, given.services, trials, given.round_trip))
    finally:
        print(json.dumps(on), "", *table(trials), sep="\n")
        if given.json:
            given.json.write_bytes(msgspec.json.encode({"machine": on, "trials": trials}))
    return int(len(trials) < len(schedule) or any(trial.error for trial in trials))


if __name__ == "__main__":
    sys.exit(main())
