# SPDX-License-Identifier: Apache-2.0
"""Keeps lists of addresses in the state directory, so that they survive a restart of the agent."""

import asyncio
from pathlib import Path

import msgspec
import structlog

from gtm.runtime.files.atomic import replace_file

_log = structlog.get_logger()


class SavedAddresses:
    """Addresses by name. Without a `path`, they are only kept in memory."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._unsaved = asyncio.Event()
        self.by_name: dict[str, tuple[str, ...]] = {}
        try:
            if path:
                self.by_name = msgspec.json.decode(path.read_bytes(), type=dict[str, tuple[str, ...]])
        except FileNotFoundError:
            pass
        except (OSError, msgspec.MsgspecError, UnicodeDecodeError) as error:
            _log.error("saved_addresses_unreadable", path=str(path), reason=str(error))

    def get(self, name: str) -> tuple[str, ...]:
        return self.by_name.get(name, ())

    def set(self, name: str, addresses: tuple[str, ...]) -> None:
        """Replace a name's addresses. An empty list removes the name."""
        if addresses == self.get(name):
            return
        if addresses:
            self.by_name[name] = addresses
        else:
            del self.by_name[name]
        self._unsaved.set()

    async def run(self) -> None:
        """Save each change until cancelled."""
        while self._path:
            await self._unsaved.wait()
            self._unsaved.clear()
            await asyncio.to_thread(_save, self._path, msgspec.json.encode(self.by_name))


def _save(path: Path, content: bytes) -> None:
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(path, content, 0o600)
    except OSError as error:
        _log.error("addresses_not_saved", path=str(path), reason=str(error))
