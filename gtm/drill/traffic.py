# SPDX-License-Identifier: Apache-2.0
"""Starts and stops all of a drill's own traffic: a lab's load, and the clients of its `http` probes."""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Protocol, TypedDict, runtime_checkable

from msgspec.structs import replace

from gtm.drill.clients.plan import DrillClientPlan, fault_duration_s
from gtm.drill.evidence.moves import moves_by_plan, request_expectations
from gtm.drill.http_traffic import HttpProbeTraffic
from gtm.drill.probes import TrafficGenerator
from gtm.drill.report import measurements
from gtm.drill.report.summary import format_error
from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import HttpProvider
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import cancel_and_wait

_MIN_BASELINE_S = 3.0
_RECENT_S = 5.0


class TrafficProgress(TypedDict):
    """The measurements so far, as a drill's heartbeat reports them."""

    requests: int
    failed: int
    shares: dict[str, dict[str, float]]


@runtime_checkable
class PlansClients(Protocol):
    """A `DrillControl` that knows the probed services. Without one, probes use only the system resolver."""

    async def client_plan(self, spec: DrillPlanSpec) -> DrillClientPlan: ...

    def allowed_networks(self) -> Sequence[str] | None:
        """Return the networks that the clients may contact, or None if there is no limit."""
        ...


@runtime_checkable
class _HasSecrets(Protocol):
    def secrets_dir(self) -> Path | None: ...


class _ErrorBudget:
    """Counts the failures that are appended to `samples` from now on."""

    def __init__(self, samples: Sequence[measurements.SampledRequest], limit: float) -> None:
        self._samples = samples
        self._limit = limit
        self._counted = len(samples)
        self._errors: Counter[str] = Counter()

    def exceeded(self) -> str:
        new, self._counted = self._samples[self._counted :], len(self._samples)
        self._errors.update(
            " at ".join((format_error(sample.error), *sample.clusters))
            for sample in new
            if sample.kind in measurements.SERVED_KINDS and not sample.ok
        )
        if self._errors.total() <= self._limit:
            return ""
        ((error, count),) = self._errors.most_common(1)
        return f"more requests failed than failedShare allows for the whole drill: {count} with {error}"


class DrillTraffic:
    """The lab's load starts at once. The probes' clients start when `start_clients` has chosen them."""

    def __init__(self, lab_load: TrafficGenerator | None) -> None:
        self._lab_load = lab_load
        self._clients: HttpProbeTraffic | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._connections = AsyncExitStack()
        self._counted = [0, 0]
        self._request_count = self._failure_count = 0
        self._recent: list[measurements.SampledRequest] = []
        self._error_budget: _ErrorBudget | None = None
        self._failed_share: float | None = None
        self._fault_at = 0.0

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with self._connections:
            if self._lab_load:
                self._tasks.append(asyncio.create_task(self._lab_load.run()))
            try:
                yield
            finally:
                await cancel_and_wait(*self._tasks)

    async def try_survivors(self, control: object, spec: DrillPlanSpec) -> list[str]:
        """Create the clients and try the surviving sites. Return why the drill must not start."""
        if not any(isinstance(probe.provider, HttpProvider) for probe in spec.steady_state_hypothesis.probes):
            return []
        plan, allowed_networks = None, None
        if isinstance(control, PlansClients):
            plan, allowed_networks = await control.client_plan(spec), control.allowed_networks()
        secrets_dir = control.secrets_dir() if isinstance(control, _HasSecrets) else None
        self._clients = HttpProbeTraffic.of(spec, plan, allowed_networks, secrets_dir)
        assert self._clients is not None
        await self._connections.enter_async_context(self._clients.connected())
        if failures := await self._clients.try_survivors():
            return failures
        return [
            f"expect: {', '.join(expectations)} cannot be measured, because no surviving site of "
            f"{service} can be reached from here; run the drill from a machine that reaches them"
            for service in self._clients.services_without_reachable_survivor()
            if (expectations := request_expectations(spec))
        ]

    async def start_clients(self, timeout_s: float) -> list[str]:
        """Start the clients that succeed now. After `timeout_s`, describe each probe that still has none."""
        if self._clients is None:
            return []
        deadline = time.monotonic() + timeout_s
        backoff = Backoff(1.0, 2.0)
        while failures := await self._clients.choose_clients():
            if rejection := self.rate_limit_rejection():
                return [*failures, rejection]
            if time.monotonic() > deadline:
                return failures
            await backoff.wait()
        self._tasks.append(asyncio.create_task(self._clients.run()))
        return []

    def baseline_s(self) -> float:
        """Return how long the traffic must run before the fault, to show where it usually goes."""
        if self._clients:
            return max(_MIN_BASELINE_S, self._clients.baseline_s())
        return _MIN_BASELINE_S if self._lab_load else 0.0

    def probe_failures(self) -> list[str]:
        return self._clients.failures() if self._clients else []

    def rate_limit_rejection(self) -> str:
        """Return why the drill must not start if a site has limited its requests, or an empty string."""
        return self._clients.rate_limit_rejection() if self._clients else ""

    def start_error_budget(self, spec: DrillPlanSpec, restored_within_s: float) -> None:
        """Start counting for a drain or withdrawal. Other faults cause failures in order to measure them."""
        failed_share = self._failed_share = spec.expect.failed_share
        self._fault_at = time.monotonic()
        if self._clients and not self._lab_load and failed_share is not None and moves_by_plan(spec):
            longest_s = fault_duration_s(spec) + max(restored_within_s, spec.expect.restored or 0.0)
            limit = failed_share * self._clients.requests_per_second() * longest_s
            self._error_budget = _ErrorBudget(self._clients.samples, limit)

    def exceeded_error_budget(self) -> str:
        """Return why `failedShare` cannot hold even if all later requests succeed, or an empty string."""
        return self._error_budget.exceeded() if self._error_budget else ""

    def not_tested(self) -> tuple[str, ...]:
        sentences = self._clients.not_tested() if self._clients else []
        return (*sentences, *self._sampling_limit())

    def _sampling_limit(self) -> list[str]:
        """Say so if a probed service got too few requests to show that it keeps `failedShare`."""
        if not self._clients or self._lab_load or not self._failed_share:
            return []
        counts = Counter(
            service or source
            for sample in self._clients.samples
            if sample.kind in measurements.SERVED_KINDS and sample.at >= self._fault_at
            for service, source in [measurements.service_and_source(sample)]
        )
        subject, count = min(counts.items(), key=lambda item: item[1], default=("", 0))
        # With this failure rate, all of the requests would still succeed in one drill of 20.
        unnoticed = 1 - 0.05 ** (1 / count) if count else 0.0
        if unnoticed <= self._failed_share:
            return []
        sentence = (
            f"{subject} got {count} requests, so a failure rate below {100 * unnoticed:.2g} % can go "
            "unnoticed. A higher rate or a longer hold shows more."
        )
        return [sentence]

    def samples(self) -> list[measurements.SampledRequest]:
        generators = (self._lab_load, self._clients)
        return [sample for generator in generators if generator for sample in generator.samples]

    def samples_by_site(self, since: float) -> list[measurements.SampledRequest]:
        """Return the samples from `since` on, with an unknown site as one more site.

        An address that belongs to no known site is not the drained site's, so its failures are a survivor's.
        """
        samples = (sample for sample in self.samples() if sample.at >= since)
        return [sample if sample.clusters else replace(sample, clusters=("",)) for sample in samples]

    def progress(self) -> TrafficProgress:
        """Return the total request counts and the shares of the last few seconds."""
        # A long drill has too many samples to count them all every second.
        for index, generator in enumerate((self._lab_load, self._clients)):
            new = generator.samples[self._counted[index] :] if generator else []
            counts = measurements.count_requests(new)
            self._counted[index] += len(new)
            self._request_count += counts.total
            self._failure_count += counts.lost + counts.failed
            self._recent += new
        recent_from = time.monotonic() - _RECENT_S
        self._recent = [sample for sample in self._recent if sample.at > recent_from]
        return {
            "requests": self._request_count,
            "failed": self._failure_count,
            "shares": measurements.measured_shares(self._recent),
        }

    async def stop(self) -> None:
        """Wait for the requests in flight: under overload, they are the ones most likely to fail."""
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)
