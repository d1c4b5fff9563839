# SPDX-License-Identifier: Apache-2.0
"""Parses YAML values into Envoy protobuf messages and reports every error with its field path. Pure.

Accepts proto and JSON field names, `@type`, v2 type names, and TypedStruct, which is parsed as the type that
it names. Unknown fields are errors. gtm.policy.envoy_filter.proto_constraints checks the constraints on
values.
"""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence

from google.protobuf import json_format
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message
from pydantic import JsonValue

from gtm.policy.envoy_filter.type_registry import (
    ANY_TYPE_NAME,
    descriptor_of,
    message_type,
    type_name_from_url,
    v3_type_name,
)
from gtm.settings.validation_errors import FieldError, suggest_name
from gtm.settings.yaml_parser import Path

_STRUCTS = frozenset({"udpa.type.v1.TypedStruct", "xds.type.v3.TypedStruct"})
_TYPE_URL_PREFIX = "type.googleapis.com/"


def parse_envoy_message(
    message_class: type[Message], value: Mapping[str, JsonValue], message_field_path: Path = ()
) -> tuple[Message, list[FieldError]]:
    """Return the parsed message and all errors. After errors, the message holds the valid fields."""
    message = message_class()
    errors: list[FieldError] = []
    _fill_message(message, value, message_field_path, errors)
    return message, errors


def _fill_message(
    message: Message,
    value: JsonValue | Mapping[str, JsonValue],
    message_field_path: Path,
    errors: list[FieldError],
) -> None:
    descriptor = descriptor_of(message)
    if not isinstance(value, Mapping):
        errors.append(
            FieldError(
                field_path=message_field_path, reason=f"must be a mapping of type {descriptor.full_name}"
            )
        )
        return
    fields = {name: field for field in descriptor.fields for name in (field.json_name, field.name)}
    for key, item in value.items():
        field, field_path = fields.get(key), (*message_field_path, key)
        if field is None:
            reason = f"is not a field of {descriptor.full_name}"
            errors.append(
                FieldError(
                    field_path=field_path, reason=reason, fix_hint=_unknown_field_hint(key, descriptor)
                )
            )
            continue
        if item is None:
            continue
        oneof_field = message.WhichOneof(field.containing_oneof.name) if field.containing_oneof else None
        if oneof_field not in {None, field.name}:
            errors.append(
                FieldError(
                    field_path=field_path,
                    reason=f"can't be set together with {oneof_field}",
                    fix_hint="keep one of them",
                )
            )
            continue
        _set_field(message, field, item, field_path, errors)


def _unknown_field_hint(field_name: str, descriptor: Descriptor) -> str:
    names = [field.name for field in descriptor.fields]
    if field_name == "config" and "typed_config" in names:
        return "use typed_config with an @type"
    return suggest_name(field_name, names)


def _set_field(
    message: Message,
    field: FieldDescriptor,
    json_value: JsonValue,
    field_path: Path,
    errors: list[FieldError],
) -> None:
    field_type = field.message_type
    if field_type is not None and field_type.GetOptions().map_entry:
        _set_map(message, field, json_value, field_path, errors)
    elif field_type is None or _is_well_known_type(field_type):
        _set_from_json(message, field, json_value, field_path, errors)
    elif field.is_repeated:
        if not isinstance(json_value, Sequence) or isinstance(json_value, str):
            errors.append(FieldError(field_path=field_path, reason="must be a list"))
            return
        for index, element in enumerate(json_value):
            _fill_child(getattr(message, field.name).add(), element, (*field_path, index), errors)
    else:
        child = getattr(message, field.name)
        child.SetInParent()
        _fill_child(child, json_value, field_path, errors)


def _set_map(
    message: Message,
    field: FieldDescriptor,
    json_value: JsonValue,
    field_path: Path,
    errors: list[FieldError],
) -> None:
    field_type = field.message_type
    entry = field_type.fields_by_name["value"].message_type if field_type is not None else None
    if entry is None or _is_well_known_type(entry) or not isinstance(json_value, Mapping):
        _set_from_json(message, field, json_value, field_path, errors)
        return
    for key, element in json_value.items():
        _fill_child(getattr(message, field.name)[key], element, (*field_path, key), errors)


def _is_well_known_type(descriptor: Descriptor) -> bool:
    """Return whether a type has its own JSON form, as durations, wrappers and structs do."""
    return descriptor.full_name.startswith("google.protobuf.") and descriptor.full_name != ANY_TYPE_NAME


def _set_from_json(
    message: Message,
    field: FieldDescriptor,
    json_value: JsonValue,
    field_path: Path,
    errors: list[FieldError],
) -> None:
    try:
        message.MergeFrom(json_format.ParseDict({field.name: json_value}, type(message)()))
    except json_format.ParseError as error:
        text = str(error).partition("\n")[0].removeprefix(f"Failed to parse {field.name} field: ")
        text = text.partition(f" at {message.DESCRIPTOR.name}")[0].rstrip(".")
        errors.append(FieldError(field_path=field_path, reason=f"can't be read: {text}"))


def _fill_child(child: Message, value: JsonValue, field_path: Path, errors: list[FieldError]) -> None:
    if child.DESCRIPTOR.full_name == ANY_TYPE_NAME:
        _parse_into_any(child, value, field_path, errors)
    else:
        _fill_message(child, value, field_path, errors)


def _parse_into_any(
    any_message: Message,
    value: JsonValue | Mapping[str, JsonValue],
    field_path: Path,
    errors: list[FieldError],
) -> None:
    """Parse a value as the type that its `@type` names, and pack it into `any_message`."""
    if value == {}:
        return  # A route enables a filter with an empty but present value.
    url = value.get("@type") if isinstance(value, Mapping) else None
    if not isinstance(value, Mapping) or not isinstance(url, str):
        fix_hint = "add @type: type.googleapis.com/envoy.…"
        errors.append(FieldError(field_path=(*field_path, "@type"), reason="is missing", fix_hint=fix_hint))
        return
    body: JsonValue | Mapping[str, JsonValue] = {key: item for key, item in value.items() if key != "@type"}
    type_path, name = (*field_path, "@type"), v3_type_name(type_name_from_url(url))
    if name in _STRUCTS:
        url, type_path = value.get("type_url", value.get("typeUrl")), (*field_path, "type_url")
        name = v3_type_name(type_name_from_url(str(url)))
        body, field_path = value.get("value") or {}, (*field_path, "value")
    message_class = message_type(name)
    if message_class is None:
        fix_hint = "gateways run plain Envoy, without Istio's extensions"
        reason = f"{type_name_from_url(str(url))!r} is not an Envoy type"
        errors.append(FieldError(field_path=type_path, reason=reason, fix_hint=fix_hint))
        return
    inner = message_class()
    if _is_well_known_type(descriptor_of(inner)):
        plain = body.get("value") if isinstance(body, Mapping) else body
        try:
            json_format.Parse(json.dumps(plain), inner)
        except json_format.ParseError as error:
            errors.append(FieldError(field_path=field_path, reason=f"can't be read: {error}"))
    else:
        _fill_message(inner, body, field_path, errors)
    repack(any_message, inner)


def repack(any_message: Message, inner: Message) -> None:
    """Pack `inner` into `any_message` deterministically, so that equal messages give equal bytes."""
    packed = {
        "type_url": _TYPE_URL_PREFIX + inner.DESCRIPTOR.full_name,
        "value": inner.SerializeToString(deterministic=True),
    }
    any_message.Clear()
    for name, item in packed.items():
        setattr(any_message, name, item)


def unpack(any_message: Message) -> Message | None:
    """Return the message packed in `any_message`, or None if it is empty or its type is unknown."""
    message_class = message_type(type_name_from_url(str(getattr(any_message, "type_url", ""))))
    return message_class.FromString(getattr(any_message, "value", b"")) if message_class is not None else None


def child_messages(
    message: Message, message_field_path: Path = (), *, only_fields: Collection[str] | None = None
) -> Iterator[tuple[Path, Message]]:
    """Yield the unpacked child messages with their paths in proto field names.

    `only_fields` limits the fields.
    """
    for field, value in message.ListFields():
        field_type, field_path = field.message_type, (*message_field_path, field.name)
        if (
            field_type is None
            or _is_well_known_type(field_type)
            or (only_fields is not None and field.name not in only_fields)
        ):
            continue
        if field_type.GetOptions().map_entry:
            entry = field_type.fields_by_name["value"].message_type
            children = (
                [((*field_path, key), value[key]) for key in sorted(value)] if entry is not None else []
            )
        elif field.is_repeated:
            children = [((*field_path, index), element) for index, element in enumerate(value)]
        else:
            children = [(field_path, value)]
        for child_path, child in children:
            if descriptor_of(child).full_name != ANY_TYPE_NAME:
                yield child_path, child
            elif (inner := unpack(child)) is not None:
                yield child_path, inner
