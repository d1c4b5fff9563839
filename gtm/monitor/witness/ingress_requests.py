# SPDX-License-Identifier: Apache-2.0
"""Sends the requests that an `IngressMonitor` asks for, and passes their outcomes back to it."""

from collections.abc import Callable
from functools import partial

import structlog
from pydantic import ValidationError

from gtm.health.ingress_rule import Grade, HostReply, grade_response
from gtm.health.ingress_schedule import HOSTS_PER_TURN, IngressRequest
from gtm.model.document.health_check import HealthCheck, HealthCheckTls
from gtm.model.ids import ServiceKey
from gtm.monitor.checks.checker import HttpRequester, HttpResult
from gtm.monitor.checks.runner import CheckOutcomeLabel, SingleRequest
from gtm.monitor.checks.scheduler import CheckScheduler
from gtm.monitor.checks.target import CheckTarget, LocalCheckError
from gtm.monitor.witness.ingress_monitor import IngressMonitor

_log = structlog.get_logger()

TIMEOUT_S = 10.0
"""A slow page must not move traffic. The TCP check notices an unreachable address much sooner."""
_PASSES_PER_INTERVAL = 100
"""Requests start in batches, because a process that wakes for each one runs with cold CPU caches."""


def outcome_of(result: HttpResult) -> HostReply:
    if result.status is None:
        grade = Grade.OTHER if result.demands_client_certificate else Grade.UNAVAILABLE
        reply = HostReply(grade, reason=result.failure)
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
        scheduler.poll = self._poll
        self._monotonic_s = monotonic_s
        self._evaluate = evaluate
        self._on_outcome = on_outcome
        self._open: set[IngressRequest] = set()
        self._polled_at = float("-inf")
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
        self._poll_at(self._polled_at)

    def abandon(self) -> None:
        """Call this when the scheduler has stopped, so that the monitor awaits none of its requests."""
        while self._open:
            self._monitor.record(self._open.pop(), None, self._monotonic_s())

    def _poll(self) -> list[SingleRequest]:
        self._polled_at = self._monotonic_s()
        self._evaluate()
        due = self._monitor.due(self._polled_at)
        self._open.update(due)
        self._poll_at(self._monitor.wake_at)
        return [SingleRequest(partial(self._check, request), request.uses_tls) for request in due]

    def _poll_at(self, time: float) -> None:
        earliest = self._polled_at + self._monitor.interval_s / _PASSES_PER_INTERVAL
        self._scheduler.poll_in(max(time, earliest) - self._monotonic_s())

    async def _check(self, request: IngressRequest) -> None:
        outcome = await self._send(request)
        self._open.discard(request)
        if self._monitor.record(request, outcome, self._monotonic_s()):
            self._poll_at(self._polled_at)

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
