# SPDX-License-Identifier: Apache-2.0
"""`gtm dns publish`: conflicting flags and table output."""

from typing import Any

import pytest
from rich.console import Console
from typer.testing import CliRunner

from gtm.api.decoding import decode
from gtm.api.schemas.publications import PublicationView
from gtm.cli.app import app
from gtm.cli.commands.dns.publish import _print_proposal, _print_publications
from gtm.dns.publish.report import Proposal

LINE = {"name": "web.e.test.", "action": "claim", "before": [], "after": ["A 60 192.0.2.1"]}
HELD = {"name": "old.e.test.", "action": "withdraw", "before": ["A 60 192.0.2.9"], "after": []}
PROPOSAL: dict[str, Any] = {
    "changes": [LINE],
    "held": [HELD],
    "foreign": ["x.e.test.: belongs to owner test; gtm does not update it"],
    "findings": [],
    "written": False,
    "owned": 4,
}


@pytest.mark.parametrize(
    ("words", "fault"),
    [
        (["--dry-run"], "NAME: is required"),
        (["a", "--dry-run", "--once"], "cannot be combined"),
        (["a", "--force"], "--force: requires --once"),
        (["a", "--once", "--force"], "--reason: is required"),
    ],
)
def test_flags_that_make_no_sense_are_refused(words: list[str], fault: str) -> None:
    done = CliRunner().invoke(app, ["dns", "publish", *words])
    assert done.exit_code == 2
    assert fault in done.stderr


def shown(draw: Any, value: object) -> str:
    console = Console(width=200, no_color=True)
    with console.capture() as captured:
        draw(decode(Proposal if draw is _print_proposal else list[PublicationView], value), console)
    return captured.get()


def test_a_proposal_lists_every_change_and_conflict() -> None:
    text = shown(_print_proposal, PROPOSAL)
    for part in ("claim", "A 60 192.0.2.1", "old.e.test. would lose A 60 192.0.2.9", "owner test"):
        assert part in text
    assert "1 names would be changed" in text
    assert "the records are up to date" in shown(_print_proposal, PROPOSAL | {"changes": [], "held": []})
    assert "nothing else changes" in shown(_print_proposal, PROPOSAL | {"changes": []})


def test_the_list_shows_the_leader_the_name_count_and_errors() -> None:
    row = {
        "name": "corp", "zone": "e.test", "target": "server 192.0.2.53:53", "owner": "prod", "leader": "m1",
        "state": "failing", "fault": "can't be reached", "age_s": 1.5, "proposal": PROPOSAL,
    }  # fmt: skip
    text = shown(_print_publications, [row, row | {"name": "other", "age_s": None, "fault": ""}])
    assert [word in text for word in ("m1", "failing", "!  corp: can't be reached", " 5 ")] == [True] * 4
