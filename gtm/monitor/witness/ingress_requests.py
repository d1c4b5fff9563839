# SPDX-License-Identifier: Apache-2.0
"""Sends the requests that an `IngressMonitor` asks for, and passes their outcomes back to it."""

import asyncio
from collections.abc import Callable

import structlog
from pydantic import ValidationError

from gtm.health.ingress_rule import Grade, HostReply, grade_response
from gtm.health.ingress_schedule import HOSTS_PER_TURN, IngressRequest
from gtm.model.document.health_check import HealthCheck, HealthCheckTls
from gtm.model.ids import ServiceKey
from gtm.monitor.checks.checker import HttpRequester, HttpResult
from gtm.monitor.checks.runner import TLS_COST, CheckOutcomeLabel
from gtm.monitor.checks.scheduler import CheckScheduler
from gtm.monitor.checks.target import CheckTarget, LocalCheckError
from gtm.monitor.witness.ingress_monitor import IngressMonitor
from gtm.runtime.waiting import wait_for_event

_log = structlog.get_logger()

TIMEOUT_S = 10.0
"""A slow page must not move traffic. The TCP check notices an unreachable address much sooner."""
_PASSES_PER_INTERVAL = 100
"""Requests start in batches, because a process that wakes for each one runs with cold CPU caches."""
_PAUSE_PER_EVALUATION_TIME, _MAX_PAUSE_S = 4, 2.0
"""An evaluation reads every ingress, so a stream of results would otherwise leave no time for the checks."""


def outcome_of(result: HttpResult) -> HostReply:
    if result.status is None:
        grade = Grade.REJECTED if result.demands_client_certificate else Grade.UNAVAILABLE
        reply = HostReply(grade, reason=result.failure, hangs=result.hangs)
    else:
        reply = grade_response(result.status, has_age_header=b"age" in result.header_names)
    return reply._replace(is_certificate_expired=result.is_certificate_expired)


def check_of(request: IngressRequest) -> HealthCheck:
    """Return the check that sends this request. Raises LocalCheckError."""
    try:
        return HealthCheck(
            protocol="HTTPS" if request.uses_tls else "HTTP",
            host=request.host_header,
            path=request.path,
            tls=HealthCheckTls(insecure_skip_verify=True) if request.uses_tls else None,
        )
    except ValidationError:
        raise LocalCheckError("a reported host or path is not valid in a request") from None


class IngressRequests:
    """Each request has its own connection. `evaluate` is called whenever the votes may need an update."""

    def __init__(
        self,
        monitor: IngressMonitor,
        scheduler: CheckScheduler[tuple[ServiceKey, str, str]],
        monotonic_s: Callable[[], float],
        evaluate: Callable[[], None],
        on_outcome: Callable[[CheckOutcomeLabel], None],
    ) -> None:
        self._monitor = monitor
        self._scheduler = scheduler
        self._monotonic_s = monotonic_s
        self._evaluate = evaluate
        self._on_outcome = on_outcome
        self._open: set[IngressRequest] = set()
        self._wake = asyncio.Event()
        self._requesters: dict[IngressRequest, HttpRequester] = {}
        """They are kept for their TLS sessions."""
        self._logged_errors: set[str] = set()

    def on_update(self) -> None:
        """Call this after a change to the monitor's addresses or silent clusters."""
        for request in list(self._requesters):
            ingress = self._monitor.ingresses.get(request.address)
            host = ingress.hosts.get(request.host) if ingress else None
            if not host or (host.path, host.uses_tls_by_port.get(request.port)) != (
                request.path,
                request.uses_tls,
            ):
                self._requesters.pop(request).close()
        self._wake.set()

    async def run(self) -> None:
        """Send the requests that are due, until cancelled."""
        now, evaluate_at = self._monotonic_s, float("-inf")
        while self._open:  # An earlier run has abandoned these.
            self._monitor.record(self._open.pop(), None, now())
        async with asyncio.TaskGroup() as group:
            while True:
                self._wake.clear()
                if (started_at := now()) >= evaluate_at:
                    self._evaluate()
                    evaluate_at = now() + min(_PAUSE_PER_EVALUATION_TIME * (now() - started_at), _MAX_PAUSE_S)
                for request in self._monitor.due(now()):
                    self._open.add(request)
                    group.create_task(self._check(request))
                await asyncio.sleep(self._monitor.interval_s / _PASSES_PER_INTERVAL)
                await wait_for_event(self._wake, min(self._monitor.wake_at - now(), 3600))

    async def _check(self, request: IngressRequest) -> None:
        await self._scheduler.take_turn(TLS_COST if request.uses_tls else 1, self._monitor.interval_s)
        outcome = await self._send(request)
        self._open.discard(request)
        if self._monitor.record(request, outcome, self._monotonic_s()):
            self._wake.set()

    async def _send(self, request: IngressRequest) -> HostReply | None:
        try:
            result = await self._requester(request._replace(batch=0)).request()
        except LocalCheckError as error:
            self._on_outcome("local_error")
            if str(error) not in self._logged_errors:
                self._logged_errors.add(str(error))
                _log.warning("health_check_not_run", error=str(error), target=request.address)
            return None
        outcome = outcome_of(result)
        self._on_outcome("passed" if outcome.responds else "failed")
        return outcome

    def _requester(self, request: IngressRequest) -> HttpRequester:
        """Raises LocalCheckError."""
        if request not in self._requesters:
            check = check_of(request)
            ingress = self._monitor.ingresses.get(request.address)
            turns = max(1.0, len(ingress.hosts if ingress else ()) / HOSTS_PER_TURN)
            check = check.model_copy(
                update={"interval": turns * self._monitor.interval_s, "timeout": TIMEOUT_S}
            )
            target = CheckTarget(check, request.address, request.port)
            self._requesters[request] = HttpRequester(self._scheduler.resources, target, request.address)
        return self._requesters[request]
