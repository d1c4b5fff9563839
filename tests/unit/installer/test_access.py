# SPDX-License-Identifier: Apache-2.0
"""The errors of several clusters reach the terminal line by line."""

import pytest
import typer

from gtm.cli.output import exit_with_error
from gtm.installer.access import combined_error
from gtm.installer.cluster import InstallError
from gtm.model.errors import ConfigError


@pytest.mark.parametrize("first", [ConfigError(["eu: one", "eu: two"]), InstallError("eu: one\neu: two")])
def test_each_line_of_a_clusters_error_is_printed_once_and_on_its_own(first, capsys):
    with pytest.raises(typer.Exit):
        exit_with_error(combined_error([ConfigError(["us: helm said:\n- three"]), first, first]))
    lines = ["eu: one", "eu: two", "us: helm said:", "- three", "Nothing was changed."]
    assert capsys.readouterr().err.splitlines() == [f"gtm: {line}" for line in lines]
