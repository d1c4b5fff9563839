# SPDX-License-Identifier: Apache-2.0
"""The output of `gtm federation` for a fetch that failed."""

import json

import pytest
import typer

from gtm.cli.commands.identity.federation import _report_bundles
from gtm.cli.output import Output

FAILED = {"trust_domain": "p.test", "federation": "p", "source": "", "state": "failed", "alarm": "no route"}
EARLIER = {"age_s": 5, "authorities": 2, "sequence": None, "refresh_s": 60, "of_a_newer_manager": 1}
EARLIER |= {"first_end": None, "last_end": "2030-01-02T03:04:05+00:00"}


def report(capsys, row, output):
    with pytest.raises(typer.Exit) as raised:
        _report_bundles([row], output)
    assert raised.value.exit_code == 1
    return capsys.readouterr().out


@pytest.mark.parametrize(("row", "cells"), [(FAILED, "- - -"), (EARLIER | FAILED, "5 s 2 2030-01-02 03:04")])
def test_a_failed_fetch_shows_what_is_known_of_the_last_good_bundle(capsys, row, cells):
    assert f"p.test p failed {cells} - no route" in " ".join(report(capsys, row, Output.TABLE).split())
    assert json.loads(report(capsys, row, Output.JSON)) == [row]
