# SPDX-License-Identifier: Apache-2.0
"""The CLI in a Python that has no epoll, as on macOS."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration

_WITHOUT_EPOLL = """
import select
for name in dir(select):
    if name.lower().startswith("epoll"):
        delattr(select, name)
from gtm.cli.app import main
"""
_LOAD_CLIENT_COMMANDS = """
import typer.main
from gtm.cli.app import app

def load(group):
    for name in getattr(group, "commands", {}):
        try:
            load(group.commands[name])
        except typer.Exit:
            print(name)

load(typer.main.get_command(app))
"""


def run(script, *arguments, directory):
    command = [sys.executable, "-c", _WITHOUT_EPOLL + script, *arguments]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("command", ["up", "lab status", "dns serve"])
def test_servers_say_that_they_need_linux(command, tmp_path):
    done = run("main()", *command.split(), directory=tmp_path)
    assert done.returncode == 2
    assert "needs Linux" in done.stderr
    assert list(tmp_path.iterdir()) == []


def test_all_other_commands_load(tmp_path):
    done = run(_LOAD_CLIENT_COMMANDS, directory=tmp_path)
    assert done.returncode == 0, done.stderr
    assert sorted(done.stdout.split()) == ["bench", "lab", "node", "serve", "serve", "up"]
