# SPDX-License-Identifier: Apache-2.0
"""Measures the demo's steps under load, and waits for the conditions that they share."""

import asyncio
import signal
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Any

from gtm.api.client import ApiClient
from gtm.lab.demo.observer import DemoObservations, ObservedEvent, first_after
from gtm.lab.demo.results import (
    MIN_GATEWAY_REQUESTS,
    SHARE_TOLERANCE,
    StepResult,
    check_requests,
    count_requests,
    measured_shares,
    plan_shares,
    share_error,
    share_mismatches,
)
from gtm.lab.lab import Lab
from gtm.lab.load import LoggedRequest
from gtm.lab.setup.manifests import CHECKOUT, CHECKOUT_HOST, WEB, WEB_HOST
from gtm.lab.stub_resolver import LabClientResolver
from gtm.lab.topology import ClusterLayout
from gtm.model.errors import GtmError
from gtm.model.ids import MonotonicTime

STALL_S = 1.0
FOLLOW_WITHIN_MS = 1000.0
SEEN_WITHIN_MS = 200.0  # how far this observer may lag behind a DNS node
WAIT_S = 60.0
DNS_CYCLE_QUERIES = 200  # a multiple of every cycle of a weight that divides 100
POLL_S = 0.2
SAMPLING_MS = 1000.0  # how long the load can take to hit a share of 25 %, at 8 queries/s for each source
_RECENT_ANSWERS = 8
Progress = Callable[[str], None]
JsonObject = dict[str, Any]


class StepFailed(GtmError):
    """A step cannot go on: its precondition is not met, or a wait timed out."""


@dataclass(kw_only=True)
class ExpectedFaultEffects:
    """Describes how to recognize a fault's effects.

    `etcd_key_prefixes` are the etcd key prefixes that report it.

    `removed_addresses` are the addresses that must leave DNS answers for `source_cluster`. `vacated_clusters`
    are the clusters that its requests must leave, or None if only gateways change. With `had_partly_moved`,
    some traffic had already left, so the time is that of the first new answer or request after the last old
    one. With `dns_may_act_first`, DNS nodes may act on their own checks before the report. With
    `moves_gradually`, only some of the traffic moves at first, so several samples can miss the change.
    """

    etcd_key_prefixes: tuple[str, ...]
    removed_addresses: Collection[str]
    source_cluster: str = "eu"
    vacated_clusters: Collection[str] | None = ("eu",)
    is_fault_report: Callable[[ObservedEvent], bool] = lambda _change: True
    had_partly_moved: bool = False
    dns_may_act_first: bool = False
    moves_gradually: bool = False


@dataclass(kw_only=True)
class MeasuredStep:
    """One step under measurement: begun by `DemoRunner.begin`, filled in by `DemoRunner.finish`."""

    result: StepResult
    started_at: MonotonicTime
    fault_at: MonotonicTime = 0.0
    killed_addresses: tuple[str, ...] = ()
    plan_digest_before: str = ""
    first_request_index: int = 0
    """The index of the step's first record in `DemoObservations.requests`."""


class DemoRunner:
    """Helpers that all steps share for measuring, waiting and querying the managers.

    `failover_time_limit_factor` multiplies the limits on how soon DNS and the gateways must follow a report.
    """

    def __init__(
        self,
        lab: Lab,
        observations: DemoObservations,
        on_progress: Progress,
        *,
        failover_time_limit_factor: float = 1.0,
    ) -> None:
        self.lab = lab
        self.observations = observations
        self.on_progress = on_progress
        self.current_step: MeasuredStep | None = None
        self.lost_processes: list[str] = []
        """The processes that died with their cluster, for the step that restarts them."""
        self._slack_factor = failover_time_limit_factor
        self._checked_count = 0

    def skip_start(self) -> None:
        """Exclude the requests sent during lab startup."""
        self._checked_count = len(self.observations.requests)

    async def begin(self, step_description: str) -> MeasuredStep:
        """Start a step, say what it shows, and record the current plan digest."""
        self.observations.reset_meters()
        now = time.monotonic()
        self.on_progress(step_description)
        plan_digest = (
            _plan_digest(self.observations.manager_events[-1]) if self.observations.manager_events else ""
        )
        self.current_step = MeasuredStep(
            result=StepResult(name=step_description),
            started_at=now,
            fault_at=now,
            plan_digest_before=plan_digest,
            first_request_index=self._checked_count,
        )
        return self.current_step

    def mark_fault(self, step: MeasuredStep, *killed_addresses: str) -> None:
        """Record the time of the fault and the addresses of the processes that it kills."""
        step.fault_at = time.monotonic()
        step.killed_addresses = (*step.killed_addresses, *killed_addresses)

    def finish(
        self,
        step: MeasuredStep,
        expected_effects: ExpectedFaultEffects | None = None,
        *,
        may_fail: Callable[[LoggedRequest], bool] | None = None,
    ) -> StepResult:
        """Check all requests since the previous step. Only those that match `may_fail` may have failed.

        No DNS query may have failed. Each request counts in exactly one step, including those sent
        during recovery.
        """
        requests = self.observations.requests[self._checked_count :]
        self._checked_count += len(requests)
        result = step.result
        count_requests(result, requests, step.killed_addresses)
        if expected_effects is not None:
            self._measure_times(step, expected_effects)
        check_requests(result, requests, may_fail)
        result.measured = measured_shares(requests)
        return result

    def abort(self, reason: str) -> StepResult:
        """Return the result of a step that cannot go on, with the requests that it has seen so far."""
        step = self.current_step
        result = step.result if step else StepResult(name="")
        requests = self.observations.requests[step.first_request_index if step else self._checked_count :]
        self._checked_count = len(self.observations.requests)
        count_requests(result, requests, step.killed_addresses if step else ())
        result.measured = measured_shares(requests)
        result.stuck = True
        result.expect(False, reason)
        return result

    def _measure_times(self, step: MeasuredStep, expected_effects: ExpectedFaultEffects) -> None:
        """Time the first etcd report, new plan, new DNS answer and rerouted request."""
        observations = self.observations
        result = step.result
        detected_at = first_after(
            observations.etcd_changes,
            step.fault_at,
            lambda change: (
                change.etcd_key_or_manager.startswith(expected_effects.etcd_key_prefixes)
                and expected_effects.is_fault_report(change)
            ),
        )
        new_plans = [
            plan.observed_at
            for plan in observations.manager_events
            if plan.observed_at >= step.fault_at and _plan_digest(plan) != step.plan_digest_before
        ]
        # A manager's plan can reach the observer before the report that caused it.
        decided_at = next(
            (at for at in new_plans if at >= (detected_at or 0.0)), max(new_plans, default=None)
        )
        from_source = [
            record
            for record in observations.requests
            if record.at >= step.fault_at and record.source == expected_effects.source_cluster
        ]
        web = [record for record in from_source if record.ok and "web." in record.target]
        # Each sample holds a time, and whether the DNS answer was new or the request was rerouted.
        answers = [
            (
                record.at + record.took_ms / 1000,
                bool(record.answers) and not {*record.answers} & {*expected_effects.removed_addresses},
            )
            for record in web
            if record.kind == "dns"
        ]
        served = [
            (record.at, record.cluster not in (expected_effects.vacated_clusters or ()))
            for record in web
            if record.kind == "egress"
        ]
        dns_changed_at = _first_new_sample(expected_effects, step.fault_at, answers)
        rerouted_at = (
            None
            if expected_effects.vacated_clusters is None
            else _first_new_sample(expected_effects, step.fault_at, served)
        )
        for name, at in (
            ("detect_ms", detected_at),
            ("decide_ms", decided_at),
            ("dns_ms", dns_changed_at),
            ("xds_ms", rerouted_at),
        ):
            setattr(result, name, None if at is None else round((at - step.fault_at) * 1000, 1))
        self._check_times(step, expected_effects)

    def _check_times(self, step: MeasuredStep, expected_effects: ExpectedFaultEffects) -> None:
        """Expect that the fault was reported, and that traffic followed the report in time."""
        result = step.result
        result.expect(result.detect_ms is not None, "detect_ms: the fault was never reported in etcd")
        result.expect(result.decide_ms is not None, "decide_ms: the plan never changed")
        limit_ms = FOLLOW_WITHIN_MS * self._slack_factor + (
            SAMPLING_MS if expected_effects.moves_gradually else 0.0
        )
        timed_fields = ("dns_ms", "xds_ms") if expected_effects.vacated_clusters is not None else ("dns_ms",)
        for name in timed_fields:
            value = getattr(result, name)
            result.expect(value is not None, f"{name}: traffic never moved")
            if value is not None and result.detect_ms is not None:
                late_ms = value - result.detect_ms
                result.expect(
                    late_ms <= limit_ms, f"{name}: {late_ms:.0f} ms after the report, over {limit_ms:.0f}"
                )
        if (
            result.dns_ms is not None
            and result.detect_ms is not None
            and not expected_effects.dns_may_act_first
        ):
            # Gateways may fail over on their own, but DNS changes only after a report.
            early_ms = result.detect_ms - result.dns_ms
            result.expect(
                early_ms <= SEEN_WITHIN_MS * self._slack_factor,
                f"dns_ms: {early_ms:.0f} ms before the report",
            )

    # Querying and waiting.

    async def api_get(self, path: str) -> Any:
        async with self.api() as api:
            return await api.get(path)

    def api(self) -> ApiClient:
        """Return an API client with the operator's identity."""
        return self.lab.client()

    async def until(
        self, waiting_for: str, condition: Callable[[], Awaitable[bool]], *, timeout_s: float = WAIT_S
    ) -> float:
        """Poll until `condition` is true and return the elapsed seconds.

        Raise StepFailed after `timeout_s`.
        """
        start = time.monotonic()
        reason = ""
        while time.monotonic() - start < timeout_s:
            try:
                if await condition():
                    return time.monotonic() - start
            except GtmError as error:
                reason = f" ({error})"
            await asyncio.sleep(POLL_S)
        await self.lab.explain()  # before the step undoes its fault
        raise StepFailed(f"timed out after {timeout_s:.0f} s waiting for: {waiting_for}{reason}")

    async def until_recorded(
        self, waiting_for: str, condition: Callable[[Sequence[LoggedRequest]], bool]
    ) -> None:
        """Wait until `condition` accepts the records of the requests and queries sent from now on."""
        start = time.monotonic()

        async def check() -> bool:
            return condition(self.observations.between(start, time.monotonic()))

        await self.until(waiting_for, check)

    async def until_dns_omits(self, source_cluster: str, addresses: Collection[str]) -> None:
        """Wait until the latest web answers for a cluster's clients have none of the addresses."""

        def omitted(records: Sequence[LoggedRequest]) -> bool:
            queries = [
                record
                for record in records
                if record.kind == "dns" and record.source == source_cluster and record.target == WEB_HOST
            ]
            answers = [query.answers for query in queries if query.ok][-_RECENT_ANSWERS:]
            return len(answers) == _RECENT_ANSWERS and all(map(set(addresses).isdisjoint, answers))

        await self.until_recorded(f"DNS answers omit {', '.join(sorted(addresses))}", omitted)

    async def collect_samples(self, seconds: float) -> None:
        """Wait while the load generator collects samples."""
        await asyncio.sleep(seconds)

    async def weights(self, service: str, route_source: str) -> dict[str, int]:
        """The plan's weights now; `route_source` as `cluster:eu` or `clients:eu`."""
        plan: JsonObject = await self.api_get("plan")
        return weights_for(plan["services"][service]["routes"], route_source)

    async def settled(self) -> bool:
        """Every manager that runs is settled, and their digests are equal."""
        statuses = await self.statuses()
        digests = {str(status["digests"]["plan"]) for status in statuses}
        is_healthy = all(status["settled"] and status["etcd_connected"] for status in statuses)
        return bool(statuses) and is_healthy and len(digests) == 1

    async def statuses(self) -> list[JsonObject]:
        """`status` of every manager and DNS node that runs."""
        statuses = []
        for node in (*self.lab.topology.managers, *self.lab.topology.dns_nodes):
            if self.lab.processes.pid(node.name) is not None:
                async with ApiClient([node.api_address], self.lab.paths.operator) as api:
                    statuses.append(await api.get("status"))
        return statuses

    async def steady(self) -> bool:
        """Return whether everything is healthy and routed locally, with no ramp in progress."""
        status: JsonObject = await self.api_get("status")
        if not status["etcd_connected"]:
            return False
        all_fresh = all(row["liveness"] == "FRESH" and not row["sides_out"] for row in status["clusters"])
        all_witnesses_healthy = all(row["may_vote"] and not row["unreachable"] for row in status["witnesses"])
        services: JsonObject = (await self.api_get("plan"))["services"]
        is_routed_locally = all(
            weights_for(services[WEB]["routes"], f"{kind}:{cluster.name}") == {cluster.name: 100}
            for cluster in self.lab.topology.clusters
            for kind in ("cluster", "clients")
        )
        has_checkout_split = weights_for(services[CHECKOUT]["routes"], "cluster:ap") == {"eu": 60, "us": 40}
        all_served = self._all_gateways_served(services[WEB]["clusters"])
        return (
            all_fresh
            and all_witnesses_healthy
            and is_routed_locally
            and has_checkout_split
            and all_served
            and await self.settled()
        )

    def _all_gateways_served(self, service_plan_clusters: JsonObject) -> bool:
        return all(
            {gateway.name for gateway in cluster.gateways}
            == set(service_plan_clusters.get(cluster.name, {}).get("public_gateways", ()))
            & set(service_plan_clusters.get(cluster.name, {}).get("ingress_gateways", ()))
            for cluster in self.lab.topology.clusters
        )

    async def expect_shares(self, step: MeasuredStep, since: float) -> None:
        """Wait for 1,000 gateway requests since `since`, and compare their shares with the plan's weights."""
        predicted = plan_shares(await self.api_get("plan"))

        async def enough() -> bool:
            counted, _ = share_error(self.observations.between(since, time.monotonic()), predicted)
            return counted >= MIN_GATEWAY_REQUESTS

        await self.until(f"{MIN_GATEWAY_REQUESTS} successful gateway requests", enough)
        requests = self.observations.between(since, time.monotonic())
        counted, max_error_points = share_error(requests, predicted)
        for mismatch in share_mismatches(requests, predicted):
            step.result.expect(False, mismatch)
        step.result.predicted = predicted
        step.result.notes.append(f"shares within {max_error_points} points over {counted} gateway requests")
        step.result.expect(
            max_error_points <= SHARE_TOLERANCE, f"measured shares are {max_error_points} points off the plan"
        )

    async def expect_dns_shares(self, step: MeasuredStep) -> None:
        """Compare the plan's weights with a run of answers from every DNS node to every locality."""
        plan: JsonObject = await self.api_get("plan")
        routes = plan["services"][CHECKOUT]["routes"]
        topology = self.lab.topology
        cluster_by_address = {
            gateway.address: cluster.name for cluster in topology.clusters for gateway in cluster.gateways
        }
        max_error_points = 0.0
        query_count = 0
        failed = 0
        for node in topology.dns_nodes:
            for cluster in topology.clusters:
                answers = await self._consecutive_answers(node.dns_address, cluster)
                counts = Counter(cluster_by_address[addresses[0]] for addresses in answers if addresses)
                query_count = query_count + len(answers)
                failed = failed + len(answers) - counts.total()
                weights = weights_for(routes, f"clients:{cluster.name}")
                for name in {*counts, *weights}:
                    max_error_points = max(
                        max_error_points, abs(100 * counts[name] / len(answers) - weights.get(name, 0))
                    )
        step.result.notes.append(
            f"DNS shares within {max_error_points:.1f} points over {query_count} queries"
        )
        step.result.expect(not failed, f"{failed} of the {query_count} queries for DNS shares failed")
        step.result.expect(
            max_error_points <= SHARE_TOLERANCE, f"DNS shares are {max_error_points:.1f} points off the plan"
        )

    async def _consecutive_answers(self, nameserver: str, client_cluster: ClusterLayout) -> list[list[str]]:
        """Return consecutive answers of a DNS node. The load's queries take turns in the same rotation."""
        resolver = LabClientResolver(client_cluster.client_address, [nameserver])
        start = time.monotonic()
        answers = [(await resolver.query(CHECKOUT_HOST)).addresses for _ in range(DNS_CYCLE_QUERIES)]
        end = time.monotonic()
        await self.until_recorded("the load's records", bool)
        return answers + [
            query.answers
            for query in self.observations.between(start, end)
            if (query.source, query.target, query.hops[-1:])
            == (client_cluster.name, CHECKOUT_HOST, [nameserver])
        ]

    def freeze(self, process_name: str) -> None:
        """Pause a process with SIGSTOP."""
        self.lab.processes.signal(process_name, signal.SIGSTOP)

    def thaw(self, process_name: str) -> None:
        """Resume a process with SIGCONT."""
        self.lab.processes.signal(process_name, signal.SIGCONT)


def weights_for(routes: list[JsonObject], route_source: str) -> dict[str, int]:
    for route in routes:
        if f"{route['source']['kind']}:{route['source']['name']}" == route_source:
            return {target["cluster"]: target["weight"] for target in route.get("targets", ())}
    return {}


def _plan_digest(event: ObservedEvent) -> str:
    return str(event.payload["digests"]["plan"])


def _first_new_sample(
    expected_effects: ExpectedFaultEffects, fault_at: float, time_is_new_pairs: Sequence[tuple[float, bool]]
) -> float | None:
    """Return the time of the first new sample; with `had_partly_moved`, the first after the last old one."""
    since = (
        max((at for at, is_new in time_is_new_pairs if not is_new), default=fault_at)
        if expected_effects.had_partly_moved
        else fault_at
    )
    return min((at for at, is_new in time_is_new_pairs if is_new and at >= since), default=None)
