# SPDX-License-Identifier: Apache-2.0
"""Malformed resources either produce findings or round-trip, and never break an assignment."""

import json
from pathlib import Path

import yaml
from hypothesis import example, given, settings
from hypothesis import strategies as st

from gtm.cli.output import Output, render
from gtm.model.document import GlobalService
from gtm.model.syntax.printable import escape_controls
from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents
from gtm.settings.yaml_parser import parse_yaml_or_json
from gtm.store import codec, keys
from gtm.xds.snapshot import build_snapshot, check_snapshot
from tests.support.effort import tries
from tests.support.gateway_world import Fleet, route, service_document

type Value = str | int | float | bool | list[Value] | dict[str, Value] | None
GOLDEN = Path(__file__).parents[1] / "contract" / "golden"
SEEDS = [json.loads(path.read_bytes()) for path in sorted(GOLDEN.glob("config.*.json"))]
"""A sound document of every kind."""
PIECES = (
    "- ",
    "a: ",
    "&x ",
    "*x",
    "!!binary ",
    "!t ",
    "<<: ",
    "? ",
    "|\n",
    ">-\n ",
    "---\n",
    "...\n",
    "{",
    "}",
)
PIECES += (
    "[",
    "]",
    ",",
    ": ",
    "#",
    '"',
    "'",
    "\t",
    "\n",
    "  ",
    "%YAML 9\n",
    "kind: List",
    "\ufeff",
    "0x",
    "1e999",
)

hostile = (
    st.none()
    | st.booleans()
    | st.sampled_from([-1, 0, 1, 2**31, 2**64, 1e300, 0.1])
    | st.sampled_from(
        ["", "*", "*.", "%", "%%", "(", "(a+)+$", "a{9}{9}{9}", "\x00", "é", "0s", "-1s", "1e9h", "/"]
    )
    | st.text(max_size=6)
    | st.sampled_from(["[]", "{}", "[null]", '{"a": null}', "[[]]", "[{}, {}]"]).map(json.loads)
)


def places(value: Value) -> list[tuple[dict[str, Value] | list[Value], str | int]]:
    """Every value inside another one."""
    found: list[tuple[dict[str, Value] | list[Value], str | int]] = []
    if isinstance(value, dict):
        for key, part in value.items():
            found += [(value, key), *places(part)]
    elif isinstance(value, list):
        for index, part in enumerate(value):
            found += [(value, index), *places(part)]
    return found


@st.composite
def spoilt(draw: st.DrawFn) -> Value:
    """Generate a valid resource with one part changed, omitted, duplicated or misspelt."""
    document: Value = json.loads(json.dumps(draw(st.sampled_from(SEEDS))))
    for _ in range(draw(st.integers(1, 3))):
        inside = places(document)
        holder, key = inside[draw(st.integers(0, len(inside) - 1))]
        if isinstance(holder, list) and isinstance(key, int):
            holder[key : key + 1] = draw(st.sampled_from([[], [draw(hostile)], [holder[key]] * 3]))
        elif isinstance(holder, dict) and isinstance(key, str):
            value = holder.pop(key)
            name = draw(st.sampled_from([key, key, key, f"{key}x", ""]))
            if name:
                holder[name] = draw(st.sampled_from([value, draw(hostile)]))
    return document


@settings(max_examples=tries(150), deadline=None)
@given(st.lists(spoilt(), min_size=1, max_size=3))
def test_a_loaded_resource_round_trips_and_builds_a_valid_snapshot(values: list[Value]) -> None:
    documents, findings = load_documents(yaml.safe_dump_all(values, allow_unicode=True))
    assert len(documents) == len(values) or findings
    for document in documents:
        assert codec.decode(keys.document(document.key), codec.encode(document)) == document
    analyze(documents)

    services = tuple(each for each in documents if isinstance(each, GlobalService)) or (
        service_document("shop/web"),
    )
    names = [str(each.service) for each in services]
    fleet = Fleet(
        domains={"eu": "eu.example"},
        services=services,
        exports=dict.fromkeys(names, ("eu",)),
        routes=dict.fromkeys(names, (route("eu", {"eu": 100}),)),
        policies=tuple(each for each in documents if not isinstance(each, GlobalService)),
    )
    assert check_snapshot(build_snapshot(fleet.world(), fleet.plan(), "eu")) == []


@given(st.lists(st.sampled_from(PIECES) | st.text(max_size=3), max_size=40).map("".join))
@example("&a [*a]")
@example("a: &a [b, b]\nc: &c [*a, *a]\nd: [*c, *c]\n")
@example("{" * 5000)
@example("- " * 5000)
@example("kind: List\nitems: {a: b}\n")
def test_random_yaml_syntax_gives_resources_or_findings(text: str) -> None:
    documents, findings = load_documents(text)
    assert documents or findings
    assert all(finding.message for finding in findings)


texts = (
    st.text(max_size=8)
    | st.text("0123456789+-._:eEoxb", max_size=5)
    | st.lists(
        st.sampled_from([*PIECES, *"\xa0\u2003\u2028\u202e\x85\r=~", "null", "1" * 41]), max_size=4
    ).map("".join)
)
plain_values = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**64), 2**64)
    | st.floats(allow_nan=False, allow_infinity=False)
    | texts,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(texts, inner, max_size=3),
)


def printed_as_yaml(value):
    return render(value, Output.YAML, lambda _console: None)


@settings(max_examples=tries(300), deadline=None)
@given(st.dictionaries(texts, plain_values, min_size=1, max_size=3))
@example({"label": ["1e3", "0o17", "089", "-.5", "\xa0a"], "\u202e" * 120: "a\u2028b", "<<": "="})
def test_printed_yaml_is_read_back_unchanged(value):
    text = printed_as_yaml(value)
    documents, errors = parse_yaml_or_json(text)
    assert (errors, [document.value for document in documents]) == ([], [value])
    assert yaml.safe_load(text) == value
    assert escape_controls(text) == text


@settings(max_examples=tries(150), deadline=None)
@given(st.sampled_from(SEEDS) | spoilt(), texts)
@example(SEEDS[0], "1e3")
def test_what_get_prints_applies_again(value, note):
    if isinstance(value.get("metadata"), dict):
        value = value | {"metadata": value["metadata"] | {"annotations": {"note": note}}}
    documents, _ = load_documents(json.dumps(value))
    items = [document.model_dump(mode="json") for document in documents]
    if items:
        again, _ = load_documents(printed_as_yaml({"apiVersion": "v1", "kind": "List", "items": items}))
        assert again == documents
