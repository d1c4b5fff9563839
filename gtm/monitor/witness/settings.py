# SPDX-License-Identifier: Apache-2.0
"""Witness settings: probe timing, health thresholds, heartbeat interval and lease TTL."""

from dataclasses import dataclass

from gtm.health.hysteresis import RiseFallThresholds
from gtm.settings import sections


@dataclass(frozen=True, slots=True, kw_only=True)
class WitnessTiming:
    """Times are in seconds. The probe timeout is shorter than the interval, so rounds never overlap."""

    probe_interval_s: float = 2.0
    probe_timeout_s: float = 1.5
    unhealthy_threshold: int = 3
    healthy_threshold: int = 5
    lease_ttl_s: int = 15
    heartbeat_interval_s: float = 5.0
    keep_inherited_votes_s: float = 30.0
    """How long a starting witness keeps votes on services that it does not check, while it loads state."""

    @property
    def thresholds(self) -> RiseFallThresholds:
        """The consecutive failures or successes that change a listener's health."""
        return RiseFallThresholds(rise=self.healthy_threshold, fall=self.unhealthy_threshold)


def witness_timing(settings: sections.WitnessSettings) -> WitnessTiming:
    return WitnessTiming(
        probe_interval_s=settings.probe.interval,
        probe_timeout_s=settings.probe.timeout,
        unhealthy_threshold=settings.probe.fall,
        healthy_threshold=settings.probe.rise,
        lease_ttl_s=int(settings.lease),
        heartbeat_interval_s=settings.heartbeat,
    )
