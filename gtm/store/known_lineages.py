# SPDX-License-Identifier: Apache-2.0
"""Remembers the lineages that a process has heard of, across restarts. IO."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Protocol, runtime_checkable

import msgspec
import structlog
from msgspec.structs import replace

from gtm.model.lineage import Lineage, latest_lineages
from gtm.runtime.files.atomic import replacing, sync_to_disk, write_file
from gtm.store.protocol import Listing

_log = structlog.get_logger()


class _Saved(msgspec.Struct, frozen=True, kw_only=True):
    latest: tuple[Lineage, ...] = ()
    followed: Lineage = Lineage()
    members: frozenset[str] = frozenset()


class KnownLineages:
    """The lineages that this process knows. With a `state_dir`, they are saved in its file `lineage`."""

    def __init__(self, state_dir: Path | None = None) -> None:
        self._path = state_dir / "lineage" if state_dir else None
        self._state = self._saved = self._load()
        self.restored: Lineage | None = None
        """The lineage that a store shows after a wipe or restore, until a planner records a new lineage."""

    @property
    def latest(self) -> tuple[Lineage, ...]:
        """The lineages that no other supersedes."""
        return self._state.latest

    @property
    def followed(self) -> Lineage:
        """The lineage of the store that this process uses."""
        return self._state.followed

    @property
    def members(self) -> frozenset[str]:
        """The peer URLs of the etcd members that have served the followed lineage."""
        return self._state.members

    def is_superseded(self, lineage: Lineage) -> bool:
        return any(other.supersedes(lineage) for other in self.latest)

    def rivals_of(self, lineage: Lineage) -> tuple[Lineage, ...]:
        return tuple(other for other in self.latest if other.conflicts_with(lineage))

    def rejection(self, lineage: Lineage) -> str:
        """Return why this process must not use state of this lineage, or "" if it may."""
        for other in self.latest:
            if other.supersedes(lineage):
                if other.takeover and other.takeover != lineage.takeover:
                    return f"its data was superseded when site {other.takeover.site} took over"
                return "its data was superseded by a restore"
        if lineage.takeover and lineage.conflicts_with(self.followed):
            return f"its data belongs to a conflicting takeover by site {lineage.takeover.site}"
        return ""

    def learn(self, lineages: Iterable[Lineage]) -> None:
        """Add lineages from etcd or from an authenticated manager."""
        latest = latest_lineages((*lineages, *self.latest))
        if latest != self.latest:
            _log.warning("store_lineage_learned", ids=[lineage.id for lineage in latest])
            self._state = replace(self._state, latest=latest)
            self.restored = None
        self._save()

    def follow(self, lineage: Lineage, member: str = "") -> None:
        """Record that this process uses a store of this lineage, unless the lineage is rejected."""
        self.learn([lineage])
        if not lineage.id or self.rejection(lineage):
            return
        members = self.members if lineage == self.followed else frozenset[str]()
        self._state = replace(
            self._state, followed=lineage, members=members | {member} if member else members
        )
        self._save()

    def _load(self) -> _Saved:
        try:
            return msgspec.json.decode(self._path.read_bytes(), type=_Saved) if self._path else _Saved()
        except FileNotFoundError:
            return _Saved()
        except (OSError, msgspec.MsgspecError, UnicodeDecodeError) as error:
            _log.error("saved_lineage_unreadable", path=str(self._path), reason=str(error))
            return _Saved()

    def _save(self) -> None:
        """Write the file if it is out of date. After a failure, the next call tries again."""
        if self._path is None or self._state == self._saved:
            return
        try:
            self._path.parent.mkdir(0o700, parents=True, exist_ok=True)
            with replacing(self._path, "lineage.new") as temporary:
                write_file(temporary, msgspec.json.encode(self._state))
            sync_to_disk(self._path.parent)
        except OSError as error:
            _log.error("lineage_not_saved", path=str(self._path), reason=str(error))
        else:
            self._saved = self._state


@runtime_checkable
class FencedStore(Protocol):
    """The additions of a Store that avoids superseded members (gtm.store.etcd.fenced_store)."""

    lineages: KnownLineages

    @property
    def peer_url(self) -> str:
        """The peer URL of the member that responded last."""
        ...

    async def list_without_quorum(self, prefix: str = "", *, skip_prefixes: Sequence[str] = ()) -> Listing:
        """Return one member's copy, which may be out of date. Raises StoreUnavailable."""
        ...
