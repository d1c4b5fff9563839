# SPDX-License-Identifier: Apache-2.0
"""Parses YAML and JSON into plain values with line numbers, with size limits against hostile input.

Scalars follow YAML 1.2's core schema (https://yaml.org/spec/1.2.2/#103-core-schema): `no`, `on`, `12:30` and
dates stay strings. Duplicate keys, unknown tags and alias bombs are rejected.

The keys below a merge key (`<<`) replace the merged ones. Within one list of merged mappings, the first one
wins. A key above it must not differ from a merged one: kubectl would take the merged value, while Kustomize
and PyYAML keep the written one.
"""

import json
import re
import unicodedata
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

import yaml

type Raw = str | int | float | bool | list[Raw] | dict[str, Raw] | None
type Path = tuple[str | int, ...]

MAX_BYTES = 32 * 1024 * 1024
MAX_DOCUMENTS = 10_000
MAX_NODES = 3_000_000
MAX_ALIASED_NODES = 1_000_000
"""The most values that YAML aliases may add. They may also add MAX_BYTES characters."""
MAX_DEPTH = 64
MAX_RESUMPTIONS = 100

_INTEGER = re.compile(r"^[-+]?[0-9]+$")
_OCTAL = re.compile(r"^0o[0-7]+$")
_HEX = re.compile(r"^0x[0-9a-fA-F]+$")
_FLOAT = re.compile(r"^[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?$")
_WORDS: Mapping[str, bool | None] = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL")),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
}
_ODD_SPACE = r"([\t\xa0\u2000-\u200b\u202f\u205f\u3000])"
_ODD_INDENTATION = re.compile(rf"[ -]*{_ODD_SPACE}")
_ODD_SEPARATOR = re.compile(rf"[ -]*[\w./-]+:(?!\t){_ODD_SPACE}")
_SPACE_NAMES = {"\t": "a tab", "\xa0": "a non-breaking space (U+00A0)"}
_MAX_DIGITS = 40
_DETAILED_ITEMS = MAX_DOCUMENTS
"""To save memory, later items of a list keep their own line number but not those of their fields."""
_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_TAG = "tag:yaml.org,2002:"
_PLAIN_TAGS = frozenset({_TAG + kind for kind in ("str", "int", "float", "bool", "null", "map", "seq")})


@dataclass(frozen=True, slots=True, kw_only=True)
class TextDocument:
    """One YAML document: its value, its first line, and the line of each path. Lines start at 1."""

    value: Raw
    first_line: int = 1
    line_by_path: Mapping[Path, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class TextParseError:
    """A parse error, with its line and a fix."""

    reason: str
    fix_hint: str
    line: int | None = None


class _ParseError(Exception):
    def __init__(self, reason: str, fix_hint: str, line: int | None) -> None:
        super().__init__(reason)
        self.parse_error = TextParseError(reason=reason, fix_hint=fix_hint, line=line)


def parse_yaml_or_json(text: str) -> tuple[list[TextDocument], list[TextParseError]]:
    """Return the documents that can be parsed, and an error for each one that cannot.

    After an error, parsing resumes at the next `---`, up to 100 times. Empty documents are skipped.
    """
    try:
        size = len(text.encode())
    except UnicodeEncodeError:
        return [], [_lone_surrogate_error()]
    if size > MAX_BYTES:
        return [], [
            TextParseError(
                reason=f"the text is larger than {MAX_BYTES} bytes", fix_hint="split it into files"
            )
        ]
    if text.lstrip()[:1] in {"{", "["}:
        parsed = _read_json(text)
        if parsed is not None:
            return parsed
    return _read_yaml(text)


def needs_quotes(text: str) -> bool:
    """Return whether the parser would reject `text` as an unquoted scalar, or read it as another type."""
    patterns = (_INTEGER, _OCTAL, _HEX, _FLOAT, _ODD_INDENTATION)
    return text in _WORDS or any(pattern.match(text) for pattern in patterns)


def _read_json(text: str) -> tuple[list[TextDocument], list[TextParseError]] | None:
    """Parse a single JSON document. Return None if the text is not JSON; it may be flow-style YAML."""
    try:
        value = json.loads(text, object_pairs_hook=_unique_pairs, parse_constant=_reject_constant)
    except _ParseError as error:
        return [], [error.parse_error]
    except ValueError, RecursionError:
        return None
    if (limit_error := _check_json_limits(value)) is not None:
        return [], [limit_error.parse_error]
    try:
        json.dumps(value, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        return [], [_lone_surrogate_error()]
    return [TextDocument(value=value)], []


def _lone_surrogate_error() -> TextParseError:
    return TextParseError(reason="the text contains lone surrogates", fix_hint="write it as UTF-8")


def _unique_pairs(pairs: list[tuple[str, Raw]]) -> dict[str, Raw]:
    mapping: dict[str, Raw] = {}
    for key, value in pairs:
        if key in mapping:
            raise _duplicate_key_error(key, None)
        mapping[key] = value
    return mapping


def _reject_constant(constant_name: str) -> Raw:
    raise _ParseError(f"{constant_name} is not a JSON number", "write a finite number", None)


def _check_json_limits(value: Raw) -> _ParseError | None:
    level: list[Raw] = [value]
    nodes = 0
    for _ in range(MAX_DEPTH + 1):
        children: list[Raw] = []
        for parent in level:
            if isinstance(parent, dict):
                children.extend(parent.values())
            elif isinstance(parent, list):
                children.extend(parent)
        level = children
        if not level:
            return None
        nodes += len(level)
        if nodes > MAX_NODES:
            return _too_many_values_error(None)
    return _too_deep_error(None)


def _read_yaml(text: str) -> tuple[list[TextDocument], list[TextParseError]]:
    documents: list[TextDocument] = []
    errors: list[TextParseError] = []
    lines = text.split("\n")
    rest, offset = text, 0
    expanded_size = _ExpandedSize()
    while True:
        try:
            for document in _YamlBuilder(rest, offset, expanded_size).documents():
                if len(documents) >= MAX_DOCUMENTS:
                    reason = f"the text contains more than {MAX_DOCUMENTS} documents"
                    errors.append(TextParseError(reason=reason, fix_hint="split it into several files"))
                    return documents, errors
                documents.append(document)
            return documents, errors
        except _ParseError as error:
            errors.append(error.parse_error)
        except yaml.YAMLError as error:
            errors.append(_whitespace_cause(error, lines, offset) or _syntax_error(error, offset))
        # An unclosed bracket is only noticed at the next `---`, so the error line may start a document.
        search_from_line = max((errors[-1].line or len(lines)) - 1, offset + 1)
        start = next(
            (index for index in range(search_from_line, len(lines)) if lines[index].startswith("---")), None
        )
        if start is None or len(errors) > MAX_RESUMPTIONS or expanded_size.node_count > MAX_NODES:
            return documents, errors
        rest, offset = "\n".join(lines[start:]), start


def _whitespace_cause(error: yaml.YAMLError, lines: list[str], line_offset: int) -> TextParseError | None:
    """Return the invisible character that explains a syntax error, if there is one."""
    for mark in (getattr(error, "problem_mark", None), getattr(error, "context_mark", None)):
        if mark is None or (index := line_offset + mark.line) >= len(lines):
            continue
        if match := _ODD_INDENTATION.match(lines[index]) or _ODD_SEPARATOR.match(lines[index]):
            return _whitespace_error(match[1], index + 1).parse_error
        # After a mapping's first key, the parser fails only on the next line.
        if index and (match := _ODD_SEPARATOR.match(lines[index - 1])):
            return _whitespace_error(match[1], index).parse_error
    return None


def _whitespace_error(character: str, line: int) -> _ParseError:
    name = _SPACE_NAMES.get(character) or f"U+{ord(character):04X} ({unicodedata.name(character).lower()})"
    return _ParseError(
        f"the line has {name} where YAML needs a space", "replace it with ordinary spaces", line
    )


def _syntax_error(error: yaml.YAMLError, line_offset: int) -> TextParseError:
    mark = getattr(error, "problem_mark", None) or getattr(error, "context_mark", None)
    problem = getattr(error, "problem", None) or getattr(error, "reason", None) or "unreadable text"
    line = line_offset + mark.line + 1 if mark is not None else None
    column = f" in column {mark.column + 1}" if mark is not None else ""
    return TextParseError(
        reason=f"the text is not YAML: {problem}{column}",
        fix_hint="check indentation, quotes and brackets around that place",
        line=line,
    )


def _duplicate_key_error(key: str, line: int | None) -> _ParseError:
    starts_resource = key in ("apiVersion", "kind")
    fix = "put a line with `---` between two resources" if starts_resource else "keep one of the two"
    return _ParseError(f"key {key!r} appears twice in one mapping", fix, line)


def _ambiguous_merge_error(key: str, line: int) -> _ParseError:
    reason = f"key {key!r} is above <<, which merges another value for it"
    return _ParseError(reason, "write `<<` first, so that the keys below replace the merged ones", line)


def _too_deep_error(line: int | None) -> _ParseError:
    return _ParseError(f"the text is nested deeper than {MAX_DEPTH} levels", "flatten it", line)


def _too_many_values_error(line: int | None) -> _ParseError:
    return _ParseError(f"the text contains more than {MAX_NODES} values", "split it into several files", line)


@dataclass(slots=True)
class _AnchoredValue:
    value: Raw
    node_count: int
    character_count: int
    height: int
    """How many levels lie below the value, with its aliases expanded."""
    path: Path | None
    """Where its line numbers are recorded."""


@dataclass(slots=True)
class _ExpandedSize:
    """The size of a text so far with its aliases expanded, and the part of it that aliases added."""

    node_count: int = 0
    character_count: int = 0
    aliased_nodes: int = 0
    aliased_characters: int = 0


class _YamlBuilder:
    """Builds values from libyaml's events, checking the limits before each value is built."""

    def __init__(self, text: str, line_offset: int, expanded_size: _ExpandedSize) -> None:
        self._events: Iterator[yaml.Event] = iter(yaml.parse(text, Loader=_LOADER))
        self._line_offset = line_offset
        self._expanded_size = expanded_size
        self._anchors: dict[str, _AnchoredValue] = {}
        self._line_by_path: dict[Path, int] = {}
        self._deepest = 0
        """The greatest depth so far within the value that is being built."""

    def documents(self) -> Iterator[TextDocument]:
        for event in self._events:
            if not isinstance(event, yaml.DocumentStartEvent):
                continue
            self._anchors, self._line_by_path = {}, {}
            first = next(self._events)
            line = self._line(first)
            value = self._value(first, (), 0)
            if value is not None:
                yield TextDocument(value=value, first_line=line, line_by_path=self._line_by_path)

    def _line(self, event: yaml.Event) -> int:
        return self._line_offset + (event.start_mark.line if event.start_mark is not None else 0) + 1

    def _count(self, node_count: int, character_count: int, event: yaml.Event) -> None:
        self._expanded_size.node_count += node_count
        self._expanded_size.character_count += character_count
        if self._expanded_size.node_count > MAX_NODES:
            raise _too_many_values_error(self._line(event))

    def _reach(self, depth: int, event: yaml.Event) -> None:
        if depth > MAX_DEPTH:
            raise _too_deep_error(self._line(event))
        self._deepest = max(self._deepest, depth)

    def _count_alias(self, anchored: _AnchoredValue, event: yaml.Event) -> None:
        expanded = self._expanded_size
        expanded.aliased_nodes += anchored.node_count
        expanded.aliased_characters += anchored.character_count
        if expanded.aliased_nodes > MAX_ALIASED_NODES or expanded.aliased_characters > MAX_BYTES:
            size = f"{MAX_ALIASED_NODES} values or {MAX_BYTES} characters"
            reason = f"the text grows by more than {size} once its aliases are expanded"
            raise _ParseError(reason, "write fewer aliases, or split the file", self._line(event))
        self._count(anchored.node_count, anchored.character_count, event)

    def _value(self, event: yaml.Event, path: Path | None, depth: int) -> Raw:
        """Build one value. Without a path, no line numbers are recorded for it."""
        if path is not None:
            self._line_by_path.setdefault(path, self._line(event))
        if isinstance(event, yaml.AliasEvent):
            anchored = self._anchors.get(event.anchor or "")
            if anchored is None:
                raise _ParseError(
                    f"alias *{event.anchor} is undefined or recursive",
                    "define it above; anchors end at `---`, so share them within one `kind: List`",
                    self._line(event),
                )
            self._reach(depth + anchored.height, event)
            self._count_alias(anchored, event)
            return anchored.value
        deepest_outside, self._deepest = self._deepest, 0
        self._reach(depth, event)
        nodes, characters = self._expanded_size.node_count, self._expanded_size.character_count
        self._count(1, len(event.value) if isinstance(event, yaml.ScalarEvent) else 0, event)
        if not isinstance(event, yaml.ScalarEvent | yaml.CollectionStartEvent):
            raise _ParseError("the text ends too early", "finish the document", self._line(event))
        if event.tag is not None and event.tag not in _PLAIN_TAGS and event.tag != "!":
            raise _ParseError(f"tag {event.tag} is not supported", "remove the tag", self._line(event))
        value = self._build(event, path, depth)
        if event.anchor is not None:
            self._anchors[event.anchor] = _AnchoredValue(
                value,
                self._expanded_size.node_count - nodes,
                self._expanded_size.character_count - characters,
                self._deepest - depth,
                path,
            )
        self._deepest = max(self._deepest, deepest_outside)
        return value

    def _build(self, event: yaml.Event, path: Path | None, depth: int) -> Raw:
        if isinstance(event, yaml.ScalarEvent):
            return _scalar(event, self._line(event))
        if isinstance(event, yaml.SequenceStartEvent):
            items: list[Raw] = []
            while not isinstance(child := next(self._events), yaml.SequenceEndEvent):
                child_path = None if path is None else (*path, len(items))
                if child_path is not None and len(items) >= _DETAILED_ITEMS:
                    self._line_by_path[child_path] = self._line(child)
                    child_path = None
                items.append(self._value(child, child_path, depth + 1))
            return items
        return self._mapping(path, depth)

    def _mapping(self, path: Path | None, depth: int) -> dict[str, Raw]:
        mapping: dict[str, Raw] = {}
        own_keys: set[str] = set()
        source_by_merged_key: dict[str, Path | None] = {}
        while not isinstance(child := next(self._events), yaml.MappingEndEvent):
            key = self._key(child)
            if key == "<<" and _is_merge_key(child):
                entries: dict[str, Raw] = {}
                for merged, source in reversed(self._merged_mappings(path, depth + 1)):
                    entries.update(merged)
                    source_by_merged_key.update(dict.fromkeys(merged, source))
                for name, value in entries.items():
                    if name in own_keys and mapping[name] != value:
                        raise _ambiguous_merge_error(name, self._line(child))
                mapping.update(entries)
                continue
            if key in own_keys:
                raise _duplicate_key_error(key, self._line(child))
            own_keys.add(key)
            source_by_merged_key.pop(key, None)
            child_path = None if path is None else (*path, key)
            if child_path is not None:
                self._line_by_path[child_path] = self._line(child)
            mapping[key] = self._value(next(self._events), child_path, depth + 1)
        for key, source in source_by_merged_key.items():
            if path is not None and source is not None:
                self._copy_lines(mapping[key], (*source, key), (*path, key))
        return mapping

    def _merged_mappings(self, path: Path | None, depth: int) -> list[tuple[dict[str, Raw], Path | None]]:
        """Read the value of a merge key. Return each mapping, and where its line numbers are recorded."""
        event = next(self._events)
        if not isinstance(event, yaml.SequenceStartEvent):
            return [self._merged_mapping(event, path, depth, depth - 1)]
        self._count(1, 0, event)
        mappings = []
        while not isinstance(child := next(self._events), yaml.SequenceEndEvent):
            mappings.append(self._merged_mapping(child, path, depth + 1, depth - 1))
        return mappings

    def _merged_mapping(
        self, event: yaml.Event, path: Path | None, depth: int, mapping_depth: int
    ) -> tuple[dict[str, Raw], Path | None]:
        source = None if path is None else ("<<", len(self._line_by_path))
        nodes = self._expanded_size.node_count
        is_alias = isinstance(event, yaml.AliasEvent)
        # The keys of an alias join the mapping that merges it, so a chain of merges adds no level.
        value = self._value(event, source, mapping_depth if is_alias else depth)
        if not isinstance(value, dict):
            raise _ParseError(
                "the value of the merge key << is not a mapping",
                "write `<<: *name` or `<<: [*first, *second]`, where each anchor is on a mapping",
                self._line(event),
            )
        if isinstance(event, yaml.AliasEvent):
            return value, self._anchors[event.anchor or ""].path
        # Nested merges copy an inline mapping again and again, so it counts as an alias does.
        self._count_alias(_AnchoredValue(value, self._expanded_size.node_count - nodes, 0, 0, source), event)
        return value, source

    def _copy_lines(self, value: Raw, source: Path, target: Path) -> None:
        """Make errors in a merged value point to the lines on which it is written."""
        if source not in self._line_by_path or len(target) > MAX_DEPTH:
            return
        self._line_by_path[target] = self._line_by_path[source]
        if isinstance(value, dict | list):
            for step, child in value.items() if isinstance(value, dict) else enumerate(value):
                self._copy_lines(child, (*source, step), (*target, step))

    def _key(self, event: yaml.Event) -> str:
        if not isinstance(event, yaml.ScalarEvent):
            raise _ParseError("a mapping key is not a scalar", "use strings as keys", self._line(event))
        _check_whitespace(event, self._line(event))
        self._count(1, len(event.value), event)
        return str(event.value)


def _is_merge_key(event: yaml.Event) -> bool:
    """A quoted `<<` is an ordinary key."""
    return isinstance(event, yaml.ScalarEvent) and (event.implicit[0] or event.tag == _TAG + "merge")


def _check_whitespace(event: yaml.ScalarEvent, line: int) -> None:
    """YAML reads a Unicode space as text, so one in the indentation silently changes the structure."""
    if not event.value.isascii() and event.implicit[0] and (match := _ODD_INDENTATION.match(event.value)):
        raise _whitespace_error(match[1], line)


def _scalar(event: yaml.ScalarEvent, line: int) -> Raw:
    text = str(event.value)
    if event.tag == _TAG + "str" or not (event.implicit[0] or event.tag in _PLAIN_TAGS):
        return text
    _check_whitespace(event, line)
    if text in _WORDS:
        return _WORDS[text]
    if len(text) > _MAX_DIGITS and (_INTEGER.match(text) or _FLOAT.match(text)):
        raise _ParseError(f"a number has more than {_MAX_DIGITS} digits", "quote it, if it is text", line)
    if _INTEGER.match(text):
        return int(text)
    if _OCTAL.match(text):
        return int(text[2:], 8)
    if _HEX.match(text):
        return int(text[2:], 16)
    return float(text) if _FLOAT.match(text) else text
