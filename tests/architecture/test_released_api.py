# SPDX-License-Identifier: Apache-2.0
"""The documented Python API of the previous release still accepts every call that it accepted then."""

import json
import re

import pytest

from tests.upgrade.release import CURRENT, PREVIOUS, SCRIPTS, old_release

POSITIONAL = ("POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD")
KEYWORD = ("POSITIONAL_OR_KEYWORD", "KEYWORD_ONLY")
VARIADIC = ("VAR_POSITIONAL", "VAR_KEYWORD")


def signature_breaks(old: list, new: list) -> list[str]:
    """Return why a valid call of `old` could fail on `new`. See scripts/python_api.py for the format."""
    new_kinds = {kind for _, kind, _ in new}
    new_positional = [name for name, kind, _ in new if kind in POSITIONAL]
    new_keywords = {name for name, kind, _ in new if kind in KEYWORD}
    breaks, always_passed = [], set()
    for position, (name, kind, is_required) in enumerate(old):
        name_at_position = new_positional[position] if position < len(new_positional) else None
        if kind in VARIADIC:
            if kind not in new_kinds:
                breaks.append(f"the variadic parameter `{name}` is gone")
            continue
        if kind in KEYWORD and name not in new_keywords and "VAR_KEYWORD" not in new_kinds:
            breaks.append(f"the keyword `{name}` is gone")
        elif kind in POSITIONAL:
            is_gone = name_at_position is None and "VAR_POSITIONAL" not in new_kinds
            if is_gone or (name in new_positional and name != name_at_position):
                breaks.append(f"`{name}` has lost position {position + 1}")
        if is_required:
            always_passed.add(name_at_position if kind == "POSITIONAL_ONLY" else name)
    required = [name for name, kind, is_required in new if is_required and kind not in VARIADIC]
    return breaks + [f"`{name}` needs a default" for name in required if name not in always_passed]


def api_breaks(old: dict, new: dict) -> list[str]:
    breaks = [f"{path} is gone" for path in old if path not in new]
    for path, parameters in old.items():
        if parameters is not None and new.get(path) is not None:
            breaks += [f"{path}: {problem}" for problem in signature_breaks(parameters, new[path])]
    return breaks


async def test_the_documented_python_api_keeps_working():
    old, script = old_release(PREVIOUS), SCRIPTS / "python_api.py"
    page = (old.root / "docs/reference/python-api.md").read_text()
    names = json.dumps(re.findall(r"^\| `(gtm\.[\w.]+)`", page, re.MULTILINE))
    released = (await old.python(script, stdin=names)).json()
    current = (await CURRENT.python(script, stdin=names)).json()

    assert released["compute_plan"][0] == ["world", "POSITIONAL_OR_KEYWORD", True]
    assert {"ApiClient.get", "PriorityLevel", "World.documents", "RoutingPlan.services"} <= released.keys()
    breaks = api_breaks(released, current)
    assert not breaks, "\n".join(breaks)


ZONE, TTL = ["zone", "POSITIONAL_OR_KEYWORD", True], ["ttl", "POSITIONAL_OR_KEYWORD", False]


@pytest.mark.parametrize(
    ("new", "problem"),
    [
        ({}, "f is gone"),
        ({"f": [ZONE]}, "the keyword `ttl` is gone"),
        ({"f": [ZONE, ["ttl_s", "POSITIONAL_OR_KEYWORD", False]]}, "the keyword `ttl` is gone"),
        ({"f": [ZONE, ["ttl", "KEYWORD_ONLY", False]]}, "`ttl` has lost position 2"),
        ({"f": [ZONE, ["kind", "POSITIONAL_OR_KEYWORD", False], TTL]}, "`ttl` has lost position 2"),
        ({"f": [ZONE, ["ttl", "POSITIONAL_OR_KEYWORD", True]]}, "`ttl` needs a default"),
        ({"f": [ZONE, TTL, ["kind", "KEYWORD_ONLY", True]]}, "`kind` needs a default"),
    ],
)
def test_each_kind_of_break_is_reported(new, problem):
    (reported,) = api_breaks({"f": [ZONE, TTL]}, new)
    assert problem in reported


def test_a_new_optional_parameter_is_no_break():
    assert api_breaks({"f": [ZONE]}, {"f": [ZONE, TTL]}) == []
