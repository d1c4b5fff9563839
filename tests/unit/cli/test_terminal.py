# SPDX-License-Identifier: Apache-2.0
"""Text from users and targets reaches the terminal as text."""

import json
import os
import subprocess
import sys

import pytest
from rich.text import Text

from gtm.cli.output import Output, emit, make_grid, make_table, print_stderr, show
from gtm.cli.terminal import TextConsole
from gtm.model.document_base import API_VERSION
from gtm.policy.load import load_documents

HOSTILE = "disk\x1b[1A\x1b[2K\x9b2J\x1b]0;title\x07 [bold]full"


def table_with(cell):
    table = make_table("NAME", "REASON")
    table.add_row("eu", cell)
    return table


@pytest.mark.parametrize("columns", [50, 200])
@pytest.mark.parametrize("wrap", [str, Text, table_with, lambda text: make_grid((Text(text, style="red"),))])
def test_a_table_shows_control_characters_and_markup_as_text(wrap, columns, capsys):
    TextConsole(width=columns).print(wrap(HOSTILE))
    printed = capsys.readouterr().out.replace("\n", "")
    assert printed.isprintable()
    assert "disk\\u001b[1A" in printed
    assert "[bold]full" in printed


def test_lines_and_errors_have_no_control_characters(capsys):
    emit(f"{HOSTILE}\rforged\n")
    show(None, Output.TABLE, lambda console: console.print(HOSTILE))
    print_stderr(HOSTILE)
    assert all(stream.replace("\n", "").isprintable() for stream in capsys.readouterr())


def test_json_keeps_the_value_and_prints_no_control_character(capsys):
    show(HOSTILE, Output.JSON, lambda _console: None)
    printed = capsys.readouterr().out
    assert printed.strip().isprintable()
    assert json.loads(printed) == HOSTILE


def test_a_terminal_without_unicode_gets_escapes_instead_of_an_error():
    script = "from gtm.cli.output import emit; emit('Z\\xfcrich')"
    environment = os.environ | {"PYTHONIOENCODING": "ascii"}
    result = subprocess.run([sys.executable, "-c", script], env=environment, capture_output=True, check=True)
    assert result.stdout == b"Z\\xfcrich"


@pytest.mark.parametrize("columns", [50, 200])
@pytest.mark.parametrize("wrap", [str, Text, table_with, lambda text: make_grid((Text(text, style="red"),))])
@pytest.mark.parametrize("character", "\n\x1c\x85\u2028\u2029\u202e\u2066")
def test_a_reason_cannot_start_a_line_or_reorder_one(character, wrap, columns, capsys):
    TextConsole(width=columns).print(wrap(f"disk{character}OK"))
    print_stderr(f"disk{character}OK")
    assert all(json.dumps(f"disk{character}OK")[1:-1] in stream for stream in capsys.readouterr())


def test_a_mistyped_key_stays_on_the_line_of_its_finding():
    key = "a\x1b[2J\nerror: \u202e"
    resource = {"apiVersion": API_VERSION, "kind": "Cluster", "metadata": {"name": "eu"}, "spec": {key: 1}}
    findings = [str(finding) for finding in load_documents(json.dumps(resource))[1]]
    assert any(json.dumps(key)[1:-1] in finding for finding in findings)
    assert all(finding.isprintable() for finding in findings)
