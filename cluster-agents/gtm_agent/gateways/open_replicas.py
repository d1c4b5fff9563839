# SPDX-License-Identifier: Apache-2.0
"""Remembers which Envoys may have an open gate, because an Envoy keeps serving without its agent."""

import asyncio
from pathlib import Path

from gtm_agent.saved_file import json_file


class OpenReplicas:
    """Node IDs by service, saved across restarts."""

    def __init__(self, state_dir: Path) -> None:
        self._file = json_file(state_dir / "open-replicas.json", dict[str, frozenset[str]])
        self._unsaved = asyncio.Event()
        self.by_service = self._file.load() or {}

    def replace(self, by_service: dict[str, frozenset[str]]) -> None:
        if by_service != self.by_service:
            self.by_service = by_service
            self._unsaved.set()

    async def run(self) -> None:
        """Save each change until cancelled."""
        await self._file.follow(self._unsaved, lambda: self.by_service)
