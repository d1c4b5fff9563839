# SPDX-License-Identifier: Apache-2.0
"""Reads and writes manifests, so that kubectl finds the same values in the input and in the output."""

import json
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any

import yaml
from yaml.composer import Composer
from yaml.constructor import SafeConstructor
from yaml.resolver import Resolver

_TAG = "tag:yaml.org,2002:"
_PARSER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
"""Like kubectl, libyaml accepts tabs between tokens. Its errors quote no text, which may be secret."""
_PLAIN_STRING_TAG = "!plain"
_STRING_TAGS = (f"{_TAG}timestamp", f"{_TAG}value", f"{_TAG}merge")
_OCTAL = re.compile(r"[-+]?0o[0-7]+")
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]{1,2})?")


class _Loader(Composer, SafeConstructor, Resolver):
    """Builds values from the parser's events. Unlike libyaml's own composer, it survives deep nesting."""

    def __init__(self, text: str) -> None:
        Composer.__init__(self)
        SafeConstructor.__init__(self)
        Resolver.__init__(self)
        parser = _PARSER(text)
        self.check_event = parser.check_event
        self.peek_event = parser.peek_event
        self.get_event = parser.get_event

    def compose_node(self, parent: yaml.Node | None, index: yaml.Node | int | None) -> yaml.Node:
        event = self.peek_event()
        if not isinstance(event, yaml.AliasEvent):
            self.anchors.pop(event.anchor, None)  # An anchor may be defined again.
        return super().compose_node(parent, index)

    def construct_object(self, node: yaml.Node, deep: bool = False) -> object:
        """Read dates, `12:30` and `=` as strings, `y` as a boolean, and `0o644` and `1e3` as numbers."""
        if isinstance(node, yaml.ScalarNode):
            text: str = node.value
            if ":" in text or node.tag in _STRING_TAGS:
                return text
            if node.tag == _PLAIN_STRING_TAG:
                return _plain_value(text)
        return super().construct_object(node, deep)

    def flatten_mapping(self, node: yaml.MappingNode) -> None:
        """Expand merge keys in place. Unlike PyYAML, kubectl lets a merge replace the keys above it."""
        entries: dict[object, tuple[yaml.Node, yaml.Node]] = {}
        for entry in node.value:
            part = yaml.MappingNode(node.tag, [entry], node.start_mark, node.end_mark)
            super().flatten_mapping(part)
            for key, value in part.value:
                entries[(key.tag, key.value) if isinstance(key, yaml.ScalarNode) else key] = key, value
        node.value = list(entries.values())

    def resolve(self, kind: type[yaml.Node], value: object, implicit: Any) -> str:
        resolve_as_yaml: Callable[..., str] = super().resolve
        tag = resolve_as_yaml(kind, value, implicit)
        is_plain_string = kind is yaml.ScalarNode and implicit[0] and tag == f"{_TAG}str"
        return _PLAIN_STRING_TAG if is_plain_string else tag


class _Dumper(yaml.SafeDumper):
    """Quotes strings such as `1e3` and `y`, which Kubernetes would read as other types."""

    def represent_data(self, data: object) -> yaml.Node:
        if isinstance(data, str) and re.fullmatch(r"[yYnN]|[-+._]*\d[\w.+-]*", data):
            return self.represent_scalar(f"{_TAG}str", data, style="'")
        if isinstance(data, str) and "\x85" in data:  # Only this style escapes the control character.
            return self.represent_scalar(f"{_TAG}str", data, style='"')
        return super().represent_data(data)


def load_kubernetes_objects(text: str) -> list[Any]:
    """Return the documents of a YAML or JSON stream. Raises YAMLError, ValueError or RecursionError."""
    with suppress(json.JSONDecodeError):
        return list(_json_documents(text))
    loader = _Loader(text)
    has_document: Callable[[], bool] = loader.check_data
    documents = []
    while has_document():
        documents.append(loader.get_data())
    return documents


def dump_kubernetes_objects(kubernetes_objects: Sequence[Any]) -> str:
    return yaml.dump_all(kubernetes_objects, Dumper=_Dumper, sort_keys=False, allow_unicode=True)


def _json_documents(text: str) -> Iterator[Any]:
    decoder = json.JSONDecoder()
    while text := text.lstrip():
        document, end = decoder.raw_decode(text)
        yield document
        text = text[end:]


def _plain_value(text: str) -> object:
    """Return the value of an unquoted scalar that PyYAML takes for a string."""
    if text in ("y", "Y", "n", "N"):
        return text in ("y", "Y")
    if _OCTAL.fullmatch(text):
        return int(text, 8)
    return float(text) if _FLOAT.fullmatch(text) else text
