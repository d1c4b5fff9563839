# SPDX-License-Identifier: Apache-2.0
"""Turns one witness's probe results into votes, with rise and fall thresholds for each gateway listener.

The published record changes only when a listener's health changes, a gateway is added or removed, or the
round-trip time leaves its tolerance band. A stable fleet therefore writes no votes.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from gtm.health.hysteresis import ProbeState, ProbeTable, RiseFallThresholds
from gtm.model.ids import Side
from gtm.model.vote import GatewayReachability, Vantage

RTT_TOLERANCE_FRACTION = 0.2
RTT_TOLERANCE_MS = 5.0
RTT_WINDOW_ROUNDS = 10
"""The round-trip time is the minimum over this many rounds, so that a busy host does not look distant."""


@dataclass(frozen=True, slots=True)
class WitnessProbeResult:
    """The result of one probe. The round-trip time excludes handshakes.

    A tentative failure counts only if the target has responded before. A local error, such
    as a lack of file descriptors, says nothing about the target.
    """

    ok: bool
    round_trip_ms: float | None = None
    failure_reason: str = ""
    is_ignored_until_first_reply: bool = False
    is_local_error: bool = False


ProbeResultByListener = Mapping[tuple[str, Side], WitnessProbeResult]
"""One cluster's probe results for one round, keyed by gateway and listener."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterProbeTally:
    """One witness's accumulated probe state for one cluster."""

    listener_states: ProbeTable[Side, bool] = field(default_factory=ProbeTable)
    changed_round_by_gateway: Mapping[str, int] = field(default_factory=dict)
    recent_rtts_ms: tuple[float, ...] = ()
    published_rtt_ms: float | None = None

    @property
    def round_trip_ms(self) -> float | None:
        """The minimum recent round-trip time, or None before the first response."""
        return min(self.recent_rtts_ms, default=None)

    @property
    def vantage(self) -> Vantage:
        """The record to publish."""
        return Vantage(
            gateways={
                gateway: GatewayReachability(
                    ingress=self.listener_states[gateway, Side.INGRESS].up,
                    public=self.listener_states[gateway, Side.PUBLIC].up,
                    changed_round=self.changed_round_by_gateway[gateway],
                )
                for gateway in sorted(self.changed_round_by_gateway)
            },
            round_trip_ms=self.published_rtt_ms,
        )


def restore_tally(vantage: Vantage) -> ClusterProbeTally:
    """Rebuild a tally from a published record, so that votes survive a restart."""
    return ClusterProbeTally(
        listener_states=ProbeTable(
            ((gateway, side), ProbeState(up))
            for gateway, reachability in vantage.gateways.items()
            for side, up in ((Side.INGRESS, reachability.ingress), (Side.PUBLIC, reachability.public))
            if up is not None
        ),
        changed_round_by_gateway={
            gateway: reachability.changed_round for gateway, reachability in vantage.gateways.items()
        },
        published_rtt_ms=vantage.round_trip_ms,
    )


def apply_probe_round(
    tally: ClusterProbeTally,
    gateway_listener_pairs: Collection[tuple[str, Side]],
    results: ProbeResultByListener,
    round_number: int,
    thresholds: RiseFallThresholds,
) -> ClusterProbeTally:
    """Return the tally after one more round.

    An offered listener that could not be probed keeps its state. Listeners not in `gateway_listener_pairs`
    are dropped.
    """
    before = tally.listener_states
    states = ProbeTable[Side, bool]((key, before[key]) for key in gateway_listener_pairs if key in before)
    for key, result in results.items():
        counts = result.ok or not result.is_ignored_until_first_reply or before[key].up is not None
        if counts and key in gateway_listener_pairs:
            states.record(key, result.ok, thresholds)
    changed = {
        gateway: round_number
        if gateway not in tally.changed_round_by_gateway
        or any(before[gateway, side].up != states[gateway, side].up for side in Side)
        else tally.changed_round_by_gateway[gateway]
        for gateway in sorted({gateway for gateway, _ in states})
    }
    recent = (*tally.recent_rtts_ms, *_round_trip(results))[-RTT_WINDOW_ROUNDS:]
    return replace(
        tally,
        listener_states=states,
        changed_round_by_gateway=changed,
        recent_rtts_ms=recent,
        published_rtt_ms=_apply_rtt_tolerance(tally.published_rtt_ms, min(recent, default=None)),
    )


def _round_trip(results: ProbeResultByListener) -> tuple[float, ...]:
    """Return this round's round-trip time to the nearest gateway, or an empty tuple if none responded."""
    times = [
        outcome.round_trip_ms
        for (_, side), outcome in results.items()
        if side is Side.INGRESS and outcome.ok and outcome.round_trip_ms is not None
    ]
    return (min(times),) if times else ()


def _apply_rtt_tolerance(published_ms: float | None, measured_ms: float | None) -> float | None:
    if measured_ms is None:
        return published_ms
    if published_ms is not None and abs(measured_ms - published_ms) <= max(
        RTT_TOLERANCE_FRACTION * published_ms, RTT_TOLERANCE_MS
    ):
        return published_ms
    return round(measured_ms, 1)
