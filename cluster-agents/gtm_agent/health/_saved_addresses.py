# SPDX-License-Identifier: Apache-2.0
"""Keeps lists of addresses in the state directory, so that they survive a restart of the agent."""

import asyncio
from pathlib import Path

from gtm_agent.saved_file import json_file


class SavedAddresses:
    """Addresses by name. Without a `path`, they are only kept in memory."""

    def __init__(self, path: Path | None) -> None:
        self._file = json_file(path, dict[str, tuple[str, ...]]) if path else None
        self._unsaved = asyncio.Event()
        self.by_name: dict[str, tuple[str, ...]] = (self._file.load() if self._file else None) or {}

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
        if self._file:
            await self._file.follow(self._unsaved, lambda: dict(self.by_name))
