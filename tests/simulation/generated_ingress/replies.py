# SPDX-License-Identifier: Apache-2.0
"""Passes the truth's replies to a witness, in the form in which gtm's HTTP client reports them."""

from functools import cache

from gtm.monitor.checks.checker import HttpResult
from gtm.monitor.witness.ingress_requests import TIMEOUT_S, outcome_of


class IngressChecks:
    """Stands in for the task that sends the requests of a `TargetChecker`'s ingress checks."""

    def __init__(self, checker, send):
        self._checker, self._send, self._open_requests = checker, send, []

    def step(self, now_s):
        """An immediate response can start more requests within the same second."""
        monitor = self._checker._ingress_monitor
        while True:
            finished = [each for each in self._open_requests if each[0] <= now_s]
            self._open_requests = [each for each in self._open_requests if each[0] > now_s]
            for _, request, outcome in finished:
                monitor.record(request, outcome, now_s)
            self._checker._evaluate_ingresses()
            if not (requests := monitor.due(now_s)):
                return
            for each in requests:
                outcome = _outcome_of_reply(self._send(each.address, each.port, each.host_header, each.path))
                self._open_requests.append((now_s + outcome.elapsed_s, each, outcome))


@cache
def _outcome_of_reply(reply):
    if reply.delay_s >= TIMEOUT_S:
        return outcome_of(HttpResult(None, failure="timeout", is_timeout=True), TIMEOUT_S)
    if reply.demands_certificate:
        return outcome_of(HttpResult(None, failure="TLS: tlsv13 alert certificate required"), reply.delay_s)
    if reply.status is None:
        return outcome_of(HttpResult(None, failure="no connection"), reply.delay_s)
    return outcome_of(HttpResult(reply.status, frozenset([b"age"] if reply.has_age else [])), reply.delay_s)
