# SPDX-License-Identifier: Apache-2.0
"""Checks Envoy messages against their protoc-gen-validate annotations (`validate.rules`). Pure.

Envoy runs the same checks on required fields, bounds and formats before it interprets a message.
"""

import re
from collections.abc import Callable, Collection, Iterator
from functools import lru_cache

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message
from validate import validate_pb2

from gtm.policy.envoy_filter.parse import child_messages
from gtm.policy.envoy_filter.type_registry import descriptor_of
from gtm.settings.yaml_parser import Path

Violation = tuple[Path, str]
"""The path in proto field names, and the reason."""
_COMPARISONS: dict[str, tuple[str, Callable[[float, float], bool]]] = {
    "gt": ("isn't above", lambda value, bound: value > bound),
    "gte": ("is below", lambda value, bound: value >= bound),
    "lt": ("isn't below", lambda value, bound: value < bound),
    "lte": ("is above", lambda value, bound: value <= bound),
}
_HEADER_NAME = re.compile(r":?[0-9a-zA-Z!#$%&'*+\-.^_|~`]+")
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


def violations(
    message: Message, message_field_path: Path = (), *, only_fields: Collection[str] | None = None
) -> Iterator[Violation]:
    """Yield the violations in a message and its nested messages.

    `only_fields` limits the top-level fields.
    """
    for names in _required_oneofs(descriptor_of(message)):
        if not any(message.HasField(name) for name in names):
            yield message_field_path, f"needs one of {', '.join(names)}"
    for field, rules in _field_rules(descriptor_of(message)):
        if only_fields is None or field.name in only_fields:
            yield from _check_field(message, field, rules, (*message_field_path, field.name))
    for child_path, child in child_messages(message, message_field_path, only_fields=only_fields):
        yield from violations(child, child_path)


@lru_cache(maxsize=4096)
def _required_oneofs(descriptor: Descriptor) -> tuple[tuple[str, ...], ...]:
    return tuple(
        tuple(field.name for field in group.fields)
        for group in descriptor.oneofs
        if group.GetOptions().Extensions[validate_pb2.required]
    )


@lru_cache(maxsize=4096)
def _field_rules(descriptor: Descriptor) -> tuple[tuple[FieldDescriptor, validate_pb2.FieldRules], ...]:
    options = descriptor.GetOptions()
    if options.Extensions[validate_pb2.disabled] or options.Extensions[validate_pb2.ignored]:
        return ()
    return tuple(
        (field, field.GetOptions().Extensions[validate_pb2.rules])
        for field in descriptor.fields
        if field.GetOptions().HasExtension(validate_pb2.rules)
    )


def _check_field(
    message: Message, field: FieldDescriptor, rules: validate_pb2.FieldRules, field_path: Path
) -> Iterator[Violation]:
    kind, value = rules.WhichOneof("type"), getattr(message, field.name)
    if kind == "repeated" or kind == "map":
        limits = getattr(rules, kind)
        min_count = limits.min_items if kind == "repeated" else limits.min_pairs
        if len(value) < min_count and not (limits.ignore_empty and not value):
            yield (
                field_path,
                "is missing" if not value else f"has {len(value)} entries, at least {min_count} needed",
            )
        if kind == "repeated" and limits.HasField("max_items") and len(value) > limits.max_items:
            yield field_path, f"has {len(value)} entries, at most {limits.max_items} allowed"
        if kind == "repeated" and limits.HasField("items"):
            for index, item in enumerate(value):
                yield from ((((*field_path, index)), reason) for reason in _check_value(limits.items, item))
        return
    if field.message_type is not None or field.containing_oneof is not None:
        if not message.HasField(field.name):
            is_required = rules.message.required or (
                kind in {"any", "duration"} and getattr(rules, kind).required
            )
            if is_required and field.containing_oneof is None:
                yield field_path, "is missing"
            return
        if field.message_type is not None and field.message_type.full_name.endswith("Value"):
            value = getattr(value, "value", value)
    yield from ((field_path, reason) for reason in _check_value(rules, value))


def _check_value(rules: validate_pb2.FieldRules, value: object) -> Iterator[str]:
    """Yield the violations of one scalar or duration value."""
    kind = rules.WhichOneof("type")
    if kind in {None, "message", "any", "repeated", "map", "bool", "timestamp"}:
        return
    limits = getattr(rules, kind)
    if kind == "string" or kind == "bytes":
        assert isinstance(value, str | bytes)
        yield from _check_string(limits, value)
    elif kind == "enum":
        if value in limits.not_in:
            yield f"may not be {value}"
    else:
        number = value.ToNanoseconds() / 1e9 if hasattr(value, "ToNanoseconds") else value
        assert isinstance(number, int | float)
        for name, (phrase, satisfies) in _COMPARISONS.items():
            if limits.HasField(name):
                bound = getattr(limits, name)
                bound = bound.ToNanoseconds() / 1e9 if hasattr(bound, "ToNanoseconds") else bound
                if not satisfies(number, bound) and not (
                    getattr(limits, "ignore_empty", False) and not number
                ):
                    yield f"{number:g} {phrase} {bound:g}"


def _check_string(string_rules: object, value: str | bytes) -> Iterator[str]:
    min_length = max(getattr(string_rules, "min_len", 0), getattr(string_rules, "min_bytes", 0))
    max_length = getattr(string_rules, "max_len", 0) or getattr(string_rules, "max_bytes", 0)
    if getattr(string_rules, "ignore_empty", False) and not value:
        return
    if len(value) < min_length:
        yield "is missing" if not value else f"is shorter than {min_length}"
    elif max_length and len(value) > max_length:
        yield f"is longer than {max_length}"
    known_regex = getattr(string_rules, "well_known_regex", 0)
    text = value if isinstance(value, str) else ""
    if text and known_regex == validate_pb2.KnownRegex.HTTP_HEADER_NAME and not _HEADER_NAME.fullmatch(text):
        yield f"{text!r} is not a valid header name"
    elif text and known_regex and _CONTROL.search(text):
        yield "has control characters"
    prefix = getattr(string_rules, "prefix", "")
    if isinstance(value, str) and prefix and not value.startswith(prefix):
        yield f"{value!r} doesn't begin with {prefix}"
    allowed = getattr(string_rules, "in", ())
    if allowed and value not in allowed:
        yield f"{value!r} isn't one of {', '.join(map(str, allowed))}"
