# SPDX-License-Identifier: Apache-2.0
"""Decides when an incident of `gtm status` is announced and when it is resolved. Does no IO.

Managers' lists can differ, because some incidents are visible to one process only. Each manager therefore
records which stored incidents it sees, and an incident ends only when no running manager sees it.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import islice

from msgspec.structs import replace

from gtm.control.notify.incident_messages import (
    ROTATION_KINDS,
    are_related,
    bounded,
    opening_message,
    reports_end,
    reports_start,
    resolution_message,
    with_incidents,
)
from gtm.control.notify.message import NotificationMessage
from gtm.control.notify.records import OpenIncident
from gtm.model.ids import ServiceKey
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World

MAX_OPEN = 100
"""Further warnings wait until a stored incident ends. Critical incidents have twice as much room."""
MAX_PER_MESSAGE = 50
_MESSAGES_PER_STEP = 2


def is_confirmed(incident: Incident, world: World) -> bool:
    """Return False for a site that only its first check has taken out, which no ledger records yet."""
    if incident.kind != "cluster-out" or not incident.services:
        return True
    ledgers = (world.service_ledgers.get(ServiceKey.parse(name)) for name in incident.services)
    return any(
        path.partition("/")[0] in incident.clusters for ledger in ledgers if ledger for path in ledger.out
    )


class IncidentAnnouncer:
    """One manager's timers. What must survive the manager is in the stored incidents.

    An incident is stored after `announce_after_s`, and ends after `resolve_after_s` in which no manager sees
    it.
    """

    def __init__(self, observing_manager_name: str, announce_after_s: float, resolve_after_s: float) -> None:
        self._name = observing_manager_name
        self._wait_s = announce_after_s
        self._quiet_s = resolve_after_s
        self._first_and_last_seen: dict[str, tuple[float, float]] = {}
        """By id: when this manager first and last saw an incident."""
        self._unseen_since: dict[str, float] = {}
        self._announced_ids: set[str] | None = None
        self._announced_at: dict[str, float] = {}
        """By kind: when any manager last announced an incident."""

    def step(
        self,
        stored_incidents: Mapping[str, OpenIncident],
        current_incidents: Sequence[Incident],
        messages_to_annotate: Sequence[NotificationMessage],
        *,
        heartbeats: Mapping[str, WitnessHeartbeat],
        clusters_with_pending_message: Collection[str],
        is_plan_settled: bool,
        monotonic_s: float,
    ) -> tuple[dict[str, OpenIncident], list[NotificationMessage]]:
        """Return the incidents to store, and `messages_to_annotate` with their incidents, then new ones.

        `clusters_with_pending_message` will soon have a message of another type, so their incidents wait for
        it.
        """
        self._note_announcements(stored_incidents, monotonic_s)
        self._note_sightings(stored_incidents, current_incidents, monotonic_s)
        pending_incidents = _OpenIncidentTable(stored_incidents, current_incidents, self._name, heartbeats)
        # Without a heartbeat, the other managers would ignore this one's sighting and end its incidents.
        if self._name in heartbeats:
            for incident in current_incidents:
                if monotonic_s >= self._first_and_last_seen[incident.id][0] + self._wait_s:
                    pending_incidents.add(incident)
        result = [pending_incidents.attach_to(message) for message in messages_to_annotate]

        def awaits_another_type(incident: Incident) -> bool:
            if incident.kind not in ROTATION_KINDS:
                return False
            is_new = (
                incident.id in self._first_and_last_seen
                and monotonic_s < self._first_and_last_seen[incident.id][0] + self._quiet_s
            )
            is_unconfirmed = is_new and (not is_plan_settled or incident.kind == "impaired")
            return is_unconfirmed or any(
                cluster in clusters_with_pending_message for cluster in incident.clusters
            )

        due = self._due_messages(pending_incidents, awaits_another_type, monotonic_s)
        result += islice(due, _MESSAGES_PER_STEP)
        return pending_incidents.entries, result

    def _due_messages(
        self,
        open_incidents: _OpenIncidentTable,
        must_wait: Callable[[Incident], bool],
        monotonic_s: float,
    ) -> Iterator[NotificationMessage]:
        """Yield a message for each kind that is due. Only consumed messages change `open_incidents`."""
        for kind, group in _by_kind(open_incidents.unannounced(), must_wait).items():
            pause_s = self._wait_s if group[0].severity is IncidentSeverity.CRITICAL else self._quiet_s
            if kind not in self._announced_at or monotonic_s >= self._announced_at[kind] + pause_s:
                yield open_incidents.announce(opening_message(group), group)
        unseen = open_incidents.unseen()
        self._unseen_since = {
            incident.id: self._unseen_since.get(incident.id, monotonic_s) for incident in unseen
        }
        quiet_s = {incident_id: monotonic_s - since for incident_id, since in self._unseen_since.items()}
        # Those that ended a little later join the message, so that a kind has at most two in `quiet_s`.
        ending = [incident for incident in unseen if quiet_s[incident.id] >= self._quiet_s / 2]
        for group in _by_kind(ending, must_wait).values():
            if any(quiet_s[incident.id] >= self._quiet_s for incident in group):
                yield open_incidents.resolve(group)

    def _note_sightings(
        self,
        stored_incidents: Mapping[str, OpenIncident],
        current_incidents: Sequence[Incident],
        monotonic_s: float,
    ) -> None:
        """Keep the first sighting across short gaps, so that an incident that flaps quickly still counts."""
        self._first_and_last_seen = {
            key: times
            for key, times in self._first_and_last_seen.items()
            if monotonic_s < times[1] + self._quiet_s
        }
        for incident in current_incidents:
            self._first_and_last_seen[incident.id] = (
                self._first_and_last_seen.get(incident.id, (monotonic_s, monotonic_s))[0],
                monotonic_s,
            )
        self._unseen_since = {
            key: since for key, since in self._unseen_since.items() if key in stored_incidents
        }

    def _note_announcements(self, stored_incidents: Mapping[str, OpenIncident], monotonic_s: float) -> None:
        announced = {key for key, entry in stored_incidents.items() if entry.announced}
        if self._announced_ids is not None:
            for key in announced - self._announced_ids:
                self._announced_at[stored_incidents[key].incident.kind] = monotonic_s
            for key in self._announced_ids - stored_incidents.keys():
                self._first_and_last_seen.pop(key, None)
        self._announced_ids = announced


class _OpenIncidentTable:
    """The stored incidents during one step, with this manager's sightings brought up to date."""

    def __init__(
        self,
        stored_incidents: Mapping[str, OpenIncident],
        current_incidents: Sequence[Incident],
        observing_manager_name: str,
        heartbeats: Mapping[str, WitnessHeartbeat],
    ) -> None:
        self._current = {incident.id: incident for incident in current_incidents}
        self._name = observing_manager_name
        self._heartbeats = heartbeats
        self.entries = {key: self._with_own_sighting(entry) for key, entry in stored_incidents.items()}

    def add(self, incident: Incident) -> None:
        """Store a new incident if there is room. One that has become critical is announced again."""
        entry = self.entries.get(incident.id)
        is_critical = incident.severity is IncidentSeverity.CRITICAL
        if entry is None:
            if len(self.entries) < (2 * MAX_OPEN if is_critical else MAX_OPEN):
                self.entries[incident.id] = self._with_own_sighting(OpenIncident(incident=bounded(incident)))
        elif is_critical and entry.incident.severity is not IncidentSeverity.CRITICAL:
            self.entries[incident.id] = replace(entry, incident=bounded(incident), announced=False)

    def unannounced(self) -> list[Incident]:
        """Return the incidents that are in no message yet, in their latest wording, critical ones first."""
        waiting = (
            bounded(self._current[key]) if key in self._current else entry.incident
            for key, entry in self.entries.items()
            if not entry.announced
        )
        return sorted(waiting, key=lambda incident: incident.severity is not IncidentSeverity.CRITICAL)

    def unseen(self) -> list[Incident]:
        """Return the announced incidents that no running manager sees."""
        return [
            incident
            for incident in self._unseen_locally()
            if not self._live_observers(self.entries[incident.id])
        ]

    def attach_to(self, message: NotificationMessage) -> NotificationMessage:
        """Return a message of another type with the incidents whose start or end it reports."""
        for incident in self._current.values():
            if reports_start(message, incident):
                self.add(incident)
        opened = [incident for incident in self.unannounced() if reports_start(message, incident)]
        resolved = self._remove(
            [incident for incident in self._unseen_locally() if reports_end(message, incident)]
        )
        return self.announce(message, opened[:MAX_PER_MESSAGE], resolved)

    def announce(
        self, message: NotificationMessage, opened: Sequence[Incident], resolved: Sequence[Incident] = ()
    ) -> NotificationMessage:
        """Mark incidents as announced by `message`, and end the earlier stages of their failures."""
        active = [incident for incident in opened if incident.id in self._current]
        earlier = [old for old in self._unseen_locally() if any(are_related(old, new) for new in active)]
        replaced = self._remove(earlier)
        for incident in opened:
            self.entries[incident.id] = replace(self.entries[incident.id], incident=incident, announced=True)
        return with_incidents(message, opened=opened, resolved=resolved, superseded_incidents=replaced)

    def resolve(self, ended: Sequence[Incident]) -> NotificationMessage:
        """End incidents with a message of their own."""
        related = [new for new in self._current.values() if any(are_related(old, new) for old in ended)]
        return with_incidents(resolution_message(ended, related), resolved=self._remove(ended))

    def _unseen_locally(self) -> list[Incident]:
        """Return the announced incidents that this manager does not see."""
        entries = self.entries.items()
        return [entry.incident for key, entry in entries if entry.announced and key not in self._current]

    def _remove(self, incidents: Sequence[Incident]) -> Sequence[Incident]:
        """Remove and return as many incidents as fit in a message."""
        for incident in incidents[:MAX_PER_MESSAGE]:
            del self.entries[incident.id]
        return incidents[:MAX_PER_MESSAGE]

    def _live_observers(self, entry: OpenIncident) -> dict[str, str]:
        """Return the sightings of the processes that still run."""
        return {
            name: instance
            for name, instance in entry.seen_by.items()
            if name in self._heartbeats and self._heartbeats[name].instance == instance
        }

    def _with_own_sighting(self, entry: OpenIncident) -> OpenIncident:
        """Change only this manager's sighting, because its heartbeats may be older than another's."""
        seen_by = {name: instance for name, instance in entry.seen_by.items() if name != self._name}
        if entry.incident.id in self._current and self._name in self._heartbeats:
            seen_by[self._name] = self._heartbeats[self._name].instance
        return replace(entry, seen_by=seen_by)


def _by_kind(
    incidents: Sequence[Incident], must_wait: Callable[[Incident], bool]
) -> dict[str, list[Incident]]:
    """Group as many incidents as fit in one message for each kind."""
    groups = defaultdict[str, list[Incident]](list)
    for incident in incidents:
        if not must_wait(incident):
            groups[incident.kind].append(incident)
    return {kind: group[:MAX_PER_MESSAGE] for kind, group in groups.items()}
