# SPDX-License-Identifier: Apache-2.0
"""The records under `notifications/` in the store, other than the log entries. Pure."""

from collections.abc import Mapping
from typing import Annotated

import msgspec

from gtm.control.notify.conditions import (
    ClusterAlertCondition,
    FleetAlertConditions,
    ServicesByAlertCondition,
)
from gtm.model.ids import DrillId, PlanTime, Position, ProcessInstanceId, ServiceName, UnixTime, WitnessName
from gtm.model.incident import Incident
from gtm.model.vote import SecondaryAddress
from gtm.store import keys
from gtm.store.protocol import Entry

HEAD = keys.NOTIFICATIONS + "head"
"""The number of the newest [notification](docs/operations/monitor.md#send-notifications), what has been
reported, and the changes that wait for their group. Backups omit `notifications/`.

Writer: Managers
"""
INCIDENTS = keys.NOTIFICATIONS + "incidents"
"""The incidents whose end is not yet reported, and the managers that see each.

Writer: Managers
"""
LOG = keys.NOTIFICATIONS + "log/"
"""The notifications, by number.

Writer: Managers
Lifetime: The last 1,000
"""
CURSORS = keys.NOTIFICATIONS + "cursors/"
"""For each destination, the last delivered number, the current error, and the last messages that were set
aside.

Writer: Managers
"""
_ServiceMasksByCondition = tuple[
    tuple[ClusterAlertCondition, Annotated[str, msgspec.Meta(pattern="^[0-9a-f]+$")]], ...
]

RunIdAndEventNumber = tuple[str, int]
"""The ID of a rollout run, and the number of its last recorded event."""


class StoredAlertConditionState(msgspec.Struct, frozen=True, kw_only=True):
    """`FleetAlertConditions`, with each set of services as a hexadecimal bit mask over `services`.

    Lists of names would exceed etcd's request size when many clusters fail together.
    """

    clock: PlanTime
    """The plan time at which the conditions were evaluated."""
    services: tuple[str, ...] = ()
    active: _ServiceMasksByCondition = ()
    began: _ServiceMasksByCondition = ()
    ended: _ServiceMasksByCondition = ()
    reasons: tuple[tuple[ClusterAlertCondition, tuple[str, ...]], ...] = ()


class NotificationCheckpoint(msgspec.Struct, frozen=True, kw_only=True):
    """`notifications/head`: what the log has recorded. It changes in one transaction with the log."""

    sequence: int
    """The number of the newest log entry."""
    position: Position
    """The state that `changes` and `rollouts` come from. A manager with an older state records nothing."""
    changes: StoredAlertConditionState
    rollouts: dict[ServiceName, RunIdAndEventNumber] = {}
    """By service, the run and the number of its last recorded event."""
    drills_revision: int = 0
    """Drills that ended up to this revision are recorded."""
    lost_drill: DrillId = ""
    """The last drill that was recorded as having lost its runner."""
    secondaries: tuple[SecondaryAddress, ...] | msgspec.UnsetType = msgspec.UNSET
    """The secondary DNS servers that were recorded as failing."""
    active_clusters: dict[ServiceName, str] | msgspec.UnsetType = msgspec.UNSET
    """The last recorded active cluster of each single-active service."""


class OpenIncident(msgspec.Struct, frozen=True, kw_only=True):
    """An incident whose end is in no message yet."""

    incident: Incident
    announced: bool = False
    """Whether its start is in a message."""
    seen_by: dict[WitnessName, ProcessInstanceId] = {}
    """The managers that have it in their list, each with the `instance` of its heartbeat."""


class OpenIncidents(msgspec.Struct, frozen=True, kw_only=True):
    """`notifications/incidents`. It changes only together with the head."""

    entries: tuple[OpenIncident, ...] = ()


class SkippedNotifications(msgspec.Struct, frozen=True, kw_only=True):
    """The last messages that a destination rejected while it accepted a later one."""

    count: int
    type: str
    """The type of the first message, which got the response in `error`."""
    error: str
    at_s: UnixTime


class DeliveryCursor(msgspec.Struct, frozen=True, kw_only=True):
    """`notifications/cursors/<destination>`: the last delivered entry, and why the next one is not."""

    sequence: int
    """The number of the last log entry that was delivered or skipped."""
    error: str = ""
    set_aside: SkippedNotifications | msgspec.UnsetType = msgspec.UNSET


def log_key(sequence: int) -> str:
    return f"{LOG}{sequence:012d}"


def sequence_of(entry: Entry) -> int:
    """Return the number of a log entry, or 0 for a foreign key."""
    digits = entry.key.removeprefix(LOG)
    return int(digits) if digits.isdecimal() else 0


def decode[T](entry: Entry | None, record_type: type[T]) -> T | None:
    """Return an entry's record, or None if it is missing or corrupt."""
    try:
        return msgspec.json.decode(entry.value, type=record_type) if entry else None
    except msgspec.DecodeError, UnicodeError:
        return None


def pack_condition_state(condition_state: FleetAlertConditions) -> StoredAlertConditionState:
    affected = (
        *condition_state.active.values(),
        *condition_state.unreported_began.values(),
        *condition_state.unreported_ended.values(),
    )
    services = sorted({name for names in affected for name in names})
    bits = {name: 1 << index for index, name in enumerate(services)}

    def rows(conditions: ServicesByAlertCondition) -> _ServiceMasksByCondition:
        return tuple((key, f"{sum(map(bits.__getitem__, conditions[key])):x}") for key in sorted(conditions))

    return StoredAlertConditionState(
        clock=condition_state.plan_time,
        services=tuple(services),
        active=rows(condition_state.active),
        began=rows(condition_state.unreported_began),
        ended=rows(condition_state.unreported_ended),
        reasons=tuple(sorted(condition_state.reasons.items())),
    )


def unpack_condition_state(stored: StoredAlertConditionState) -> FleetAlertConditions:
    def sets(rows: _ServiceMasksByCondition) -> Mapping[ClusterAlertCondition, frozenset[str]]:
        digits = ((key, reversed(f"{int(mask, 16):b}")) for key, mask in rows)
        return {
            key: frozenset(name for name, bit in zip(stored.services, bits, strict=False) if bit == "1")
            for key, bits in digits
        }

    return FleetAlertConditions(
        plan_time=stored.clock,
        active=sets(stored.active),
        unreported_began=sets(stored.began),
        unreported_ended=sets(stored.ended),
        reasons=dict(stored.reasons),
    )
