# SPDX-License-Identifier: Apache-2.0
"""Remembers which Envoys may have an open gate, because an Envoy keeps serving without its agent."""

import asyncio
from pathlib import Path

import msgspec
import structlog

from gtm.runtime.files.atomic import replace_file

_log = structlog.get_logger()


class OpenReplicas:
    """Node IDs by service, saved across restarts."""

    def __init__(self, state_dir: Path) -> None:
        self._path = state_dir / "open-replicas.json"
        self._unsaved = asyncio.Event()
        self.by_service: dict[str, frozenset[str]] = {}
        try:
            self.by_service = msgspec.json.decode(self._path.read_bytes(), type=dict[str, frozenset[str]])
        except FileNotFoundError:
            pass
        except (OSError, msgspec.MsgspecError, UnicodeDecodeError) as error:
            _log.error("open_replicas_unreadable", path=str(self._path), reason=str(error))

    def replace(self, by_service: dict[str, frozenset[str]]) -> None:
        if by_service != self.by_service:
            self.by_service = by_service
            self._unsaved.set()

    async def run(self) -> None:
        """Save each change until cancelled."""
        while True:
            await self._unsaved.wait()
            self._unsaved.clear()
            await asyncio.to_thread(self._save)

    def _save(self) -> None:
        try:
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            replace_file(self._path, msgspec.json.encode(self.by_service), 0o600)
        except OSError as error:
            _log.error("open_replicas_not_saved", reason=str(error))
