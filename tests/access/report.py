# SPDX-License-Identifier: Apache-2.0
"""The summary of a run, with examples of each kind of violation."""

from collections import Counter
from dataclasses import replace

from tests.access.judge import Trial, violations
from tests.access.manifests import render
from tests.access.model import ISSUER_BY_USER, Destination
from tests.access.oracle.endpoints import targets
from tests.access.oracle.routes import splits


def summary(trials: list[Trial]) -> Counter[tuple[str, str]]:
    """Count the calls by their kind and features, and by what the oracle demands before the failover."""
    counts: Counter[tuple[str, str]] = Counter()
    for trial in trials:
        call, expected = trial.call, trial.expected("eu")
        caller = "external" if call.listener == "public" else "certificate" if call.account else "plaintext"
        demand = "deny" if not expected.deliveries else "either" if expected.may_deny else "admit"
        counts.update((kind, demand) for kind in (f"{call.port.protocol} {caller}", *_features(trial)))
    return counts


def _features(trial: Trial) -> list[str]:
    call = trial.call
    roles = [(name, value) for name, value in call.headers if "role" in name.lower()]
    selected = targets(trial.application, Destination(call.service, call.port.number))
    routes = [route for route in trial.application.routes if route.service == call.service]
    features = {
        "with a split": any(map(splits, routes)),
        "with unequal pods": len({(each.policies, each.authentications) for each in selected}) > 1,
        "with an odd host": call.authority.removesuffix(f":{call.port.number}") != call.host,
        "with odd headers": len(roles) > 1 or any("_" in name or "," in value for name, value in roles),
        "with forgeries": bool(call.spoofs),
    }
    return [name for name, is_present in features.items() if is_present]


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
        + "".join(f"{each.key}: {each.endpoints}\n" for each in trial.application.services)
        + render(configuration, (trial.application,), dict.fromkeys(ISSUER_BY_USER.values(), "KEYS"))
    )
