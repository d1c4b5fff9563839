# SPDX-License-Identifier: Apache-2.0
"""Returns a healthy cluster to its full share without a ramp, when a drill aborts because a survivor failed.

It only removes ledger entries, so managers of every release compute the same plan from the result.
"""

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from gtm.health.fleet import view_fleet
from gtm.model.ids import ServiceKey
from gtm.model.ledger import ServiceLedger
from gtm.model.override import Override
from gtm.model.world import World
from gtm.routing.eligibility import DELIBERATE_ABSENCES, build_candidates
from gtm.routing.inputs.service import ServiceInputs, all_service_inputs
from gtm.routing.shares.failover_groups import with_group_members

PathsByService = Mapping[ServiceKey, Collection[str]]
"""Keys of a service's ledger, as `<cluster>/<access>`."""


def without_overrides_of(world: World, drill_id: str) -> World:
    overrides = world.overrides
    for name in [name for name in overrides if name.startswith(drill_id)]:
        overrides = overrides.delete(name)
    return world.evolve(overrides=overrides)


def paths_to_return(world: World, faults: Collection[Override], since: float) -> PathsByService:
    """Return the paths that only the drill's `faults` keep from their share. `world` must omit the faults.

    A path that was out of rotation before plan time `since` had no share to return to.
    """
    resources = world.global_services()
    paths: dict[ServiceKey, set[str]] = {}
    for cluster in {fault.cluster for fault in faults}:
        names = {fault.service for fault in faults if fault.cluster == cluster}
        named = [key for key in resources if "" in names or str(key) in names]
        for service in _inputs(world, with_group_members(named, resources, resources)):
            out = service.ledger.out
            paths.setdefault(service.key, set()).update(
                path
                for path in _returnable_paths(service)
                if path.partition("/")[0] == cluster and (path not in out or out[path].at >= since)
            )
    return {key: found for key, found in paths.items() if found}


def ledgers_after_return(world: World, paths: PathsByService) -> dict[ServiceKey, ServiceLedger]:
    """Return the ledgers that change. Health is evaluated again, because `world` may be newer."""
    ledgers = {}
    for service in _inputs(world, paths):
        old, ended = service.ledger, _returnable_paths(service).intersection(paths[service.key])
        new = replace(
            old,
            out={path: absence for path, absence in old.out.items() if path not in ended},
            drains={path: schedule for path, schedule in old.drains.items() if path not in ended},
            returned={path: at for path, at in old.returned.items() if path not in ended},
        )
        if new != old:
            ledgers[service.key] = new
    return ledgers


def _inputs(world: World, services: Iterable[ServiceKey]) -> tuple[ServiceInputs, ...]:
    others = {str(key) for key in world.global_services().keys() - set(services)}
    return all_service_inputs(world, view_fleet(world), others)


def _returnable_paths(service: ServiceInputs) -> set[str]:
    """Return the paths that are known to be healthy, and neither await a failback nor have another drain."""
    paths = set()
    for candidate in build_candidates(service).values():
        absence = service.ledger.out.get(candidate.cluster_access)
        if (
            candidate.rotation_status.is_in_rotation
            and service.view(candidate.cluster, candidate.access).ramps_paused_at is None
            and not service.overrides_for(candidate.cluster, candidate.access).drains
            and (absence is None or absence.reason in DELIBERATE_ABSENCES)
        ):
            paths.add(candidate.cluster_access)
    return paths
