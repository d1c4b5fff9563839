# SPDX-License-Identifier: Apache-2.0
"""Removes header values from the scenario in a report or a history entry, which every viewer can read."""

from collections.abc import Mapping

REDACTED = "[redacted]"


def redact_scenario(scenario: Mapping[str, object]) -> dict[str, object]:
    """Replace every header value except Host. The scenario may come from any release, so it is not parsed."""
    return {key: _redact(key, value) for key, value in scenario.items()}


def with_redacted_scenario(record: Mapping[str, object]) -> dict[str, object]:
    """Redact a report or a drill's state in its JSON form."""
    scenario = record.get("scenario")
    return {**record, "scenario": redact_scenario(scenario)} if isinstance(scenario, dict) else dict(record)


def _redact(key: str, value: object) -> object:
    if isinstance(value, list | tuple):
        return [_redact(key, item) for item in value]
    if not isinstance(value, dict):
        return value
    if key == "headers":
        return {name: text if name.lower() == "host" else REDACTED for name, text in value.items()}
    return redact_scenario(value)
