# SPDX-License-Identifier: Apache-2.0
"""An `on_world` callback that tests can wait on."""

import asyncio
from collections.abc import Callable

from gtm.model.world import World


class Seen:
    """Remembers the last world and all changed keys; `until` waits for a world that satisfies a condition."""

    def __init__(self) -> None:
        self.world = World()
        self.changed: frozenset[str] = frozenset()
        self.last_changed: frozenset[str] = frozenset()
        self.calls = 0
        self._updated = asyncio.Event()

    def __call__(self, world: World, changed: frozenset[str]) -> None:
        self.world, self.last_changed = world, changed
        self.changed |= changed
        self.calls += 1
        self._updated.set()

    async def until(self, condition: Callable[[World], bool], deadline_s: float = 90.0) -> World:
        """The first reported world that satisfies the condition; raises TimeoutError after the deadline."""
        async with asyncio.timeout(deadline_s):
            while not (self.calls and condition(self.world)):
                self._updated.clear()
                await self._updated.wait()
        return self.world
