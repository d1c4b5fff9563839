# SPDX-License-Identifier: Apache-2.0
"""The parser follows YAML 1.2, keeps line numbers, and rejects malicious input with bounded work."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.settings.yaml_parser import MAX_BYTES, MAX_DEPTH, MAX_DOCUMENTS, MAX_RESUMPTIONS, parse_yaml_or_json


def value_of(text: str) -> object:
    documents, faults = parse_yaml_or_json(text)
    assert not faults
    return documents[0].value


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("a: no", "no"),
        ("a: on", "on"),
        ("a: 12:30", "12:30"),
        ("a: 2020-01-01", "2020-01-01"),
        ("a: 010", 10),
        ("a: 0o10", 8),
        ("a: 0x1f", 31),
        ("a: 1.5", 1.5),
        ("a: 1e3", 1000.0),
        ("a: true", True),
        ("a: 'true'", "true"),
        ("a: !!str 17", "17"),
        ("a:", None),
        ("a: ~", None),
        ("a: 127.0.0.1:53", "127.0.0.1:53"),
        ("a: 1_000", "1_000"),
    ],
)
def test_scalars_follow_the_core_schema(text: str, value: object) -> None:
    assert value_of(text) == {"a": value}


def test_lines_of_every_path_are_known() -> None:
    documents, _ = parse_yaml_or_json("# first\na:\n  b:\n  - 1\n  - c: 2\n---\nd: 3\n")
    assert documents[0].line_by_path["a", "b", 1, "c"] == 5
    assert documents[1].first_line == 7
    assert documents[1].line_by_path["d",] == 7


def test_aliases_are_expanded() -> None:
    assert value_of("a: &x [1, 2]\nb: *x") == {"a": [1, 2], "b": [1, 2]}


LAUGHS = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n" + "".join(
    f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 10)}]\n" for n in range(1, 12)
)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (LAUGHS, "once its aliases are expanded"),
        ("a: &a [*a]", "undefined or recursive"),
        ("a: 1\nb: 2\na: 3", "appears twice"),
        ('{"a": 1, "a": 2}', "appears twice"),
        ("!!python/object:os.system x", "is not supported"),
        ("a: !!binary aGk=", "is not supported"),
        ("? [a]\n: b", "not a scalar"),
        ("[" * 100_000, "maximum nesting depth"),
        ("[" * 500, "nested deeper"),
        ('{"a":' * 500 + "1" + "}" * 500, "nested deeper"),
        ("a: " + "9" * 5000, "more than 40 digits"),
        ('{"a": NaN}', "NaN"),
        ("a: \ud800", "surrogates"),
        ("\0", "control characters"),
        ("a: [1", "is not YAML"),
        ("a: " + "x" * MAX_BYTES, "larger than"),
        ("---\na: 1\n" * (MAX_DOCUMENTS + 1), "more than 10000 documents"),
    ],
)
def test_malicious_yaml_is_rejected_with_a_reason_and_a_hint(text: str, reason: str) -> None:
    _, faults = parse_yaml_or_json(text)
    assert reason in faults[0].reason
    assert faults[0].fix_hint


def test_reading_goes_on_after_a_fault() -> None:
    documents, faults = parse_yaml_or_json("a: 1\n---\nb: [1\n---\nc: 3\n---\nd: 1\nd: 2\n---\ne: 5\n")
    assert [document.value for document in documents] == [{"a": 1}, {"c": 3}, {"e": 5}]
    assert [fault.line for fault in faults] == [4, 8]
    assert documents[2].first_line == 10


def test_endless_faults_are_bounded() -> None:
    _, faults = parse_yaml_or_json("---\na: [\n" * 10_000)
    assert len(faults) == MAX_RESUMPTIONS + 1


def nested(children: st.SearchStrategy[object]) -> st.SearchStrategy[object]:
    return st.lists(children, max_size=3) | st.dictionaries(st.text(max_size=5), children, max_size=3)


scalars = st.none() | st.booleans() | st.integers(-(10**30), 10**30) | st.text(max_size=10)


@given(st.dictionaries(st.text(max_size=5), st.recursive(scalars, nested, max_leaves=10), max_size=3))
def test_json_reads_as_json(value: dict[str, object]) -> None:
    assert value_of(json.dumps(value)) == value


@given(st.text(max_size=200))
def test_no_text_raises(text: str) -> None:
    parse_yaml_or_json(text)


def test_depth_at_the_bound_is_read() -> None:
    deep = "[" * MAX_DEPTH + "]" * MAX_DEPTH
    assert not parse_yaml_or_json(deep)[1]
    assert not parse_yaml_or_json(f"# yaml\n{deep}")[1]


def nested_by_aliases(levels, template):
    lines = [f"a{n}: &a{n} {template.replace('X', f'*a{n - 1}')}" for n in range(1, levels + 1)]
    return "\n".join(["a0: &a0 {leaf: 1}", *lines])


@pytest.mark.parametrize("template", ["[X]", "{k: X}", "[X, 1]", "{k: {<<: X}}", "{k: {<<: [X]}}"])
def test_the_depth_limit_counts_the_levels_that_aliases_add(template):
    documents, errors = parse_yaml_or_json(nested_by_aliases(MAX_DEPTH - 2, template))
    assert not errors
    assert not parse_yaml_or_json(json.dumps(documents[0].value))[1]
    documents, errors = parse_yaml_or_json(nested_by_aliases(MAX_DEPTH - 1, template))
    assert [error.reason for error in errors] == [f"the text is nested deeper than {MAX_DEPTH} levels"]


def test_a_chain_of_merges_adds_no_level():
    assert not parse_yaml_or_json(nested_by_aliases(3 * MAX_DEPTH, "{<<: X}"))[1]
