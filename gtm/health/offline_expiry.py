# SPDX-License-Identifier: Apache-2.0
"""Expires drill overrides by the local monotonic clock while the store is unreachable.

Plan time is frozen during such an outage, so operators' overrides stay in effect.
"""

from gtm.model.override import DRILL_PREFIX
from gtm.model.world import World


class OfflineExpiry:
    """Tracks how long the store has been unreachable. Call `observe` periodically."""

    def __init__(self) -> None:
        self._disconnected_at_s: float | None = None

    def observe(self, world: World, monotonic_s: float, is_etcd_connected: bool) -> World | None:
        """Return the state without drill overrides that expired during the outage, or None if none did."""
        if is_etcd_connected:
            self._disconnected_at_s = None
            return None
        if self._disconnected_at_s is None:
            self._disconnected_at_s = monotonic_s
        estimated_plan_time = world.clock + monotonic_s - self._disconnected_at_s
        expired = [
            name
            for name, override in world.overrides.items()
            if name.startswith(DRILL_PREFIX)
            and override.expires_at is not None
            and override.expires_at <= estimated_plan_time
        ]
        if not expired:
            return None
        overrides = world.overrides
        for name in expired:
            overrides = overrides.delete(name)
        return world.evolve(overrides=overrides)
