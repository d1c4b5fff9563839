# SPDX-License-Identifier: Apache-2.0
"""Which change gtm undoes or advises to undo, and what it says about an undo."""

import re
from dataclasses import replace

import pytest

from gtm.incidents.change_verdict import Verdict
from gtm.incidents.undo_machine import advance
from gtm.model.recent_changes import UndoState
from gtm.model.vote import WitnessHeartbeat
from tests.support.request_streams import CART, WEB, Streams, calls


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


def first_step(streams, record, seconds, *traffic):
    """Send traffic, and return the first step that is due for a watched change."""
    for _ in range(seconds // 5):
        streams.run(5, *traffic)
        if step := advance(streams.world, streams.plan, streams.changes[record - 1], streams.changes):
            return step
    return None


def test_a_new_host_stays_when_a_backend_fails_a_minute_later():
    healthy = calls(10), calls(10, service=CART)
    streams = Streams().run(60, *healthy)
    resources = (f"GlobalService/{WEB}", f"VirtualService/{CART}")
    streams.change(WEB, CART, resources=resources, undo_state=UndoState.WATCHING)
    assert first_step(streams, 1, 60, *healthy) is None
    assert first_step(streams, 1, 30, calls(10), calls(10, 500, CART)) is None
    assert first_step(streams, 1, 30, *healthy).state is UndoState.UNKNOWN


def after_an_undo():
    """A change of both services has broken one of them, and was undone."""
    streams = Streams().run(60, calls(10), calls(10, service=CART))
    streams.change(WEB, CART, undo_state=UndoState.UNDONE, broken_services=(WEB,))
    streams.run(20, calls(10, 403), calls(10, service=CART)).change(WEB, CART, undoes=1)
    return streams


@pytest.mark.parametrize(
    ("traffic", "expected"),
    [
        ((calls(10), calls(10, service=CART)), UndoState.RECOVERED),
        ((calls(10), calls(10, 403, CART)), UndoState.NOT_RECOVERED),
        ((calls(10, 403), calls(10, service=CART)), UndoState.NOT_RECOVERED),
        ((calls(10, service=CART),), UndoState.RECOVERY_UNKNOWN),
    ],
)
def test_clients_have_recovered_only_if_the_undo_passes_for_every_service(traffic, expected):
    assert first_step(after_an_undo(), 1, 90, *traffic).state is expected


def test_an_undo_that_breaks_another_service_is_critical():
    streams, traffic = after_an_undo(), (calls(10), calls(10, 403, CART))
    step = first_step(streams, 1, 90, *traffic)
    streams.changes[0] = replace(streams.changes[0], undo_state=step.state, undo_detail=step.detail)
    (incident,) = (each for each in streams.run(5, *traffic).incidents if each.kind == "undo-failed")
    assert CART in incident.services
    assert f"calls to {CART}" in incident.reaction


def test_a_name_that_is_still_asked_for_does_not_count_against_other_changes():
    node = WitnessHeartbeat(instance="dns", sequence=1, removed_names={"old.example.com": 9})
    streams = Streams().run(60, calls(10))
    streams.edit_world = lambda world: world.evolve(heartbeats=world.heartbeats.set("dns", node))
    other, remover = (
        streams.change(resources=(f"GlobalService/{WEB}",), previous_names=(name,))
        for name in ("web.example.com", "old.example.com")
    )
    streams.run(60, calls(10))
    assert streams.judge(other).verdict is Verdict.PASSED
    assert "old.example.com" in streams.judge(remover).detail
