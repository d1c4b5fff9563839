# SPDX-License-Identifier: Apache-2.0
"""Compares two plans and returns the differences as decision log entries. Pure.

A service whose plan is the same object is skipped, so one change among thousands of services is cheap.
"""

from collections.abc import Iterator, Mapping
from enum import StrEnum

import msgspec

from gtm.model.changes import changed_keys
from gtm.model.override import Override
from gtm.model.plan import ClusterVerdict, Exclusion, Fallback, Route, RoutingPlan, ServicePlan, Target
from gtm.model.world import World


class Kind(StrEnum):
    """The kind of a decision log entry."""

    SHARES = "shares"
    """A source's traffic split for a service changed."""
    HEALTH = "health"
    """A cluster's liveness, listeners or healthy endpoint count changed."""
    INTENT = "intent"
    """An override was set or removed."""


class Decision(msgspec.Struct, frozen=True, kw_only=True):
    """One change between two plans."""

    kind: Kind
    """The kind of change."""
    subject: str
    """A service (`namespace/name`), or a cluster."""
    sources: tuple[str, ...] = ()
    """The affected sources, as `clients:<locality>` or `cluster:<name>`."""
    before: dict[str, int | str] = {}
    """The previous values by cluster: percentages for `shares`, text for the other kinds."""
    after: dict[str, int | str] = {}
    """The new values, in the same format as `before`."""
    reason: str = ""
    """The reason for the change."""


def decisions_between(before: tuple[World, RoutingPlan], after: tuple[World, RoutingPlan]) -> list[Decision]:
    """Return all differences: overrides first, then health, then traffic splits."""
    (old_world, old), (new_world, new) = before, after
    found = list(_intent(old_world.overrides, new_world.overrides))
    for name in sorted(changed_keys(new.clusters, old.clusters)):
        found += _liveness(name, old.clusters.get(name), new.clusters.get(name))
    shares: list[Decision] = []
    for name in sorted(changed_keys(new.services, old.services)):
        was, now = old.services.get(name), new.services.get(name)
        found += _health(name, was, now)
        shares += _shares(name, was, now)
    return found + shares


def _intent(old: Mapping[str, Override], new: Mapping[str, Override]) -> Iterator[Decision]:
    for override_id in sorted(set(old) ^ set(new)):
        override = new.get(override_id) or old[override_id]
        what: dict[str, int | str] = {override.cluster: override.action.value}
        yield Decision(
            kind=Kind.INTENT,
            subject=override.service or override.cluster,
            before={} if override_id in new else what,
            after=what if override_id in new else {},
            reason=f"{override.owner}: {override.reason}" if override_id in new else "removed or expired",
        )


def _liveness(name: str, old: ClusterVerdict | None, new: ClusterVerdict | None) -> Iterator[Decision]:
    was, now = _liveness_text(old), _liveness_text(new)
    if was != now:
        before: dict[str, int | str] = {name: was} if was else {}
        yield Decision(kind=Kind.HEALTH, subject=name, before=before, after={name: now} if now else {})


def _liveness_text(verdict: ClusterVerdict | None) -> str:
    if verdict is None:
        return ""
    outs = [f"{side} unreachable" for side in verdict.sides_out]
    links = [f"not reached from {name}" for name in verdict.links_down]
    return ", ".join([verdict.liveness.value, *outs, *links])


def _health(service: str, old: ServicePlan | None, new: ServicePlan | None) -> Iterator[Decision]:
    was, now = _counts(old), _counts(new)
    moved = sorted(name for name in was.keys() | now.keys() if was.get(name) != now.get(name))
    if moved:
        yield Decision(
            kind=Kind.HEALTH,
            subject=service,
            before={name: was[name] for name in moved if name in was},
            after={name: now[name] for name in moved if name in now},
        )


def _counts(plan: ServicePlan | None) -> dict[str, int | str]:
    parts = plan.clusters if plan else {}
    return {name: f"{part.healthy} of {part.total} healthy" for name, part in parts.items()}


def _shares(service: str, old: ServicePlan | None, new: ServicePlan | None) -> list[Decision]:
    """Return one entry for all sources that change in the same way, so that one failure is one line."""
    was = {str(route.source): route for route in old.routes} if old else {}
    now = {str(route.source): route for route in new.routes} if new else {}
    alike: dict[tuple[object, ...], list[str]] = {}
    made: dict[tuple[object, ...], Decision] = {}
    for source in sorted(was.keys() | now.keys()):
        before, after = _targets(was.get(source)), _targets(now.get(source))
        if before == after:
            continue
        reason = _change_reason(before, after, now.get(source))
        key = (tuple(before.items()), tuple(after.items()), reason)
        alike.setdefault(key, []).append(source)
        made[key] = Decision(kind=Kind.SHARES, subject=service, before=before, after=after, reason=reason)
    return [msgspec.structs.replace(made[key], sources=tuple(sources)) for key, sources in alike.items()]


def _targets(route: Route | None) -> dict[str, int | str]:
    return dict(route.weights) if route else {}


def _change_reason(
    before: Mapping[str, int | str], after: Mapping[str, int | str], route: Route | None
) -> str:
    """Return the reasons of the clusters whose share changed, largest loss first."""
    if route is None:
        return "the source was removed"
    every: tuple[Exclusion | Fallback | Target, ...] = (*route.excluded, *route.fallbacks, *route.targets)
    parts = {part.cluster: part for part in every}
    moved = [name for name in parts if before.get(name) != after.get(name)]
    moved.sort(key=lambda name: int(after.get(name, 0)) - int(before.get(name, 0)))
    told = [str(parts[name].because) for name in moved]
    return "; ".join(dict.fromkeys([*told, *([str(route.outcome)] if route.outcome else [])]))
