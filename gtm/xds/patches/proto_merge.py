# SPDX-License-Identifier: Apache-2.0
"""Merges protobuf messages as Istio does: lists are appended to, and map entries are replaced.

Durations and wrapper types are replaced whole, so a patch can set zero and false.
"""

from google.protobuf.message import Message

from gtm.policy.envoy_filter.parse import repack, unpack
from gtm.policy.envoy_filter.type_registry import ANY_TYPE_NAME, descriptor_of

_DEEP_MERGED_MAPS = frozenset({"typed_extension_protocol_options"})
"""Maps whose entries are merged if their types match, because the existing settings are required."""


def merge(destination: Message, source: Message, *, replace_lists: bool = False) -> None:
    """Merge `source` into `destination`. `replace_lists` implements MERGE_AND_REPLACE_LIST."""
    for field, value in source.ListFields():
        message_type = field.message_type
        current = getattr(destination, field.name)
        if message_type is not None and message_type.GetOptions().map_entry:
            value_type = message_type.fields_by_name["value"].message_type
            for key in value:
                if value_type is None:
                    current[key] = value[key]
                elif field.name in _DEEP_MERGED_MAPS and key in current:
                    merge_any(current[key], value[key])
                else:
                    current[key].CopyFrom(value[key])
        elif field.is_repeated:
            if replace_lists:
                destination.ClearField(field.name)
            getattr(destination, field.name).MergeFrom(value)
        elif message_type is None:
            setattr(destination, field.name, value)
        elif message_type.full_name.startswith("google.protobuf.") and message_type.name != "Struct":
            current.CopyFrom(value)
        else:
            current.SetInParent()
            merge(current, value, replace_lists=replace_lists)


def merge_any(destination: Message, source: Message) -> str:
    """Merge the contents of two Any messages. If the types differ, change nothing and return an error."""
    assert descriptor_of(destination).full_name == ANY_TYPE_NAME
    old, new = unpack(destination), unpack(source)
    if new is None:
        return ""
    if old is None or descriptor_of(old).full_name != descriptor_of(new).full_name:
        old_type = descriptor_of(old).full_name if old is not None else "none"
        return f"its configuration is {old_type}, not {descriptor_of(new).full_name}"
    merge(old, new)
    repack(destination, old)
    return ""
