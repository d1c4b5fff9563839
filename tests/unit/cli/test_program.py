# SPDX-License-Identifier: Apache-2.0
"""The program as a whole: every verb has a help with examples that parse, in the order of VERBS."""

import re
import shlex
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
from typer import Typer
from typer.main import get_command
from typer.testing import CliRunner

from gtm import __version__
from gtm.cli.app import VERBS, app
from gtm.cli.commands.dns import group
from gtm.cli.commands.drill import group as drill_group
from gtm.cli.commands.xds import group as xds_group

ROOT: Any = get_command(app)


def walk(command: Any, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Any]]:
    below = getattr(command, "commands", None)
    if below is None:
        yield path, command
        return
    for name in below:
        yield from walk(below[name], (*path, name))


LEAVES = dict(walk(ROOT, ()))


def examples(text: str) -> list[str]:
    """The `gtm …` lines of a help text; a line that ends with an option's value goes on in the next."""
    _, marker, rest = text.partition("Example")
    assert marker, f"no example in: {text}"
    lines = rest.partition(":")[2].replace("\n\n", "\0").replace("\n", " ").replace("; gtm ", "\0gtm ")
    return [line.strip() for line in lines.split("\0") if line.strip().startswith("gtm ")]


def test_every_verb_is_there() -> None:
    assert list(ROOT.commands) == list(VERBS)
    assert {("dns", "query"), ("dns", "serve"), ("dns", "node"), ("xds", "status")} <= set(LEAVES)


def test_command_summaries_match_the_first_paragraph_of_their_help() -> None:
    for verbs in (VERBS, group.VERBS, drill_group.VERBS, xds_group.VERBS):
        for name, (module, attribute, summary) in verbs.items():
            verb = getattr(import_module(f"gtm.cli.{module}"), attribute)
            if not isinstance(verb, Typer):
                assert " ".join((verb.__doc__ or "").split("\n\n")[0].split()) == summary, name


@pytest.mark.parametrize("path", LEAVES, ids=" ".join)
def test_help_has_a_first_sentence_and_examples(path: tuple[str, ...]) -> None:
    text = LEAVES[path].help or ""
    assert text.split("\n")[0].rstrip().endswith((".", ";", ",")) or ". " in text
    found = examples(text)
    assert found
    assert all(line.startswith(f"gtm {' '.join(path)}") or "&&" in line for line in found), found
    shown = CliRunner().invoke(app, [*path, "-h"])
    assert shown.exit_code == 0
    assert "gtm " in shown.output


@pytest.mark.parametrize("path", LEAVES, ids=" ".join)
def test_examples_are_accepted(path: tuple[str, ...]) -> None:
    for line in examples(LEAVES[path].help or ""):
        words = shlex.split(line.partition("&&")[0])
        plain = [word for word in words[: stop(words)] if word != "gtm"][len(path) :]
        with LEAVES[path].make_context(path[-1], plain, resilient_parsing=False) as context:
            assert context.params is not None


def stop(words: list[str]) -> int:
    """Where a redirection begins."""
    return min((words.index(sign) for sign in ("<", ">", "|") if sign in words), default=len(words))


@pytest.mark.parametrize("path", LEAVES, ids=" ".join)
def test_every_option_and_argument_is_explained(path: tuple[str, ...]) -> None:
    for parameter in LEAVES[path].params:
        assert parameter.help, f"{' '.join(path)}: {parameter.name} has no help"


def test_every_command_that_calls_a_manager_accepts_a_token():
    options = {path: {parameter.name for parameter in leaf.params} for path, leaf in LEAVES.items()}
    callers = [path for path, names in options.items() if {"api", "identity"} <= names]
    assert ("status",) in callers
    assert [path for path in callers if "token_file" not in options[path]] == []


@pytest.mark.parametrize("path", LEAVES, ids=" ".join)
def test_help_is_whole_on_a_narrow_terminal(path: tuple[str, ...]) -> None:
    shown = CliRunner(env={"COLUMNS": "40"}).invoke(app, [*path, "-h"]).output
    names = [name for option in LEAVES[path].params for name in option.opts if name.startswith("-")]
    assert [name for name in names if name not in shown] == []
    wide = [line for line in shown.splitlines() if len(line) > 40]
    assert [line for line in wide if not line.startswith("  gtm ") and "|" not in line] == []


def test_an_unknown_verb_gets_a_hint() -> None:
    result = CliRunner().invoke(app, ["statsu"])
    assert result.exit_code == 2
    assert "status" in result.output


def test_the_version() -> None:
    assert CliRunner().invoke(app, ["--version"]).output.strip()
    assert CliRunner().invoke(app, ["version"]).output == f"{__version__}\n"


def test_the_help_says_where_to_start_and_groups_commands_by_task() -> None:
    shown = CliRunner().invoke(app, ["--help"]).output
    assert shown.index("Start here: `gtm init && gtm up`") < shown.index("Inspect the fleet:")
    sections = [part.splitlines() for part in shown.partition("Options:")[2].split("\n\n")[1:-1]]
    listed = {title: re.findall(r"^  (\w\S*)", "\n".join(rows), re.MULTILINE) for title, *rows in sections}
    assert [name for names in listed.values() for name in names] == list(VERBS)
    assert "drain" in listed["Move traffic and test failover:"]


def test_the_help_lists_init_and_up_first():
    commands = CliRunner().invoke(app, ["--help"]).output.partition("Options:")[2]
    assert re.findall(r"^  (\w\S*)", commands, re.MULTILINE)[:2] == ["init", "up"]


@pytest.mark.parametrize(
    ("emergency", "commands", "runbook"),
    [
        ("If a site is lost", ["status", "recovery run", "takeover"], "docs/recovery/lost-site.md"),
        ("If a change broke something", ["status", "audit", "rollback"], "docs/operations/changes.md"),
    ],
)
def test_the_help_says_what_to_run_in_an_emergency(emergency, commands, runbook):
    introduction = CliRunner().invoke(app, ["--help"]).output.partition("Options:")[0]
    (advice,) = [" ".join(part.split()) for part in introduction.split("\n\n") if emergency in part]
    assert runbook in advice
    steps = (Path(__file__).parents[3] / runbook).read_text()
    for command in commands:
        assert f"`gtm {command}`" in advice
        assert tuple(command.split()) in LEAVES
        assert f"gtm {command}" in steps
