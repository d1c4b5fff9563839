# SPDX-License-Identifier: Apache-2.0
"""The outage and the summary that a recovery reports."""

from rich.console import Console

from gtm.cli.commands.recovery.submission import _print_results
from gtm.manager.tasks.recovery_runs import _latest_contact
from gtm.model.vote import WitnessHeartbeat
from tests.support.recovery_simulator import Simulator


def heartbeat(wall_time_s):
    return WitnessHeartbeat(instance="a", sequence=int(wall_time_s), wall_time_s=wall_time_s)


def test_a_heartbeat_that_arrives_after_the_takeover_does_not_shorten_the_outage():
    before = _latest_contact(None, heartbeat(5000), now_s=10)
    late = _latest_contact(before, heartbeat(5002), now_s=100)
    assert late.sent_s == 12
    assert _latest_contact(late, None, now_s=120).sent_s == 12


def test_a_clock_that_was_set_back_misdates_only_one_heartbeat():
    contact = None
    for wall_time_s, now_s in [(5000, 10), (1000, 12), (1002, 14)]:
        contact = _latest_contact(contact, heartbeat(wall_time_s), now_s)
    assert contact.sent_s == 14


def test_the_summary_names_the_plans_that_did_not_finish():
    console = Console(record=True, width=200)
    _print_results([Simulator().submit(to="us")], {"bank/ledger": "could not promote"}, console)
    summary = console.export_text()
    assert "shop/shop is in us." in summary
    assert "bank/ledger did not finish: could not promote" in summary
