# SPDX-License-Identifier: Apache-2.0
"""Which change an incident tells the operator to undo."""

import re
from dataclasses import replace

from gtm.model.recent_changes import UndoState
from tests.support.request_streams import Streams, calls


def advice_of(streams):
    return " ".join(incident.next_step for incident in streams.incidents)


def test_the_advice_leads_back_to_a_bad_policy_that_two_harmless_changes_followed():
    streams = Streams().run(60, calls(10))
    for _ in range(3):
        streams.change()
        streams.run(1, calls(10, 403))
    for expected in (3, 2, 1):
        advice = advice_of(streams.run(30, calls(10, 403)))
        assert re.findall(r"`gtm rollback (\d+)`", advice) == [str(expected)], advice
        streams.change(undoes=expected, action="rollback")
    assert "gtm rollback" not in advice_of(streams.run(5, calls(10, 403)))


def test_the_advice_does_not_recommend_an_undo_that_the_managers_rejected():
    streams = Streams().run(60, calls(10))
    streams.changes = [replace(streams.change(), undo_state=UndoState.NOT_UNDONE)]
    advice = advice_of(streams.run(30, calls(10, 403)))
    assert "Correct the change" in advice
    assert "`gtm rollback 1`" not in advice
