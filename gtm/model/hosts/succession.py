# SPDX-License-Identifier: Apache-2.0
"""Decides whether a host can move to its successor's service yet. Pure, and independent of the clock.

Health, overrides and failbacks belong to a service, so they do not move with a host. The move therefore waits
until it neither takes a healthy cluster out of DNS nor puts one back.
"""

from collections.abc import Iterator

from gtm.model.document import GlobalService
from gtm.model.ids import ClusterName, DocumentKey, ServiceKey
from gtm.model.ledger import ServiceLedger
from gtm.model.override import Action, Override, scope_flag
from gtm.model.world import World


def move_obstacles(world: World, owner: ServiceKey, successor: ServiceKey) -> Iterator[str]:
    """Yield each condition that the move waits for, as the end of "it moves when …"."""
    old, new = (_healthy_clusters(world, key) for key in (owner, successor))
    if missing := sorted(old - new):
        yield f"{successor} has a healthy endpoint and an address in {', '.join(missing)}"
    elif not new:
        yield f"{successor} has a healthy endpoint and an address"
    repeated = _overrides(world, successor)
    for effect, override in _overrides(world, owner).items():
        if effect not in repeated:
            verb = "undrain" if override.action is Action.DRAIN else "override clear"
            yield (
                f"the {override.action} of {override.cluster} for {owner} ends (set the same override for "
                f"{successor}, or run `gtm {verb} {override.cluster} {scope_flag(override.service)}`)"
            )
    for cluster in sorted(old & new):
        behind = [key for key in (owner, successor) if not _has_full_share(world, key, cluster)]
        if len(behind) == 1:
            yield f"{cluster} is fully back in rotation for {behind[0]} (see `gtm explain {behind[0]}`)"


def _healthy_clusters(world: World, key: ServiceKey) -> set[ClusterName]:
    """Return the clusters that have somewhere to send the service's clients."""
    clusters = {
        cluster
        for cluster, report in world.services.get(key, {}).items()
        if report.healthy
        and (report.served.public or not report.hosts)
        and DocumentKey("Cluster", "", cluster) in world.documents
    }
    service = world.documents.get(DocumentKey("GlobalService", *key))
    ledger = world.service_ledgers.get(key, ServiceLedger())
    failed = ledger.out.keys() - ledger.returned.keys()
    targets = service.spec.targets if isinstance(service, GlobalService) else None
    return clusters | {target.cluster for target in targets or () if f"{target.cluster}/public" not in failed}


def _overrides(world: World, key: ServiceKey) -> dict[tuple[object, ...], Override]:
    """Return the overrides of this service alone, by their effect."""
    own = sorted((name, each) for name, each in world.overrides.items() if each.service == str(key))
    return {(each.cluster, each.action, each.weight, each.side): each for _, each in own}


def _has_full_share(world: World, key: ServiceKey, cluster: ClusterName) -> bool:
    ledger, path = world.service_ledgers.get(key, ServiceLedger()), f"{cluster}/public"
    return path not in ledger.out and path not in ledger.returned
