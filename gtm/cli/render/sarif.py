# SPDX-License-Identifier: Apache-2.0
"""Renders findings as SARIF 2.1.0 (https://docs.oasis-open.org/sarif/sarif/v2.1.0/) for code scanning."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from gtm.policy.finding import Finding, Severity, rule_of

SCHEMA = "https://json.schemastore.org/sarif-2.1.0.json"
_LEVELS = {Severity.ERROR: "error", Severity.WARNING: "warning", Severity.INFO: "note"}
_VALIDATION_RULES = {
    "document-refused": (
        "A resource is rejected as a whole if it has unknown fields, out-of-range values, invalid "
        "expressions or invalid YAML. Each finding gives the field and a fix."
    ),
    "field-not-honoured": "A field is recognized but has no effect. The rest of the resource applies.",
    "patch-unfit": "An EnvoyFilter patches configuration that gateways do not have, or changes nothing.",
    "zone-unfit": "A DnsZone has records that servers would reject or that would confuse resolvers.",
}


@dataclass(frozen=True, slots=True)
class LocatedFinding:
    """A finding and its file. The file is '' if there is none, and `-` for standard input."""

    file: str
    finding: Finding


def render_sarif(
    findings: Sequence[LocatedFinding], rule_descriptions: Mapping[str, str], gtm_version: str
) -> dict[str, object]:
    """Return a SARIF log with one run.

    It lists every rule in `rule_descriptions`, even those without findings.
    """
    rules = {**_VALIDATION_RULES, **rule_descriptions}
    index = {name: number for number, name in enumerate(rules)}
    driver = {
        "name": "gtm",
        "semanticVersion": gtm_version,
        "rules": [_rule(name, text) for name, text in rules.items()],
    }
    run = {
        "tool": {"driver": driver},
        "columnKind": "unicodeCodePoints",
        "results": [_result(located, index) for located in findings],
    }
    return {"$schema": SCHEMA, "version": "2.1.0", "runs": [run]}


def _rule(rule_id: str, text: str) -> dict[str, object]:
    description = " ".join(text.split())
    return {
        "id": rule_id,
        "shortDescription": {"text": rule_id.replace("-", " ")},
        "fullDescription": {"text": description},
        "help": {"text": f"{description} See docs/gateways/ and docs/reference/documents.md."},
    }


def _result(located_finding: LocatedFinding, rule_indexes: dict[str, int]) -> dict[str, object]:
    finding = located_finding.finding
    rule = rule_of(located_finding.finding)
    hint = f" ({finding.hint})" if finding.hint else ""
    location: dict[str, object] = {}
    if located_finding.file and located_finding.file != "-":
        region = {"region": {"startLine": finding.line}} if finding.line is not None else {}
        location["physicalLocation"] = {"artifactLocation": {"uri": _uri(located_finding.file)}, **region}
    name = ": ".join(segment for segment in (finding.document, finding.path) if segment)
    if name:
        location["logicalLocations"] = [{"fullyQualifiedName": name}]
    return {
        "ruleId": rule,
        "ruleIndex": rule_indexes[rule],
        "level": _LEVELS[finding.severity],
        "message": {"text": f"{name}: {finding.message}{hint}" if name else f"{finding.message}{hint}"},
        "locations": [location] if location else [],
    }


def _uri(file: str) -> str:
    """Return a file's URI. A relative path stays relative to the working directory."""
    path = Path(file)
    return path.as_uri() if path.is_absolute() else quote(path.as_posix())
