# SPDX-License-Identifier: Apache-2.0
"""Turns pydantic validation errors into readable messages with a path, a reason and a fix.

Union branches are merged, and unknown keys get a suggestion. A validator may report several errors at once,
one per line, each optionally starting with `field: `.
"""

import difflib
import types
import typing
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TypeGuard, Union, get_args, get_origin

from pydantic import BaseModel, ValidationError
from pydantic_core import ErrorDetails

from gtm.model.document_base import HOST, HOST_OR_WILDCARD, HOST_PORT, LABEL, OBJECT, TRUST_DOMAIN
from gtm.model.syntax.printable import escape_line
from gtm.settings.yaml_parser import Path, Raw

_MAX_NAMES_SHOWN = 12


@dataclass(frozen=True, slots=True, kw_only=True)
class FieldError:
    """One validation error: its path, its reason and a fix ('' if the reason is enough)."""

    field_path: Path
    reason: str
    fix_hint: str = ""

    def __str__(self) -> str:
        """Format as `dns.listen[0].port: 70000 is not in 1..65535`, with the fix in parentheses."""
        where = f"{render_path(self.field_path)}: " if self.field_path else ""
        return escape_line(f"{where}{self.reason}" + (f" ({self.fix_hint})" if self.fix_hint else ""))


def render_path(field_path: Path) -> str:
    """Format a path such as `spec.ports[0].name`."""
    text = ""
    for segment in field_path:
        if isinstance(segment, int):
            text += f"[{segment}]"
        elif text:
            text += f".{segment}"
        else:
            text = segment
    return text


def suggest_name(name: str, known_names: Sequence[str]) -> str:
    """Suggest the closest known name, or list the known names if none is close."""
    folded = {known_name.lower().replace("_", "").replace("-", ""): known_name for known_name in known_names}
    key = name.lower().replace("_", "").replace("-", "")
    close = difflib.get_close_matches(key, folded, n=1, cutoff=0.6)
    if close:
        return f"did you mean {folded[close[0]]}?"
    if not known_names:
        return "none is defined"
    shown = ", ".join(sorted(known_names)[:_MAX_NAMES_SHOWN])
    return f"known: {shown}{', …' if len(known_names) > _MAX_NAMES_SHOWN else ''}"


def explain_validation_error(
    error: ValidationError, model: type[BaseModel], raw_input: Raw
) -> list[FieldError]:
    """Return all errors of `raw_input` against `model` in model order, without duplicates."""
    errors: dict[tuple[Path, str], FieldError] = {}
    for path, details in _error_details_by_path(error, raw_input).items():
        for field_error in _errors_at(path, details, model, raw_input):
            errors.setdefault((field_error.field_path, field_error.reason), field_error)
    return list(errors.values())


def _error_details_by_path(error: ValidationError, raw_input: Raw) -> dict[Path, list[ErrorDetails]]:
    groups: dict[Path, list[ErrorDetails]] = {}
    for detail in error.errors(include_url=False):
        groups.setdefault(_input_path(detail, raw_input), []).append(detail)
    union_paths = {
        path
        for path, details in groups.items()
        if any(detail["type"] == "literal_error" for detail in details)
    }
    for path in union_paths:
        # For a union of literals and a mapping, the value's type shows which branch was meant.
        deeper = [
            other_path
            for other_path in groups
            if len(other_path) > len(path) and other_path[: len(path)] == path
        ]
        if not isinstance(_value_at(raw_input, path), dict):
            continue
        if validator_errors := [detail for detail in groups[path] if detail["type"] == "value_error"]:
            groups[path] = validator_errors
        elif deeper:
            del groups[path]
    for path, details in list(groups.items()):
        # Do not also report a list as too short when all its entries are invalid.
        has_invalid_entries = any(
            len(other_path) > len(path) and other_path[: len(path)] == path for other_path in groups
        )
        if has_invalid_entries and all(detail["type"] == "too_short" for detail in details):
            del groups[path]
    return groups


def _input_path(detail: ErrorDetails, raw_input: Raw) -> Path:
    """Return the error's location without union branch names, which do not appear in the input."""
    loc = detail["loc"]
    node = raw_input
    path = []
    for index, segment in enumerate(loc):
        is_last = index == len(loc) - 1
        if isinstance(node, dict) and (segment in node or (is_last and detail["type"] == "missing")):
            path.append(segment)
            node = node.get(str(segment))
        elif isinstance(node, list) and isinstance(segment, int) and segment < len(node):
            path.append(segment)
            node = node[segment]
    return tuple(path)


def _value_at(raw_input: Raw, field_path: Path) -> Raw:
    for segment in field_path:
        if isinstance(raw_input, dict):
            raw_input = raw_input.get(str(segment))
        elif isinstance(raw_input, list) and isinstance(segment, int) and segment < len(raw_input):
            raw_input = raw_input[segment]
        else:
            return None
    return raw_input


def _errors_at(
    field_path: Path, details: list[ErrorDetails], model: type[BaseModel], raw_input: Raw
) -> Iterator[FieldError]:
    literals = [detail for detail in details if detail["type"] == "literal_error"]
    if literals and len(details) > 1:
        expected = literals[0].get("ctx", {}).get("expected", "a known word")
        reason = f"{_describe_value(details[0]['input'])} is not {expected}"
        keys = known_keys(model, field_path)
        yield FieldError(
            field_path=field_path,
            reason=reason,
            fix_hint=f"or write a mapping with: {', '.join(keys)}" if keys else "",
        )
        return
    for detail in details:
        if detail["type"] in {"value_error", "assertion_error"}:
            yield from _from_validator(field_path, detail, raw_input)
        else:
            yield _builtin_error(field_path, detail, model)


def _from_validator(field_path: Path, detail: ErrorDetails, raw_input: Raw) -> Iterator[FieldError]:
    message = detail["msg"].removeprefix("Value error, ").removeprefix("Assertion failed, ")
    node = _value_at(raw_input, field_path)
    for line in message.split("\n"):
        field, colon, rest = line.partition(": ")
        if colon and isinstance(node, dict) and field.translate(str.maketrans("", "", "._[]")).isalnum():
            first, *others = field.split(".")
            yield FieldError(field_path=(*field_path, first, *others), reason=rest)
        else:
            yield FieldError(field_path=field_path, reason=line)


def _builtin_error(field_path: Path, detail: ErrorDetails, model: type[BaseModel]) -> FieldError:
    kind = detail["type"]
    context = detail.get("ctx", {})
    shown = _describe_value(detail["input"])
    if kind == "extra_forbidden":
        name = str(field_path[-1]) if field_path else ""
        return FieldError(
            field_path=field_path,
            reason="is not a known key",
            fix_hint=suggest_name(name, known_keys(model, field_path[:-1])),
        )
    if kind == "missing":
        return FieldError(field_path=field_path, reason="is missing", fix_hint="add it")
    if kind in {"union_tag_invalid", "union_tag_not_found"}:
        field = str(context["discriminator"]).strip("'")
        if kind == "union_tag_not_found":
            return FieldError(
                field_path=(*field_path, field), reason="is missing", fix_hint="it selects the kind"
            )
        words = str(context["expected_tags"]).replace("'", "").split(", ")
        tag = str(context["tag"])
        return FieldError(
            field_path=(*field_path, field), reason=f"{tag!r} is unknown", fix_hint=suggest_name(tag, words)
        )
    if kind == "literal_error":
        expected = str(context.get("expected", ""))
        words = expected.replace("'", "").replace(" or ", ", ").split(", ")
        fix = suggest_name(str(detail["input"]), words)
        return FieldError(
            field_path=field_path,
            reason=f"{shown} is not {expected}",
            fix_hint="" if fix.startswith("known") else fix,
        )
    if kind == "string_pattern_mismatch":
        pattern = str(context["pattern"])
        fix = _PATTERNS.get(pattern, f"it must match {pattern}")
        return FieldError(field_path=field_path, reason=f"{shown} is not well formed", fix_hint=fix)
    if kind == "string_type":
        is_scalar = detail["input"] is not None and not isinstance(detail["input"], dict | list)
        fix = "quote it, if it was meant as text" if is_scalar else ""
        return FieldError(field_path=field_path, reason=f"{shown} is not text", fix_hint=fix)
    return FieldError(
        field_path=field_path,
        reason=_WORDING.get(kind, "{shown}: {msg}").format(
            shown=shown, msg=detail["msg"], **{f"c_{key}": item for key, item in context.items()}
        ),
    )


_PATTERNS: dict[str, str] = {
    LABEL: "lower-case letters, digits and inner hyphens, at most 63 characters",
    OBJECT: "lower-case letters, digits, inner hyphens and dots",
    HOST_PORT: "write host:port, such as dns.example.com:53 or [2001:db8::1]:53",
    **dict.fromkeys(
        (HOST, HOST_OR_WILDCARD),
        "a full domain name in lower case, without a final dot, such as web.shop.example.com",
    ),
    TRUST_DOMAIN: "lower-case letters, digits, dots, hyphens and underscores, at most 255 characters",
}

_WORDING: dict[str, str] = {
    "greater_than": "{shown} is not above {c_gt}",
    "greater_than_equal": "{shown} is below {c_ge}",
    "less_than": "{shown} is not below {c_lt}",
    "less_than_equal": "{shown} is above {c_le}",
    "int_type": "{shown} is not a whole number",
    "int_parsing": "{shown} is not a whole number",
    "int_from_float": "{shown} is not a whole number",
    "float_type": "{shown} is not a number",
    "float_parsing": "{shown} is not a number",
    "bool_type": "{shown} is not true or false",
    "bool_parsing": "{shown} is not true or false",
    "dict_type": "{shown} is not a mapping",
    "model_type": "{shown} is not a mapping",
    "model_attributes_type": "{shown} is not a mapping",
    "list_type": "{shown} is not a list",
    "tuple_type": "{shown} is not a list",
    "too_short": "has {c_actual_length} entries, at least {c_min_length} needed",
    "too_long": "has {c_actual_length} entries, at most {c_max_length} allowed",
    "string_too_short": "{shown} is shorter than {c_min_length} characters",
    "string_too_long": "is longer than {c_max_length} characters",
    "path_type": "{shown} is not a path",
}


def _describe_value(value: object) -> str:
    if isinstance(value, dict):
        return "a mapping"
    if isinstance(value, list | tuple):
        return "a list"
    if value is None:
        return "nothing"
    if isinstance(value, bool):
        return "true" if value else "false"
    text = repr(value)
    return text if len(text) <= 80 else text[:79] + "…"


def known_keys(model: type[BaseModel], field_path: Path) -> tuple[str, ...]:
    """Return the keys allowed in the mapping at `field_path`, as written in YAML, or () for any key."""
    annotations: list[object] = [model]
    for segment in field_path:
        annotations = [child for parent in annotations for child in _annotations_at(parent, segment)]
    models = [found for annotation in annotations for found in _mappings_in(annotation) if _is_model(found)]
    return tuple(dict.fromkeys(key for candidate in models for key in _yaml_keys(candidate)))


def _yaml_keys(model: type[BaseModel]) -> Iterator[str]:
    for name, info in model.model_fields.items():
        yield info.alias or name


def _annotations_at(annotation: object, path_segment: str | int) -> Iterator[object]:
    """Yield the annotations of the entry `path_segment` in a value of this annotation."""
    for mapping in _mappings_in(annotation):
        if isinstance(path_segment, int):
            yield mapping
        elif _is_model(mapping):
            for name, info in mapping.model_fields.items():
                if path_segment in {name, info.alias}:
                    yield info.annotation
        else:
            yield get_args(mapping)[1]


def _mappings_in(annotation: object) -> Iterator[object]:
    """Yield the models and dict types that a value of this annotation can be, looking inside lists."""
    if _is_model(annotation) or get_origin(annotation) is dict:
        yield annotation
    elif get_origin(annotation) in {Union, types.UnionType, tuple, list, typing.Annotated}:
        for argument in get_args(annotation):
            yield from _mappings_in(argument)


def _is_model(annotation: object) -> TypeGuard[type[BaseModel]]:
    return isinstance(annotation, type) and issubclass(annotation, BaseModel)
