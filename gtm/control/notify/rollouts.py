# SPDX-License-Identifier: Apache-2.0
"""Finds the rollouts that ended or wait for approval, from the events in their records. Pure."""

from collections.abc import Mapping

from gtm.control.notify.message import NotificationMessage, distinct_lines, one_line
from gtm.model.rollout import RolloutPhase
from gtm.model.world import World

MAX_PER_WRITE = 16
_REPORTED = {
    RolloutPhase.SUCCEEDED: ("rollout.ended", "succeeded"),
    RolloutPhase.ROLLED_BACK: ("rollout.ended", "was rolled back"),
    RolloutPhase.ABORTED: ("rollout.ended", "was aborted"),
    RolloutPhase.AWAITING_APPROVAL: ("rollout.awaiting_approval", "is waiting for approval"),
}

LastNotifiedEventByService = dict[str, tuple[str, int]]
"""By service, the run and the number of its last reported event."""


def rollout_results(
    last_reported_events: Mapping[str, tuple[str, int]], world: World
) -> tuple[LastNotifiedEventByService, list[NotificationMessage]]:
    """Return the messages for the events after `last_reported_events`, and what has then been reported."""
    reported_events: LastNotifiedEventByService = {}
    messages = []
    for key, record in sorted(world.rollouts.items()):
        service = str(key)
        run_id, last_event_number = last_reported_events.get(service, ("", 0))
        if run_id == record.run_id:
            reported_events[service] = (run_id, last_event_number)
        for event in record.events:
            if event.phase not in _REPORTED or (
                run_id == record.run_id and event.number <= last_event_number
            ):
                continue
            kind, verb = _REPORTED[event.phase]
            versions = f"From {record.old_version} to {record.new_version}, started by {record.owner}"
            message = NotificationMessage(
                type=kind,
                summary=one_line(f"Rollout {record.name} of {service} {verb}"),
                details=distinct_lines(
                    [event.message, versions + (f": {record.reason}" if record.reason else "")]
                ),
                services=(service,),
                service_count=1,
                name=one_line(record.name),
                outcome=event.phase.value,
            )
            reported_events[service] = (record.run_id, event.number)
            messages.append(message)
            if len(messages) == MAX_PER_WRITE:
                return {**last_reported_events, **reported_events}, messages
    return reported_events, messages


def last_events(world: World) -> LastNotifiedEventByService:
    """Return a mark after every event so far, for a new log."""
    return {
        str(key): (record.run_id, record.events[-1].number)
        for key, record in world.rollouts.items()
        if record.events
    }


def replaces_a_run(previous_world: World, latest_world: World) -> bool:
    """Return whether a rollout's last reported event is now deleted, or belongs to another run."""
    return previous_world.rollouts is not latest_world.rollouts and any(
        key not in latest_world.rollouts or latest_world.rollouts[key].run_id != record.run_id
        for key, record in previous_world.rollouts.items()
    )
