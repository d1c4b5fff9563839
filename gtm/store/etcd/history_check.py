# SPDX-License-Identifier: Apache-2.0
"""Detects from response headers that etcd's history was replaced, for example by a restore.

Only linearizable responses count. Each is compared with what had been seen when that attempt was sent, so a
request that is retried during a restore belongs to the history that it reaches.
"""

from dataclasses import dataclass, replace
from typing import Protocol

import structlog

_log = structlog.get_logger()


class EtcdResponseHeader(Protocol):
    """etcd's ResponseHeader."""

    cluster_id: int
    revision: int
    raft_term: int


@dataclass(frozen=True, slots=True)
class HistoryHighWaterMark:
    """The highest revision and term seen in a linearizable response. Each new history gets a number."""

    history_number: int = 0
    cluster_id: int = 0
    revision: int = 0
    raft_term: int = 0


class HistoryTracker:
    """Tracks the highest revision and term of the current history.

    Another cluster ID, a lower revision or a lower Raft term starts a new history. A restored snapshot resets
    the term, which reveals it even if the cluster ID is the same and the revision has caught up.
    """

    def __init__(self) -> None:
        self.position = HistoryHighWaterMark()

    def observe(self, header: EtcdResponseHeader, position_at_send: HistoryHighWaterMark) -> None:
        """Record a response header. `position_at_send` is the position when the request was sent."""
        if position_at_send.history_number != self.position.history_number:
            return  # sent during an earlier history
        if (
            position_at_send.cluster_id not in (0, header.cluster_id)
            or header.revision < position_at_send.revision
            or header.raft_term < position_at_send.raft_term
        ):
            _log.warning(
                "store_history_regressed",
                cluster_id_before=f"{position_at_send.cluster_id:x}",
                cluster_id=f"{header.cluster_id:x}",
                revision_before=position_at_send.revision,
                revision=header.revision,
            )
            self.position = HistoryHighWaterMark(
                position_at_send.history_number + 1, header.cluster_id, header.revision, header.raft_term
            )
            return
        self.position = replace(
            self.position,
            cluster_id=header.cluster_id,
            revision=max(header.revision, self.position.revision),
            raft_term=max(header.raft_term, self.position.raft_term),
        )
