# SPDX-License-Identifier: Apache-2.0
"""Parses a scenario from a DrillPlan manifest, a bare spec or a Chaos Toolkit experiment.

All validation errors are reported together, each with its path and line.
"""

import datetime as dt
from dataclasses import dataclass

from pydantic import ValidationError

from gtm.drill.scenarios import chaos_toolkit
from gtm.model.document import DrillPlan, DrillPlanSpec
from gtm.model.errors import ConfigError
from gtm.policy.finding import Severity
from gtm.policy.load import load_documents
from gtm.settings.validation_errors import FieldError, explain_validation_error
from gtm.settings.yaml_parser import TextDocument, parse_yaml_or_json


@dataclass(frozen=True, slots=True, kw_only=True)
class ParsedScenario:
    """A parsed scenario and the parts of its input that were ignored."""

    spec: DrillPlanSpec
    ignored_parts: tuple[str, ...] = ()


def read_drill_scenario(text: str, source_name: str = "scenario") -> ParsedScenario:
    """Parse the single scenario in `text`. Raise ConfigError with every error and its source."""
    documents, syntax_errors = parse_yaml_or_json(text)
    if syntax_errors:
        raise ConfigError(
            [
                f"{source_name}: {syntax_error.reason} ({syntax_error.fix_hint})"
                for syntax_error in syntax_errors
            ]
        )
    if len(documents) != 1 or not isinstance(documents[0].value, dict):
        raise ConfigError([f"{source_name}: contains {len(documents)} documents; write one scenario"])
    value = documents[0].value
    if "kind" in value or "apiVersion" in value:
        return _read_document(text, source_name)
    if chaos_toolkit.is_experiment(value):
        converted, ignored_parts = chaos_toolkit.read_experiment(value)
        try:
            spec = _validate(TextDocument(value=converted), source_name)
        except ConfigError as error:  # the ignored parts may explain why the rest is invalid
            raise ConfigError(
                [*error.faults, *(f"{source_name}: ignored: {description}" for description in ignored_parts)]
            ) from error
        return ParsedScenario(spec=spec, ignored_parts=tuple(ignored_parts))
    return ParsedScenario(spec=_validate(documents[0], source_name))


def check_schedule_dates(spec: DrillPlanSpec, today: dt.date) -> list[str]:
    """Return an error if all of the schedule's dates are in the past."""
    schedule = spec.schedule
    if schedule is None or schedule.days or any(day >= today for day in schedule.dates):
        return []
    return [f"schedule.dates: all of them are past (the last is {max(schedule.dates)}); name a later day"]


def _read_document(text: str, source_name: str) -> ParsedScenario:
    documents, findings = load_documents(text)
    errors = [f"{source_name}: {finding}" for finding in findings if finding.severity is Severity.ERROR]
    if errors:
        raise ConfigError(errors)
    if len(documents) != 1 or not isinstance(documents[0], DrillPlan):
        raise ConfigError([f"{source_name}: contains no DrillPlan"])
    return ParsedScenario(spec=documents[0].spec)


def _validate(document: TextDocument, source_name: str) -> DrillPlanSpec:
    try:
        return DrillPlanSpec.model_validate(document.value)
    except ValidationError as error:
        field_errors = explain_validation_error(error, DrillPlanSpec, document.value)
        raise ConfigError(
            [
                f"{source_name}{_line_suffix(document, field_error)}: {field_error}"
                for field_error in field_errors
            ]
        ) from error


def _line_suffix(document: TextDocument, field_error: FieldError) -> str:
    """Return the line of the field or its nearest parent, such as `:12`."""
    paths = (field_error.field_path[:depth] for depth in range(len(field_error.field_path), 0, -1))
    line = next((document.line_by_path[path] for path in paths if path in document.line_by_path), None)
    return f":{line}" if line is not None else ""
