# SPDX-License-Identifier: Apache-2.0
"""`gtm xds log` rejects bad options before it calls a manager."""

import pytest
from typer.testing import CliRunner

from gtm.cli.app import app


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--level http:loud", "'loud' is not a log level"),
        ("--level debug,", "'' is not a log level"),
        ("--level debug --for 2h", "between 1s and 1h"),
        ("--level debug --for 0s", "between 1s and 1h"),
        ("--level debug --reset", "cannot be combined"),
        ("--for 1m", "needs --level"),
    ],
)
def test_bad_options_are_usage_errors(options, message):
    result = CliRunner().invoke(app, ["xds", "log", "eu-gw-1", *options.split()])
    assert result.exit_code == 2
    assert message in result.output
