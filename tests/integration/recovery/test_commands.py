# SPDX-License-Identifier: Apache-2.0
"""`gtm takeover` and `gtm rejoin` where gtm manages no etcd member."""

import tempfile

import pytest
from typer.testing import CliRunner

from gtm.cli.app import app
from gtm.cli.commands.recovery import rejoin, takeover
from gtm.recovery import systemd


@pytest.mark.parametrize(
    ("arguments", "exit_code", "text"),
    [
        (["takeover", "us"], 1, "--force-new-cluster"),
        (["takeover", "a; b", "--keep"], 1, "gtm takeover 'a; b' --endpoint"),
        (["rejoin", "eu"], 1, "--learner"),
        (["takeover", "us", "--keep", "--backup", "file"], 2, "exclude each other"),
        (["takeover", "us", "--lost", "eu"], 2, "need --endpoint"),
        (["takeover", "us", "--endpoint", "127.0.0.1:1", "--identity", "missing"], 2, "etcd's root identity"),
    ],
)
def test_the_command_prints_the_steps_or_names_the_mistake(tmp_path, monkeypatch, arguments, exit_code, text):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(systemd, "SETTINGS", tmp_path / "etcd.env")
    for module in (takeover, rejoin):  # Logging would keep the runner's stream after it has closed.
        monkeypatch.setattr(module, "configure_logging", lambda _level: None)
    result = CliRunner().invoke(app, arguments, env={"XDG_STATE_HOME": str(tmp_path), "GTM_IDENTITY": None})
    assert result.exit_code == exit_code, result.output
    assert text in result.output
