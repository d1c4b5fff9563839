# SPDX-License-Identifier: Apache-2.0
"""The summary of a run, with examples of each kind of violation."""

from collections import Counter
from dataclasses import replace

from tests.access.judge import Trial, violations
from tests.access.manifests import render


def summary(trials: list[Trial]) -> Counter[tuple[str, str]]:
    """Count the calls by their kind, and by what the oracle demands before the failover."""
    counts: Counter[tuple[str, str]] = Counter()
    for trial in trials:
        call, expected = trial.call, trial.expected("eu")
        caller = "external" if call.listener == "public" else "certificate" if call.account else "plaintext"
        demand = "deny" if not expected.deliveries else "either" if expected.may_deny else "admit"
        counts[f"{call.port.protocol} {caller}", demand] += 1
    return counts


def render_report(trials: list[Trial], examples: int = 3) -> str:
    """Return the counts, and so many examples of each kind of violation with their manifests."""
    counts, demands = summary(trials), ("admit", "deny", "either")
    lines = [f"{len(trials)} combinations".ljust(20) + "".join(each.rjust(8) for each in demands)]
    lines += [
        kind.ljust(20) + "".join(f"{counts[kind, each]:8}" for each in demands)
        for kind in sorted({kind for kind, _ in counts})
    ]
    kinds: Counter[str] = Counter()
    for trial in trials:
        found = violations(trial)
        kinds.update(own := {each.partition(":")[0] for each in found})
        if any(kinds[kind] <= examples for kind in own):
            lines += ["", *found, _describe(trial)]
    lines += ["", *([f"{kind}: {count}" for kind, count in kinds.most_common()] or ["No violations."])]
    return "\n".join(lines)


def _describe(trial: Trial) -> str:
    configuration, call = trial.configuration, trial.call
    return (
        f"{configuration.name}, failover by {configuration.failover}, "
        f"{configuration.public_trusted_hops} trusted hops: {replace(call, service=call.service.key)}\n"
        + render(configuration, (trial.application,), "KEYS")
    )
