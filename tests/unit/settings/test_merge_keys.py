# SPDX-License-Identifier: Apache-2.0
"""Merge keys mean what they mean to kubectl, within the limits on aliases."""

import re
from pathlib import Path

import pytest

from gtm.policy.load import load_documents
from gtm.settings.yaml_parser import parse_yaml_or_json
from gtm.xds.injection.kubernetes_yaml import load_kubernetes_objects

GUIDE = Path(__file__).parents[3] / "docs/routing/targets.md"
ANCHORS = "d: [&a {x: 1, p: 1}, &b {x: 2, q: 2}, &list [*a, *b], &text str, &nested {<<: *a, x: 9}]\n"
KUBECTL_RESULTS = [  # from `kubectl label --local -o json` of release 1.32
    ("{<<: *a, x: 5}", {"p": 1, "x": 5}),
    ("{x: 1, <<: *a}", {"p": 1, "x": 1}),
    ("{<<: [*a, *b]}", {"p": 1, "q": 2, "x": 1}),
    ("{<<: *a, <<: *b}", {"p": 1, "q": 2, "x": 2}),
    ("{x: 1, <<: [*a, *b], q: 7}", {"p": 1, "q": 7, "x": 1}),
    ("{<<: *nested}", {"p": 1, "x": 9}),
    ("{<<: *a, x: null}", {"p": 1, "x": None}),
    ("{<<: []}", {}),
    ("{<<: &inline {z: 1}, w: *inline}", {"w": {"z": 1}, "z": 1}),
    ('{"<<": *a}', {"<<": {"p": 1, "x": 1}}),
    ("{!!str <<: *a}", {"<<": {"p": 1, "x": 1}}),
    ('{!!merge "<<": *a}', {"p": 1, "x": 1}),
    ('{<<: *a, "<<": 1}', {"<<": 1, "p": 1, "x": 1}),
    ("{a: <<}", {"a": "<<"}),
]


def example():
    blocks = re.findall(r"```yaml\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    (block,) = [block for block in blocks if "kind: List" in block]
    return block


@pytest.mark.parametrize(("written", "expected"), KUBECTL_RESULTS)
def test_both_readers_merge_as_kubectl_does(written, expected):
    text = f"{ANCHORS}spec: {written}\nafter: *a\n"
    (document,), _ = parse_yaml_or_json(text)
    for value in (document.value, *load_kubernetes_objects(text)):
        assert value["spec"] == expected
        assert value["after"] == {"x": 1, "p": 1}


@pytest.mark.parametrize("value", ["*list", "*text", "null", "[[*a]]", "[*a, 1]"])
def test_only_mappings_can_be_merged(value):
    _, (error,) = parse_yaml_or_json(f"{ANCHORS}spec:\n  <<: {value}\n")
    assert (error.reason, error.line) == ("the value of the merge key << is not a mapping", 3)


@pytest.mark.parametrize("merged", ["*a", "[*a, *b]", "*nested", "{x: [5]}"])
def test_a_merge_that_would_replace_a_written_value_is_rejected(merged):
    _, (error,) = parse_yaml_or_json(f"{ANCHORS}spec:\n  x: 5\n  <<: {merged}\n")
    assert (error.reason, error.line) == ("key 'x' is above <<, which merges another value for it", 4)
    assert error.fix_hint.startswith("write `<<` first")


@pytest.mark.parametrize("first_key", ["apiVersion", "kind"])
def test_two_resources_without_a_separator_get_that_advice(first_key):
    _, (error,) = parse_yaml_or_json(f"{first_key}: a\nspec: {{}}\n" * 2)
    assert (error.fix_hint, error.line) == ("put a line with `---` between two resources", 3)


def test_a_merge_hides_no_duplicate_key():
    _, (error,) = parse_yaml_or_json(f"{ANCHORS}spec:\n  x: 1\n  <<: *a\n  x: 2\n")
    assert (error.reason, error.line) == ("key 'x' appears twice in one mapping", 5)


DOUBLING = "a0: &a0 {k: v}\n" + "".join(
    f"a{n}: &a{n} {{l: {{<<: *a{n - 1}}}, r: {{<<: *a{n - 1}}}}}\n" for n in range(1, 40)
)
DEEPENING = "a0: &a0 {k: v}\n" + "".join(f"a{n}: &a{n} {{k: {{<<: *a{n - 1}}}}}\n" for n in range(1, 2000))
NESTED = "{<<: " * 60 + "{" + ", ".join(f"k{n}: 1" for n in range(20_000)) + "}" * 61


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (DOUBLING, "once its aliases are expanded"),
        (DEEPENING, "nested deeper"),
        (NESTED, "once its aliases are expanded"),
        ("{<<: " * 5000 + "{}" + "}" * 5000, "nested deeper"),
        ("a: &a {<<: *a}", "undefined or recursive"),
    ],
    ids=["doubling", "deepening", "nested", "deep", "recursive"],
)
def test_merges_stay_within_the_limits(text, reason):
    _, (error,) = parse_yaml_or_json(text)
    assert reason in error.reason


def test_the_guides_example_loads_with_3000_names():
    more = "".join(
        f"  - {{apiVersion: gtm.internal/v1alpha1, kind: GlobalService, metadata: {{namespace: corp, "
        f"name: app{n}}}, spec: {{<<: *sites, hosts: [app{n}.corp.example]}}}}\n"
        for n in range(2997)
    )
    (wiki, mail, shop, *others), findings = load_documents(example() + more)
    assert (findings, len(others)) == ([], 2997)
    for service in (mail, others[-1]):
        assert (service.spec.health_check, service.spec.targets) == (
            wiki.spec.health_check,
            wiki.spec.targets,
        )
    assert (shop.spec.health_check.host, shop.spec.health_check.path) == ("shop.corp.example", "/healthz")


@pytest.mark.parametrize(
    ("right", "wrong", "count"),
    [
        ("cluster: nyc", "clutser: nyc", 3),
        ("protocol: HTTPS", "protocol: 1", 3),
        ("*check,", "*check, z: 1,", 1),
    ],
)
def test_an_error_points_to_the_line_that_has_it(right, wrong, count):
    text = example().replace(right, wrong)
    _, findings = load_documents(text)
    assert {finding.line for finding in findings} == {text[: text.index(wrong)].count("\n") + 1}
    assert len({finding.document for finding in findings}) == count


def test_an_anchor_of_another_document_is_explained():
    _, (error,) = parse_yaml_or_json("a: &a {x: 1}\n---\nb: {<<: *a}\n")
    assert error.line == 3
    assert "kind: List" in error.fix_hint


@pytest.mark.parametrize("kind", ["kind: list", "kind:", ""])
def test_a_list_with_a_wrong_kind_is_not_skipped(kind):
    _, (finding,) = load_documents(example().replace("kind: List", kind))
    assert (finding.severity, finding.hint) == ("error", "write `kind: List`")
