# SPDX-License-Identifier: Apache-2.0
"""Imports and exports Chaos Toolkit experiments (https://chaostoolkit.org/reference/api/experiment/).

An exported scenario round-trips through `extensions`. From other experiments, gtm imports HTTP probes, HTTP
calls and `gtm drain`, and reports everything that it skips.
"""

import json
import shlex
from collections.abc import Callable, Mapping, Sequence
from pathlib import PurePath
from typing import TypeGuard

from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import HttpProvider, ProbePart
from gtm.model.syntax.quantity import render_duration
from gtm.settings.yaml_parser import Raw

EXTENSION = "gtm"
ChaosActivityConverter = Callable[[dict[str, Raw]], dict[str, Raw] | str]
"""Converts an activity, or returns the reason why it is unsupported."""
STATUS_PROBE: dict[str, object] = {
    "type": "probe",
    "name": "gtm has no alarm",
    "tolerance": 0,
    "provider": {"type": "process", "path": "gtm", "arguments": ["status"]},
}
"""Replaces gtm's own probes in an export. `gtm status` exits with 1 if an alert is active."""
_RUN_COMMAND = 'printf %s "$0" | gtm drill run - --reason "$1" --yes'
_FLAGS = frozenset({"--wait", "--force", "--break-glass"})
"""Options of `gtm drain` without a value."""
_COPIED_KEYS = ("title", "description", "tags")
_CHAOS_TOOLKIT_PROVIDERS = frozenset({"python", "process"})
_USES_VARIABLES = "refers to configuration or secrets; use literal values"
_CHAOS_TOOLKIT_KEYS = frozenset(
    {"version", "extensions", "configuration", "secrets", "controls", "runtime", "contributions"}
)


def is_experiment(parsed_yaml: Mapping[str, Raw]) -> bool:
    """Return whether `parsed_yaml` is a Chaos Toolkit experiment and not a gtm scenario."""
    if _CHAOS_TOOLKIT_KEYS & parsed_yaml.keys():
        return True
    return any(
        _chaos_activity_provider(activity).get("type") in _CHAOS_TOOLKIT_PROVIDERS
        for activity in _activities(parsed_yaml)
    )


def read_experiment(experiment: Mapping[str, Raw]) -> tuple[dict[str, Raw], list[str]]:
    """Return the unvalidated scenario, and each skipped part with its reason."""
    for extension in _dicts(experiment.get("extensions")):
        embedded = extension.get("scenario")
        if extension.get("name") == EXTENSION and isinstance(embedded, dict):
            return embedded, []
    skipped: list[str] = []
    scenario: dict[str, Raw] = {key: experiment[key] for key in _COPIED_KEYS if key in experiment}
    hypothesis = experiment.get("steady-state-hypothesis")
    if isinstance(hypothesis, dict):
        probes = _convert_activities(_dicts(hypothesis.get("probes")), skipped, _convert_probe)
        scenario["steady-state-hypothesis"] = {"title": str(hypothesis.get("title", "")), "probes": probes}
    method = [activity for activity in _dicts(experiment.get("method")) if _is_action(activity, skipped)]
    scenario["method"] = _convert_activities(method, skipped, _convert_action)
    rollbacks = [activity for activity in _dicts(experiment.get("rollbacks")) if not _is_undrain(activity)]
    scenario["rollbacks"] = _convert_activities(rollbacks, skipped, _convert_rollback)
    known_keys = {*_COPIED_KEYS, "steady-state-hypothesis", "method", "rollbacks", "version", "extensions"}
    skipped += [f"{key}: has no equivalent in gtm" for key in experiment if key not in known_keys]
    return scenario, skipped


def write_experiment(spec: DrillPlanSpec) -> dict[str, object]:
    """Return an experiment whose only action runs this drill with `gtm drill run`.

    The drill restores itself, so there are no rollbacks. `extensions` holds the full scenario.
    """
    scenario = spec.model_dump(mode="json", by_alias=True, exclude_none=True, exclude_defaults=True)
    hypothesis = spec.steady_state_hypothesis
    # Chaos Toolkit could not send the other probes' requests. The drill itself still does.
    http_probes = [
        probe
        for probe in hypothesis.probes
        if isinstance(probe.provider, HttpProvider)
        and not (probe.provider.secret_headers or probe.provider.tls)
    ]
    # Pass the scenario as an argument, because the experiment's path is unknown.
    arguments = ["-c", _RUN_COMMAND, json.dumps(scenario), f"Chaos Toolkit: {spec.title}"]
    drill = {
        "type": "action",
        "name": ", ".join(action.name for action in spec.method),
        "provider": {"type": "process", "path": "sh", "arguments": arguments},
    }
    return {
        "version": "1.0.0",
        "title": spec.title,
        "description": spec.description or spec.title,
        "tags": list(spec.tags),
        "steady-state-hypothesis": {
            "title": hypothesis.title or "Steady state",
            "probes": [STATUS_PROBE, *(_export_drill_probe(probe) for probe in http_probes)],
        },
        "method": [drill],
        "rollbacks": [],
        "extensions": [{"name": EXTENSION, "scenario": scenario}],
    }


def _export_drill_probe(probe: ProbePart) -> dict[str, object]:
    """Export an HTTP probe. Chaos Toolkit expects durations in seconds."""
    assert isinstance(probe.provider, HttpProvider)
    provider = probe.provider.model_dump(mode="json", include={"type", "url", "headers"}) | {
        "timeout": probe.provider.timeout
    }
    tolerance = list(probe.tolerance) if isinstance(probe.tolerance, tuple) else probe.tolerance
    return {"type": "probe", "name": probe.name, "tolerance": tolerance, "provider": provider}


def _convert_activities(
    activities: list[dict[str, Raw]], skip_messages: list[str], convert: ChaosActivityConverter
) -> list[Raw]:
    converted: list[Raw] = []
    for activity in activities:
        result = _USES_VARIABLES if "${" in str(activity.get("provider")) else convert(activity)
        if isinstance(result, str):
            skip_messages.append(f"{activity.get('name', 'an activity')}: {result}")
        else:
            converted.append(result)
    return converted


def _convert_probe(activity: dict[str, Raw]) -> dict[str, Raw] | str:
    tolerance = activity.get("tolerance", 200)
    if isinstance(tolerance, bool) or not isinstance(tolerance, int | list):
        return "a tolerance other than statuses isn't supported; use the expected HTTP status"
    provider = _convert_http_provider(activity)
    if isinstance(provider, str):
        return provider
    return {"type": "probe", "name": activity.get("name"), "tolerance": tolerance, "provider": provider}


def _convert_rollback(activity: dict[str, Raw]) -> dict[str, Raw] | str:
    provider = _convert_http_provider(activity)
    if isinstance(provider, str):
        return provider
    return {"type": "action", "name": activity.get("name"), "provider": provider}


def _convert_http_provider(activity: dict[str, Raw]) -> dict[str, Raw] | str:
    provider = _chaos_activity_provider(activity)
    if provider.get("type") != "http":
        return f"providers of type {provider.get('type')} aren't run by gtm; use http"
    if str(provider.get("method", "GET")).upper() != "GET":
        return "only GET is supported"
    if provider.get("verify_tls") is False:
        return "certificates are always verified"
    converted: dict[str, Raw] = {key: provider[key] for key in ("type", "url", "headers") if key in provider}
    timeout = provider.get("timeout")
    # The timeout is one number, or a pair for connecting and reading.
    values = timeout if isinstance(timeout, list) else [timeout]
    timeouts_s = [seconds for seconds in values if _is_number(seconds)]
    return converted | ({"timeout": render_duration(sum(timeouts_s))} if timeouts_s else {})


def _convert_action(activity: dict[str, Raw]) -> dict[str, Raw] | str:
    if _chaos_activity_provider(activity).get("type") == "gtm":
        return dict(activity)
    if "ref" in activity:
        return f"refers to {activity['ref']}; inline that activity"
    words = _gtm_arguments(activity)
    if not words:
        return "only `gtm drain` can be imported; write the fault as a provider of type gtm"
    if words[0] != "drain":
        return f"`gtm {words[0]}` cannot be imported; write the fault as a provider of type gtm"
    if "--dry-run" in words:
        return "a dry run changes nothing"
    fault = _convert_drain(words[1:])
    if isinstance(fault, str):
        return fault
    action: dict[str, Raw] = {"type": "action", "name": activity.get("name"), "provider": fault}
    pauses = activity.get("pauses")
    if isinstance(pauses, dict):
        action["pauses"] = {
            key: render_duration(pause) if _is_number(pause) else pause for key, pause in pauses.items()
        }
    return action


def _convert_drain(arguments: Sequence[str]) -> dict[str, Raw] | str:
    """Convert `gtm drain` arguments to a fault. The drill sets its own rate, duration and reason."""
    fault: dict[str, Raw] = {"type": "gtm", "fault": "drain"}
    remaining_words = iter(arguments)
    for word in remaining_words:
        option, _, value = word.partition("=")
        if not word.startswith("-"):
            fault["cluster"] = word
        elif option == "--service":
            fault["service"] = value or next(remaining_words, "")
        elif option not in _FLAGS and not value:
            next(remaining_words, "")
    return fault if "cluster" in fault else "`gtm drain` names no cluster"


def _gtm_arguments(activity: Mapping[str, Raw]) -> list[str]:
    """Return the arguments of an activity that runs `gtm`. They may be a string or a list."""
    provider = _chaos_activity_provider(activity)
    arguments = provider.get("arguments")
    if provider.get("type") != "process" or PurePath(str(provider.get("path", ""))).name != "gtm":
        return []
    try:
        words = shlex.split(arguments) if isinstance(arguments, str) else arguments
    except ValueError:  # unclosed quote
        return []
    return [str(word) for word in words] if isinstance(words, list) else []


def _is_number(value: object) -> TypeGuard[float]:
    return isinstance(value, int | float) and not isinstance(value, bool)


def _is_action(activity: dict[str, Raw], skip_messages: list[str]) -> bool:
    if activity.get("type") != "probe":
        return True
    skip_messages.append(f"{activity.get('name', 'a probe')}: probes belong in steady-state-hypothesis")
    return False


def _is_undrain(activity: dict[str, Raw]) -> bool:
    """Return whether the activity is `gtm undrain`, which a drill does not need."""
    return _gtm_arguments(activity)[:1] == ["undrain"]


def _activities(experiment: Mapping[str, Raw]) -> list[dict[str, Raw]]:
    hypothesis = experiment.get("steady-state-hypothesis")
    probes = hypothesis.get("probes") if isinstance(hypothesis, dict) else None
    return [
        activity
        for section in (experiment.get("method"), experiment.get("rollbacks"), probes)
        for activity in _dicts(section)
    ]


def _chaos_activity_provider(activity: Mapping[str, Raw]) -> dict[str, Raw]:
    provider = activity.get("provider")
    return provider if isinstance(provider, dict) else {}


def _dicts(value: object) -> list[dict[str, Raw]]:
    return [item for item in value if isinstance(item, dict)] if isinstance(value, list) else []
