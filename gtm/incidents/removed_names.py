# SPDX-License-Identifier: Apache-2.0
"""Matches the names that left DNS, and that clients still ask for, to the changes that removed them. Pure."""

from collections.abc import Sequence

from gtm.model.ids import DnsName, ServiceKey, ServiceName
from gtm.model.recent_changes import RecentChange
from gtm.model.world import World
from gtm.policy.index.hosts import ANY_HOST, host_covers

_SERVICE = "GlobalService/"


def missed_names(world: World) -> set[DnsName]:
    """Return the removed names for which DNS nodes still get queries."""
    return {name for heartbeat in world.heartbeats.values() for name in heartbeat.removed_names or ()}


def recorded_removals(
    world: World, changes: Sequence[RecentChange]
) -> dict[DnsName, tuple[int, ServiceName]]:
    """Return the audit record that removed each missed name from a service, and that service."""
    missed, services = missed_names(world), world.global_services()

    def still_has(service: ServiceName, host: DnsName) -> bool:
        document = services.get(ServiceKey.parse(service))
        return document is not None and host in document.spec.hosts

    return {
        host: (change.record, service)
        for change in changes
        for host, service in change.previous_hosts
        if host in missed and not still_has(service, host)
    }


def names_removed_by(world: World, change: RecentChange) -> list[DnsName]:
    """Return the missed names that a change may have removed, because its resources provided them before."""
    missed = sorted(missed_names(world)) if change.may_remove_names else []
    if not missed:
        return []
    previous = (ANY_HOST,) if change.previous_names is None else change.previous_names
    if change.undo_request or change.undoes:
        # Its preview lists the lost names, so it need not answer for every name of the fleet.
        previous = (*(name for name in previous if name != ANY_HOST), *change.scope.lost_names)
    # The hosts of a GlobalService replace those that its clusters export.
    exported = [
        host
        for resource in change.resources
        if resource.startswith(_SERVICE)
        for report in world.services.get(ServiceKey.parse(resource.removeprefix(_SERVICE)), {}).values()
        for host in report.hosts
    ]
    patterns = (*previous, *exported)
    return [name for name in missed if any(host_covers(pattern, name) for pattern in patterns)]
