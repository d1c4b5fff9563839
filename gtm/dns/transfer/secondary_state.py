# SPDX-License-Identifier: Apache-2.0
"""Evaluates the polls of one zone on one secondary: the serial that it needs, and its alert. Pure."""

from collections import deque
from dataclasses import dataclass, field

from gtm.dns.transfer.serials import ZoneSerialState, is_after, next_serial
from gtm.model.ids import MonotonicTime

GRACE_S = 30.0
"""How long a secondary may be out of sync before that is an alert."""
_CONFLICTS, _CONFLICT_WINDOW_S = 3, 300.0


@dataclass(frozen=True, slots=True)
class SecondaryPollResult:
    """A secondary's serial, or the `error` that kept it from giving one.

    `differing_name` is a steered name for which the secondary has other records than this node.
    """

    serial: int = 0
    error: str = ""
    differing_name: str = ""


@dataclass(slots=True)
class SecondaryState:
    """What the polls have shown. `alert_text` is the alert's text, or empty."""

    alert_text: str = ""
    is_synced: bool = False
    _unsynced_at: MonotonicTime | None = None
    _awaited_serial: int = 0
    _compared_change_count: int | None = None
    _conflict_times: deque[MonotonicTime] = field(default_factory=lambda: deque(maxlen=_CONFLICTS))

    def observe(
        self,
        poll: SecondaryPollResult,
        local_version: ZoneSerialState,
        now: float,
        *,
        is_routing_data_stale: bool = False,
    ) -> int | None:
        """Record a poll at monotonic time `now`, and return the serial that this node must reach, if any.

        With `is_routing_data_stale`, the node never overrules another node.
        """
        min_serial = None
        if poll.error:
            problem = poll.error
        elif poll.serial != local_version.serial and not is_after(poll.serial, local_version.serial):
            problem = f"lags: it has serial {poll.serial}, and this node has {local_version.serial}"
            if poll.serial == self._awaited_serial or is_after(poll.serial, self._awaited_serial):
                self._unsynced_at = None  # it follows a zone that keeps changing
        elif is_routing_data_stale:
            problem = _describe_ahead(poll) if poll.differing_name else ""
        else:
            min_serial = self._choose_min_serial(poll, local_version, now)
            problem = _describe_ahead(poll) if min_serial not in (None, poll.serial) else ""
        self.is_synced = not problem
        if not problem:
            self._unsynced_at = None
        elif self._unsynced_at is None:
            self._unsynced_at = now
            self._awaited_serial = local_version.serial if min_serial is None else min_serial
        if len(self._conflict_times) == _CONFLICTS and now - self._conflict_times[0] < _CONFLICT_WINDOW_S:
            self.alert_text = "keeps getting ahead with other records, so another primary disagrees"
        else:
            is_overdue = self._unsynced_at is not None and now - self._unsynced_at >= GRACE_S
            self.alert_text = problem if is_overdue else ""
        return min_serial

    def _choose_min_serial(
        self, poll: SecondaryPollResult, local_version: ZoneSerialState, now: float
    ) -> int | None:
        """Choose a serial for a secondary that is level with this node or ahead of it."""
        is_ahead = poll.serial != local_version.serial
        has_local_changes = self._compared_change_count != local_version.change_count
        self._compared_change_count = local_version.change_count
        if is_ahead and has_local_changes:
            return next_serial(poll.serial)  # it may have ignored this node's last change
        if poll.differing_name:
            self._conflict_times.append(now)
            return next_serial(poll.serial)
        # Secondaries let a zone expire if every primary that they reach has a lower serial.
        return poll.serial if is_ahead else None


def _describe_ahead(poll: SecondaryPollResult) -> str:
    records = f" and other records for {poll.differing_name}" if poll.differing_name else ""
    return f"is ahead: it has serial {poll.serial}{records}, which did not come from this node"
