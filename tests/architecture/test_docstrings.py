# SPDX-License-Identifier: Apache-2.0
"""Docstrings name only exceptions and symbols that exist."""

import ast
import builtins
import re

import pytest

from tests.architecture.tree import ROOT

SOURCES = [*ROOT.glob("gtm/**/*.py"), *ROOT.glob("cluster-agents/gtm_agent/**/*.py")]
EXCEPTION = re.compile(r"\b[A-Z]\w+(?:Error|Exception)\b|\b[Rr]aises? (?:an? )?`?([A-Z][a-z]\w+)")
SYMBOL = re.compile(r"`([A-Za-z_][\w.]*)(?:\(\))?`")
UNQUOTED_PATH = re.compile(r"(?<![`\w./-])gtm(?:_agent)?(?:\.\w+){2,}")
LOOKS_LIKE_CODE = re.compile(r"_|^[A-Z][a-z]+[A-Z]|^[A-Z][a-z]\w*\.\w|^gtm\.")
OUTSIDE_NAMES = frozenset(
    {
        "weighted_priority_health",
        "realm_access.roles",
        "credential_process",
        "SameSite",
        "PreferClose",
        "hatch_build.py",
        "GTM_MAX_REMOVED",
        "peer_spiffe_id",
    }
)
"""Names in other projects, such as Envoy's settings and statistics, that only docstrings mention."""


def module_name(path):
    segments = path.relative_to(ROOT).with_suffix("").parts
    return ".".join(segments).removeprefix("cluster-agents.").removesuffix(".__init__")


def split_source(text):
    """Return a module's docstrings with their line numbers, and all words of its code and other strings."""
    docstrings, words = {}, set()
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Expr) and isinstance(getattr(node.value, "value", None), str):
            docstrings[node.value] = node.lineno
        elif node not in docstrings:
            for _, value in ast.iter_fields(node):
                if isinstance(value, str):
                    words.update(re.findall(r"\w+", value))
    return [(line, node.value) for node, line in docstrings.items()], words


def missing_names(docstring, words, words_by_module):
    for match in EXCEPTION.finditer(docstring):
        name = match[1] or match[0]
        if name not in words and not hasattr(builtins, name):
            yield name
    for name in [*SYMBOL.findall(docstring), *UNQUOTED_PATH.findall(docstring)]:
        if not LOOKS_LIKE_CODE.search(name) or name in OUTSIDE_NAMES or name in words_by_module:
            continue
        if name.endswith("_"):  # a prefix
            continue
        module, _, attribute = name.rpartition(".")
        if name.startswith(("gtm.", "gtm_agent.")) and name.split(".")[1] in PACKAGES:
            owner = module if module in words_by_module else module.rpartition(".")[0]
            if attribute not in words_by_module.get(owner, ()):
                yield name
        elif not all(word in words or hasattr(builtins, word) for word in name.split(".") if word):
            yield name


PACKAGES = {module_name(path).split(".")[1] for path in SOURCES if "." in module_name(path)}


def test_docstrings_name_only_what_exists():
    modules = {path: split_source(path.read_text()) for path in SOURCES}
    words_by_module = {module_name(path): words for path, (_, words) in modules.items()}
    words = set().union(*words_by_module.values(), *(name.split(".") for name in words_by_module))
    missing = [
        f"{path.relative_to(ROOT)}:{line}: {name}"
        for path, (docstrings, _) in modules.items()
        for line, docstring in docstrings
        for name in missing_names(docstring, words, words_by_module)
    ]
    assert not missing, "\n".join(missing)


@pytest.mark.parametrize(
    ("docstring", "expected"),
    [
        ("Raises Gone if the key is missing.", ["Gone"]),
        ("A timeout becomes a GoneError, not a ValueError.", ["GoneError"]),
        ("See `old_name` and `Store.old`.", ["old_name", "Store.old"]),
        ("See `gtm.store.gone` and `gtm.store.keys.GONE`.", ["gtm.store.gone", "gtm.store.keys.GONE"]),
        ("Implements gtm.store.keys.Gone.", ["gtm.store.keys.Gone"]),
        ("See `gtm.store.keys.CLOCK`, `Store.put` and `true`.", []),
    ],
)
def test_each_kind_of_missing_name_is_reported(docstring, expected):
    assert list(missing_names(docstring, {"Store", "put"}, {"gtm.store.keys": {"CLOCK"}})) == expected
