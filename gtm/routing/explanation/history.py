# SPDX-License-Identifier: Apache-2.0
"""Describes a cluster's past in a service's ledger, and the service's next scheduled change."""

from datetime import UTC, datetime

from gtm.health.rotation_status import AccessPath
from gtm.model.document import GlobalService
from gtm.model.geography.areas import abbreviate_areas
from gtm.model.ids import ServiceKey
from gtm.model.persistent_map import Map
from gtm.model.plan import Source
from gtm.model.syntax.humanize import humanize_duration
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from gtm.routing.inputs.service import ServiceInputs, ledger_key
from gtm.routing.simulation.plan_diff import compare_plans


def describe_ledger(service: ServiceInputs, cluster_name: str, world: World) -> list[str]:
    """Return one phrase for each entry. A cluster that has only targets has no listeners to name."""

    def age(since: float) -> str:
        return humanize_duration(world.calendar.age_s(since, world.clock))

    ledger, texts = service.ledger, []
    has_listeners = not service.cluster_views[cluster_name].is_agentless
    for access in AccessPath if has_listeners else (AccessPath.PUBLIC,):
        key, listener = ledger_key(cluster_name, access), f"{access} " if has_listeners else ""
        if key in ledger.out:
            reason = f": {ledger.out[key].reason}" if has_listeners else ""
            texts.append(f"{listener}out of rotation for {age(ledger.out[key].at)}{reason}")
        if key in ledger.returned:
            texts.append(f"{listener}recovered {age(ledger.return_time(key))} ago")
        if key in ledger.held:
            texts.append(f"{listener}ramp paused at {ledger.held[key]} %")
        if key in ledger.drains:
            texts.append(f"{listener}drained for {age(ledger.drains[key][0])}")
    if cluster_name in ledger.declined:
        texts.append(f"fell below half healthy {age(ledger.declined[cluster_name])} ago")
    if cluster_name in (ledger.failing_requests or ()):
        texts.append("failed at least 90 % of its requests while its checks failed")
    return texts


def describe_change_time(world: World, change_at: float, now: float) -> str:
    """For example `in 40 s, at 00:17:20 UTC`."""
    clock = datetime.fromtimestamp(world.calendar.unix_time(change_at) % 86400, UTC)
    return f"in {change_at - now:.0f} s, at {clock:%H:%M:%S} UTC"


def describe_next_shares(world: World, key: ServiceKey, change_at: float, source: Source | None) -> list[str]:
    """Describe the shares that change by `change_at`, planning only this service and its group."""
    group = world.global_services()[key].spec.group
    documents = {
        name: resource
        for name, resource in world.documents.items()
        if not isinstance(resource, GlobalService)
        or resource.service == key
        or (group is not None and resource.spec.group == group)
    }
    reduced_world = world.evolve(documents=Map(documents))
    later_plan = compute_plan(reduced_world.evolve(clock=change_at))[0]
    sources_by_change: dict[str, list[str]] = {}
    for change in compare_plans(compute_plan(reduced_world)[0], later_plan).shares:
        if change.service == str(key) and (source is None or change.source == str(source)):
            text = f"{change.cluster} {change.before} to {change.after} %"
            sources_by_change.setdefault(text, []).append(change.source)
    return [f"{text} for {abbreviate_areas(sources)}" for text, sources in sources_by_change.items()]
