# SPDX-License-Identifier: Apache-2.0
"""The effect of a change on callers, as numbers and text. gtm.routing.simulation.impact computes it."""

import msgspec

from gtm.model.ids import Percent, Sentence

CostPerHour = float
"""An hourly cost, in the currency of the RegionTable's prices."""


class StaleAnswers(msgspec.Struct, frozen=True):
    """Outdated DNS answers that resolvers still cache after a change."""

    after_s: float
    """Seconds after the change."""
    percent: float
    """Percent of clients that still have a removed address cached at that time."""


class Moved(msgspec.Struct, frozen=True, kw_only=True):
    """The blast radius: how much of all traffic moves to another cluster."""

    percent: float
    """Percent of all traffic."""
    per_second: float | None = None
    """Requests per second, or None if demand is unknown."""


class Impact(msgspec.Struct, frozen=True, kw_only=True):
    """The effect of a change on callers. Percentages refer to reported requests or, if there are none, to
    equally weighted sources."""

    over_limit: tuple[Sentence, ...] = ()
    """Clusters that would exceed their limit, one sentence each."""
    added_ms: float | None = None
    """Change of the mean round-trip time in milliseconds, or None if unknown."""
    crossing_before: Percent = 0.0
    """Percent of calls that cross clusters before the change."""
    crossing_after: Percent = 0.0
    """Percent of calls that cross clusters after the change."""
    egress_before: CostPerHour | None = None
    """Hourly egress cost before the change, at RegionTable prices, for services with `kilobytesPerRequest`.
    None if unknown."""
    egress_after: CostPerHour | None = None
    """Hourly egress cost after the change."""
    moved: Moved
    stale: tuple[StaleAnswers, ...] = ()
    """How long resolvers keep returning removed addresses."""


def describe_impact(impact: Impact) -> list[tuple[str, str]]:
    """Return (label, text) rows for the traffic moved, added latency, cost and stale DNS answers."""
    moved = impact.moved
    basis = "sources, weighted equally because no request rates are reported"
    if moved.per_second is not None:
        basis = f"all traffic ({moved.per_second:g}/s)"
    rows = [("moves", f"{moved.percent:g} % of {basis}")]
    if impact.added_ms is not None:
        rows.append(("adds", f"{impact.added_ms:+.1f} ms to the mean round trip"))
    crossing = f"{impact.crossing_before:g} % -> {impact.crossing_after:g} % of calls"
    rows.append(("between clusters", crossing))
    if impact.egress_before is not None and impact.egress_after is not None:
        egress = f"{impact.egress_before:.2f} -> {impact.egress_after:.2f} an hour"
        rows.append(("egress cost", egress))
    if impact.stale:
        stale = ", ".join(f"{answers.percent:g} % after {answers.after_s:g} s" for answers in impact.stale)
        rows.append(("stale DNS answers", stale))
    return rows
