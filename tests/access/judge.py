# SPDX-License-Identifier: Apache-2.0
"""Compares the results of a call, before and after the failover, with the oracle."""

from collections.abc import Iterator
from dataclasses import dataclass

from tests.access.model import Application, Call, Configuration, Expectation, Result
from tests.access.oracle.calls import expect

_DENIALS = {0, 400, 401, 403, 404}


@dataclass(frozen=True)
class Trial:
    """One call, and its results while eu served it and after the failover to us."""

    configuration: Configuration
    application: Application
    call: Call
    before: Result
    after: Result

    def expected(self, cluster: str) -> Expectation:
        return expect(self.configuration, self.application, self.call, cluster)


def violations(trial: Trial) -> list[str]:
    """Return each broken rule as "kind: details"."""
    found = [
        f"{kind}: {moment} the failover, got {result}, expected {trial.expected(cluster)}"
        for moment, cluster, result in (("before", "eu", trial.before), ("after", "us", trial.after))
        for kind in _differences(trial.expected(cluster), result)
    ]
    before, after = (
        {(each.service, each.port, each.path) for each in result.deliveries} or result.status
        for result in (trial.before, trial.after)
    )
    if before != after and not found and not trial.expected("eu").may_vary:
        found.append(f"changed by the failover: got {trial.before}, then {trial.after}")
    return found


def _differences(expected: Expectation, result: Result) -> Iterator[str]:
    if not result.deliveries:
        if not expected.may_deny:
            yield "wrongly denied"
        elif result.status not in _DENIALS:
            yield "wrong status"
    for delivery in result.deliveries:
        correct = [
            each
            for each in expected.deliveries
            if (each.service, each.port) == (delivery.service, delivery.port)
        ]
        if not correct:
            yield "wrongly admitted"
            continue
        if result.status != 200:
            yield "wrong status"
        correct = [each for each in correct if each.version == delivery.version] or correct
        for name in ("cluster", "version", "path", "token", "headers", "forgeries"):
            if getattr(delivery, name) not in {getattr(each, name) for each in correct}:
                yield f"wrong {name}"
