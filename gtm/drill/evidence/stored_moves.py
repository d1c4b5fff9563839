# SPDX-License-Identifier: Apache-2.0
"""Reads the forecast moves from a drill's state, or infers them if the stored forecast lacks them."""

from collections.abc import Collection, Mapping

import msgspec
from msgspec.structs import replace

from gtm.drill.evidence.moves import (
    CALLERS,
    CLIENTS,
    LAB_SOURCES,
    ServiceMove,
    SharesOfSources,
    describe_move,
    faulted_sites,
    named_services,
    switches_over,
)
from gtm.drill.records import State
from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import DrainFault, WithdrawFault
from gtm.model.impact import StaleAnswers
from gtm.model.route_key import RouteKey

_UNKNOWN_SITE = "another site"
_SharesByLabel = Mapping[str, Mapping[str, int]]


class ExpectedMoves(msgspec.Struct, frozen=True):
    """The fields of `gtm.drill.expected_effect.Forecast` that the verdict needs."""

    moves: dict[str, ServiceMove]
    moved_services: tuple[str, ...]


class _OlderForecast(msgspec.Struct, frozen=True):
    shares: dict[str, dict[str, int]] = {}
    stale: tuple[StaleAnswers, ...] = ()


def expected_moves(
    spec: DrillPlanSpec, state: State, shares_before: _SharesByLabel, sampled_services: Collection[str]
) -> ExpectedMoves:
    if "moves" in state.forecast:
        return msgspec.convert(state.forecast, type=ExpectedMoves)
    forecast = msgspec.convert(state.forecast, type=_OlderForecast)
    shares_after = _by_service(forecast.shares)
    watched = {service for service in sampled_services if not (state.lab and service in LAB_SOURCES)}
    watched |= set() if switches_over(spec) else named_services(spec)
    moves = {}
    for service, before in _by_service(shares_before).items():
        after = shares_after.get(service) or _after_overrides(spec, service, before)
        gateways = [source.removeprefix(CALLERS) for source in before if source.startswith(CALLERS)]
        move = describe_move(before, after, faulted_sites(spec), gateways)
        if move.requests or move.answers:
            ttl_s = max((answers.after_s for answers in forecast.stale), default=0.0)
            moves[service] = replace(move, ttl_s=ttl_s, needs_evidence=service in watched)
    return ExpectedMoves(moves, tuple(moves))


def _by_service(shares: _SharesByLabel) -> dict[str, dict[str, Mapping[str, int]]]:
    services: dict[str, dict[str, Mapping[str, int]]] = {}
    for label, split in shares.items():
        service, source = RouteKey.parse(label)
        services.setdefault(service, {})[source] = split
    return services


def _after_overrides(spec: DrillPlanSpec, service: str, before: SharesOfSources) -> SharesOfSources:
    """Remove the drained and withdrawn sites. The stored forecast of a large fleet has no shares."""
    after = {}
    for source, split in before.items():
        side = "public" if source.startswith(CLIENTS) else "ingress"
        removed = {
            fault.cluster
            for fault in (action.provider for action in spec.method)
            if isinstance(fault, DrainFault | WithdrawFault)
            and fault.service in {"", service}
            and getattr(fault, "side", None) in {None, side}
            and not (getattr(fault, "side", None) and source == f"{CALLERS}{fault.cluster}")
        }
        kept = {site: percent for site, percent in split.items() if site not in removed}
        kept = kept or {_UNKNOWN_SITE: 100}
        after[source] = {site: 100 * percent / sum(kept.values()) for site, percent in kept.items()}
    return after
