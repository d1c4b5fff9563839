# SPDX-License-Identifier: Apache-2.0
"""Keeps an agent from taking assignments that were planned from a superseded store. IO.

Positions order the assignments of one store only. A superseded store can have the higher epoch.
"""

from collections.abc import Callable

import grpc
import msgspec

from gtm.model.errors import WireError
from gtm.model.ids import Position
from gtm.model.lineage import Lineage
from gtm.store.known_lineages import KnownLineages
from gtm.xds.assignment.placement import SERVICE

LINEAGE = "Lineage"
"""Takes an empty request and returns a `ManagerLineage` as JSON."""


class ManagerLineage(msgspec.Struct, frozen=True, kw_only=True):
    """The lineage of a manager's state, and the latest lineages that the manager knows."""

    followed: Lineage
    latest: tuple[Lineage, ...] = ()
    store_position: Position | None = None
    """After a takeover or restore, the store's position as its quorum confirmed it during the call."""


class LineageCheck:
    """The check of one stream from one manager. Without `lineages`, it accepts every manager."""

    def __init__(self, lineages: KnownLineages | None, get_position: Callable[[], Position | None]) -> None:
        self._lineages = lineages
        self._get_position = get_position
        self._manager: ManagerLineage | None = None
        self._foreign_position: Position | None = None

    async def ask(self, channel: grpc.aio.Channel) -> None:
        """Learn the manager's lineages. Raises AioRpcError and WireError."""
        if self._lineages is None:
            return
        try:
            response = await channel.unary_unary(f"/{SERVICE}/{LINEAGE}")(b"")
            manager = self._manager = msgspec.json.decode(response or b"", type=ManagerLineage)
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.UNIMPLEMENTED:
                return
            raise
        except msgspec.MsgspecError as error:
            raise WireError(f"the manager's lineage is unreadable: {error}") from error
        self._lineages.learn(manager.latest)
        self._lineages.follow(manager.followed)
        position = self._get_position()
        if position and manager.store_position and position > manager.store_position:
            self._foreign_position = position

    @property
    def is_changing_store(self) -> bool:
        """Whether the agent's assignment is ahead of the manager's store, and so came from another store."""
        return self._foreign_position is not None and self._foreign_position == self._get_position()

    def min_position(self) -> Position | None:
        """Return the oldest position to accept. A position that the store never reached sets no limit."""
        if self._manager and self.is_changing_store:
            return Position(self._manager.followed.epoch, 0)
        return self._get_position()

    def rejection(self, position: Position | None = None) -> str:
        """Return why the agent must leave this manager, or "". `position` is that of a new assignment."""
        if self._lineages is None:
            return ""
        if self._manager:
            followed = self._manager.followed
            return "" if followed == self._lineages.restored else self._lineages.rejection(followed)
        # A manager below the minimum version may show only its epoch, and must not undo a takeover.
        epochs = {lineage.epoch for lineage in self._lineages.latest if lineage.takeover}
        if position and epochs and position.epoch not in epochs:
            return f"its epoch {position.epoch} does not belong to the store that took over"
        return ""
