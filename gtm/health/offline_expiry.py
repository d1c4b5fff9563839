# SPDX-License-Identifier: Apache-2.0
"""Expires drill overrides by the local monotonic clock while the store is unreachable.

Plan time is frozen during such an outage, so operators' overrides stay in effect.
"""

from gtm.health.overrides import is_unexpired
from gtm.model.override import DRILL_PREFIX, Override
from gtm.model.world import World


class OfflineExpiry:
    """Tracks how long the store has been unreachable. Call `observe` periodically."""

    def __init__(self) -> None:
        self._disconnected_at_s: float | None = None
        self._expired: dict[str, Override] = {}

    def observe(self, world: World, monotonic_s: float, is_etcd_connected: bool) -> World | None:
        """Return the state without drill overrides that expired during the outage, or None if none did."""
        if is_etcd_connected:
            self._disconnected_at_s = None
            return None
        if self._disconnected_at_s is None:
            self._disconnected_at_s = monotonic_s
        estimated_plan_time = world.clock + monotonic_s - self._disconnected_at_s
        expired = {
            name: override
            for name, override in world.overrides.items()
            if name.startswith(DRILL_PREFIX)
            and override.expires_at is not None
            and override.expires_at <= estimated_plan_time
        }
        self._expired |= expired
        return self.without_expired(world) if expired else None

    def without_expired(self, world: World) -> World:
        """Keep expired drill overrides from returning with etcd, until plan time has expired them too."""
        for name, override in list(self._expired.items()):
            if world.overrides.get(name) == override:
                world = world.evolve(overrides=world.overrides.delete(name))
            if not is_unexpired(override, world.clock) and self._disconnected_at_s is None:
                del self._expired[name]
        return world
