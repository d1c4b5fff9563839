# SPDX-License-Identifier: Apache-2.0
"""The `routing.waitPeriod` safety check, which spaces out overrides of different clusters.

While traffic settles after an override, no other cluster may be overridden. The same cluster can be corrected
immediately. A caller that forces an override must record the reason.
"""

from collections.abc import Iterator, Sequence

from gtm.health.overrides import is_unexpired
from gtm.model.outlook import ShareChange
from gtm.model.override import DRILL_PREFIX, ClearedOverrides, Override
from gtm.model.syntax.humanize import humanize_duration
from gtm.model.syntax.quantity import render_duration
from gtm.model.world import World
from gtm.routing.simulation.plan_diff import compare_worlds
from gtm.routing.simulation.scenarios import settle_ledgers, with_only_override_changes

OverrideWaitByService = dict[str, tuple[float, str]]
"""The remaining wait in seconds and a description of the last override, by service."""


def check_wait(
    world: World, ended_override_ids: Sequence[str], added_overrides: Sequence[Override]
) -> list[str]:
    """Return why these override ids cannot be ended, or others added, yet. An empty list means they can.

    A change is rejected if, within a service's waitPeriod, it moves that service's traffic to or from a
    cluster that was not just overridden. Changes made together count as one.
    """
    ended_overrides = [world.overrides[name] for name in ended_override_ids if name in world.overrides]
    changed = [override for override in ended_overrides if is_unexpired(override, world.clock)] + list(
        added_overrides
    )
    waits: OverrideWaitByService = {}
    for service, period_s in _periods(world):
        changed_clusters = {override.cluster for override in changed if override.service in ("", service)}
        last_change_at = _recent_overrides(world, service, period_s)
        if last_change_at and not changed_clusters <= last_change_at.keys():
            waits[service] = _remaining_wait(world, last_change_at, period_s)
    if not waits:
        return []
    changes_by_service: dict[str, list[ShareChange]] = {}
    for share in compare_worlds(
        settle_ledgers(world), with_only_override_changes(world, ended_override_ids, added_overrides)
    ).shares:
        if share.service in waits:
            changes_by_service.setdefault(share.service, []).append(share)
    return _rejections({service: waits[service] for service in changes_by_service}, changes_by_service)


def check_drill_wait(world: World, only_service: str = "") -> list[str]:
    """Return why a drill, or a rollout of the service `only_service`, must wait: an override was changed
    recently.
    """
    waits = {
        service: _remaining_wait(world, last_change_at, period_s)
        for service, period_s in _periods(world)
        if only_service in ("", service) and (last_change_at := _recent_overrides(world, service, period_s))
    }
    return _rejections(waits, {})


def override_end_records(world: World, ended_override_ids: Sequence[str]) -> dict[str, ClearedOverrides]:
    """Return, by cluster, the end times to record for these overrides. Drill overrides are ignored."""
    end_times: dict[str, dict[str, float]] = {}
    for name in ended_override_ids:
        override = world.overrides.get(name)
        if override is None or name.startswith(DRILL_PREFIX):
            continue
        cluster, expires_at = override.cluster, override.expires_at
        times_by_service = end_times.setdefault(
            cluster, dict(world.cleared.get(cluster, ClearedOverrides()).at)
        )
        ended_at = world.clock if expires_at is None else min(world.clock, expires_at)
        times_by_service[override.service] = max(ended_at, times_by_service.get(override.service, 0.0))
    return {cluster: ClearedOverrides(at=times_by_service) for cluster, times_by_service in end_times.items()}


def override_restore_records(
    world: World, restored_overrides: Sequence[Override]
) -> dict[str, ClearedOverrides]:
    """Return, by cluster, records that these restored overrides took effect now, whatever their age."""
    records: dict[str, ClearedOverrides] = {}
    for override in restored_overrides:
        record = records.get(override.cluster, world.cleared.get(override.cluster, ClearedOverrides()))
        records[override.cluster] = ClearedOverrides(at={**record.at, override.service: world.clock})
    return records


def _periods(world: World) -> Iterator[tuple[str, float]]:
    for key, resource in world.global_services().items():
        if resource.spec.routing.wait_period:
            yield str(key), resource.spec.routing.wait_period


def _recent_overrides(world: World, service: str, within_s: float) -> dict[str, float]:
    """Return when each cluster last had an override of this service set, removed or expire, within
    `within_s`.

    Existing overrides carry their own times. `world.cleared` holds the times of removed ones.
    """
    times = [
        (cluster, record.at.get(scope, 0.0))
        for cluster, record in world.cleared.items()
        for scope in ("", service)
    ]
    for name, override in world.overrides.items():
        if override.service in ("", service) and not name.startswith(DRILL_PREFIX):
            times.append((override.cluster, override.created_at))
            if override.expires_at is not None and not is_unexpired(override, world.clock):
                times.append((override.cluster, override.expires_at))
    last_change_at: dict[str, float] = {}
    for cluster, at in times:
        if at and world.clock - at < within_s:
            last_change_at[cluster] = max(at, last_change_at.get(cluster, 0.0))
    return last_change_at


def _remaining_wait(
    world: World, overridden_at_by_cluster: dict[str, float], period_s: float
) -> tuple[float, str]:
    cluster = max(overridden_at_by_cluster, key=lambda name: (overridden_at_by_cluster[name], name))
    elapsed_s = max(0.0, world.clock - overridden_at_by_cluster[cluster])
    reason = (
        f"{cluster} was switched {humanize_duration(elapsed_s)} ago, its waitPeriod is "
        f"{render_duration(period_s)}"
    )
    return period_s - elapsed_s, reason


def _rejections(waits: OverrideWaitByService, changes_by_service: dict[str, list[ShareChange]]) -> list[str]:
    """Return one message, about the service with the longest wait."""
    if not waits:
        return []
    service = max(waits, key=lambda name: (waits[name][0], name))
    remaining_s, reason = waits[service]
    others = f" (and {len(waits) - 1} other services)" if len(waits) > 1 else ""
    text = f"{service}{others}: wait {humanize_duration(remaining_s)} more: {reason}"
    shares = changes_by_service.get(service, [])
    if shares:
        source = shares[0].source
        changes = [
            f"{change.cluster} {change.before} -> {change.after} %"
            for change in shares
            if change.source == source
        ]
        text += f"; forecast for {source}: {', '.join(changes)}"
    return [text]
