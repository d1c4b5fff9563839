# SPDX-License-Identifier: Apache-2.0
"""OpenTelemetry traces of plan changes: received, planned, published, acknowledged by each gateway.

Tracing never delays planning, and is off without a receiver. The trace ID is derived from the store position,
so the spans of one change from all processes form one trace.
"""

import asyncio
import hashlib
import secrets
import time
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Protocol

from gtm.manager.planning.cycle import Cycle
from gtm.manager.tracing.otlp import OtlpSpanExporter, TraceSpan, endpoint
from gtm.model.ids import PositionText
from gtm.model.world import World
from gtm.runtime.waiting import wait_for_event

ACKNOWLEDGED_WITHIN_S = 15.0
"""How long a trace waits for gateways. Gateways that a change does not affect never acknowledge it."""
MAX_OPEN_TRACES = 50
_POLL_INTERVAL_S = 0.02


_GatewayDigests = Mapping[str, tuple[str, str]]
"""The applied and the desired config digest of each connected gateway."""


class PlanCycleSource(Protocol):
    """The part of gtm.manager.planning.loop.Planner that tracing uses."""

    received_ns: int

    def subscribe(self, listener: Callable[[Cycle], None]) -> Callable[[], None]: ...


@dataclass(slots=True, kw_only=True)
class TracedPlanChange:
    """One plan change. Times are Unix ns, or 0 if pending. The mappings are keyed by gateway."""

    store_position: PositionText
    plan_digest: str
    received_ns: int
    planned_ns: int
    old_config_digest_by_gateway: Mapping[str, str]
    published_ns: int = 0
    acknowledged_ns_by_gateway: dict[str, int] = field(default_factory=dict)

    def record_acknowledgements(self, applied_and_wanted_by_gateway: _GatewayDigests, now_ns: int) -> None:
        """Record the gateways that have applied a new config and are up to date."""
        for name, (applied, wanted) in applied_and_wanted_by_gateway.items():
            if applied == wanted != self.old_config_digest_by_gateway.get(name, ""):
                self.acknowledged_ns_by_gateway.setdefault(name, now_ns)

    def is_over(self, applied_and_wanted_by_gateway: _GatewayDigests, now_ns: int) -> bool:
        """Return whether every gateway has acknowledged the change, or the wait has timed out."""
        has_timed_out = now_ns > self.planned_ns + ACKNOWLEDGED_WITHIN_S * 1e9
        return has_timed_out or (
            self.published_ns > 0
            and applied_and_wanted_by_gateway.keys() <= self.acknowledged_ns_by_gateway.keys()
        )


class ChangeTraces:
    """Traces a planner's changes.

    `is_latest_plan_served` returns whether all local consumers have the latest plan.
    """

    def __init__(
        self, planner: PlanCycleSource, is_latest_plan_served: Callable[[], bool], exporter: OtlpSpanExporter
    ) -> None:
        self._planner = planner
        self._is_served = is_latest_plan_served
        self._exporter = exporter
        self._digests_by_gateway: _GatewayDigests = {}
        self._queued_cycles: deque[tuple[int, int, Cycle]] = deque(maxlen=MAX_OPEN_TRACES)
        self._open_changes: list[TracedPlanChange] = []
        self._previous_cycle = Cycle()
        self._wake = asyncio.Event()

    async def run(self) -> None:
        unsubscribe = self._planner.subscribe(self._queue_cycle)
        try:
            while True:
                await wait_for_event(self._wake, _POLL_INTERVAL_S if self._open_changes else None)
                self._wake.clear()
                if spans := [span for change in self._collect_finished() for span in spans_of(change)]:
                    await self._exporter.send(spans)
        finally:
            unsubscribe()

    def _queue_cycle(self, cycle: Cycle) -> None:
        self._queued_cycles.append((time.time_ns(), self._planner.received_ns, cycle))
        self._wake.set()

    def _collect_finished(self) -> list[TracedPlanChange]:
        """Process the queued cycles and return the changes that have finished."""
        while self._queued_cycles:
            planned_ns, received_ns, cycle = self._queued_cycles.popleft()
            self._digests_by_gateway = _gateway_digests(cycle.world)
            if cycle.plan_digest != self._previous_cycle.plan_digest and self._previous_cycle.plan_digest:
                self._open_changes.append(
                    TracedPlanChange(
                        store_position=str(cycle.world.position),
                        plan_digest=cycle.plan_digest,
                        received_ns=min(received_ns or planned_ns, planned_ns),
                        planned_ns=planned_ns,
                        old_config_digest_by_gateway={
                            name: applied for name, (applied, _) in self._digests_by_gateway.items()
                        },
                    )
                )
            for change in self._open_changes:
                change.record_acknowledgements(self._digests_by_gateway, planned_ns)
            self._previous_cycle = cycle
        now_ns = time.time_ns()
        is_served = self._is_served()
        for change in self._open_changes:
            if is_served and not change.published_ns:
                change.published_ns = now_ns
        finished = [
            change for change in self._open_changes if change.is_over(self._digests_by_gateway, now_ns)
        ]
        if not finished:
            finished = self._open_changes[:-MAX_OPEN_TRACES]
        self._open_changes = [change for change in self._open_changes if change not in finished]
        return finished


def spans_of(change: TracedPlanChange) -> list[TraceSpan]:
    """Return a root span for the change and a child span for each step."""
    steps = [("plan", change.received_ns, change.planned_ns, "")]
    if change.published_ns:
        steps.append(("publish", change.planned_ns, change.published_ns, ""))
    steps += [
        ("acknowledge", change.planned_ns, at_ns, gateway)
        for gateway, at_ns in sorted(change.acknowledged_ns_by_gateway.items())
    ]
    attributes = {"gtm.position": change.store_position, "gtm.plan": change.plan_digest}
    trace_id = hashlib.blake2b(change.store_position.encode(), digest_size=16).hexdigest()
    root_span = TraceSpan(
        trace_id=trace_id,
        span_id=secrets.token_hex(8),
        name="change",
        start_ns=change.received_ns,
        end_ns=max(until_ns for _, _, until_ns, _ in steps),
        attributes=attributes,
    )
    return [
        root_span,
        *(
            TraceSpan(
                trace_id=trace_id,
                span_id=secrets.token_hex(8),
                parent_id=root_span.span_id,
                name=name,
                start_ns=since_ns,
                end_ns=until_ns,
                attributes={**attributes, "gtm.gateway": gateway} if gateway else attributes,
            )
            for name, since_ns, until_ns, gateway in steps
        ),
    ]


def make_traces(
    instance_name: str, planner: PlanCycleSource, is_latest_plan_served: Callable[[], bool]
) -> ChangeTraces | None:
    """Return a tracer for the receiver in the OTEL_* environment variables, or None if there is none."""
    url = endpoint()
    return ChangeTraces(planner, is_latest_plan_served, OtlpSpanExporter(url, instance_name)) if url else None


def _gateway_digests(world: World) -> _GatewayDigests:
    return {
        f"{cluster}/{name}": (status.applied_digest, status.wanted_digest)
        for cluster, statuses in world.gateways.items()
        for name, status in statuses.items()
        if status.connected
    }
