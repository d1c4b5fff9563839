# SPDX-License-Identifier: Apache-2.0
"""Indexes the claims on each host, and finds those that lose to another namespace. See ADR 0054.

The result depends on no clock: a host is released by a ledger write. Only changed hosts are evaluated again.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace

import msgspec

from gtm.model.changes import changed_keys
from gtm.model.hosts.ownership import (
    Claim,
    claims_of,
    covering_wildcard,
    global_service_of,
    next_owner,
    valid_claims,
)
from gtm.model.hosts.zones import ZoneIndex
from gtm.model.ids import DnsName, ServiceKey, ServiceName
from gtm.model.persistent_map import Map
from gtm.model.plan import ServicePlan
from gtm.model.world import World

_FLEET_WIDE_KINDS = frozenset({"Cluster", "DnsZone", "DnsPublication"})


@dataclass(frozen=True, slots=True, kw_only=True)
class HostClaimIndex:
    """The claims of one state. A host's entry in `by_host` is replaced whenever its outcome may change."""

    world: World
    zones: ZoneIndex
    by_service: Map[ServiceKey, dict[DnsName, Claim]] = field(default_factory=Map)
    by_host: Map[DnsName, dict[ServiceKey, Claim]] = field(default_factory=Map)
    foreign_hosts: dict[ServiceName, dict[DnsName, str]] = field(default_factory=dict)
    """For each service, the hosts that it claims in vain, with the namespace that owns each."""

    def valid_claims(self, host: str) -> list[Claim]:
        return valid_claims(self.world, self.zones, host, list(self.by_host.get(host, {}).values()))

    def without_foreign_hosts(self, service: ServiceKey, plan: ServicePlan) -> ServicePlan:
        foreign = self.foreign_hosts[str(service)]
        return msgspec.structs.replace(plan, hosts=tuple(host for host in plan.hosts if host not in foreign))

    def services_changed_since(self, previous: HostClaimIndex | None) -> list[ServiceKey]:
        """Return the services that have lost or gained a contested host."""
        before, after = previous.foreign_hosts if previous else {}, self.foreign_hosts
        names = () if before is after else {*before, *after}
        return [ServiceKey.parse(name) for name in names if before.get(name) != after.get(name)]


def index_host_claims(world: World, previous: HostClaimIndex | None) -> HostClaimIndex:
    """Return the index for a state, reusing the unchanged parts of `previous`."""
    old = previous.world if previous else world
    documents = changed_keys(world.documents, old.documents)
    # The ages of implicit services are computed again for each change, so identity says nothing about them.
    documents.update(
        key
        for key in changed_keys(world.created, old.created)
        if world.created.get(key) != old.created.get(key)
    )
    if previous is None or any(key.kind in _FLEET_WIDE_KINDS for key in documents):
        previous = HostClaimIndex(world=world, zones=ZoneIndex(world))
        edited, reported, owners = set(world.global_services()), set(), set()
    else:
        edited = {ServiceKey(key.namespace, key.name) for key in documents if key.kind == "GlobalService"}
        reported = changed_keys(world.services, old.services)
        owners = changed_keys(world.host_owners, old.host_owners)
    by_service, by_host = previous.by_service.mutate(), previous.by_host.mutate()
    changed_hosts = set(owners)
    for key in edited | reported:
        before = by_service.get(key, {})
        after = claims_of(world, key) if global_service_of(world, key) else {}
        if before == after and key not in edited:
            continue
        by_service[key] = after
        if not after:
            del by_service[key]
        for host in {*before, *after}:
            claims = {other: claim for other, claim in by_host.get(host, {}).items() if other != key}
            by_host[host] = claims | ({key: after[host]} if host in after else {})
            if not by_host[host]:
                del by_host[host]
            changed_hosts.add(host)
    for key in reported | _services_with_changed_rotation(world, old):
        # A move to a successor waits for the health, the overrides and the failbacks of both services.
        for host in [host for host in by_service.get(key, ()) if len(by_host[host]) > 1]:
            by_host[host] = dict(by_host[host])
            changed_hosts.add(host)
    if not changed_hosts:
        return replace(previous, world=world)
    claims_by_host = by_host.finish()
    below = _hosts_below(previous, world, claims_by_host, owners)
    index = HostClaimIndex(
        world=world,
        zones=previous.zones,
        by_service=by_service.finish(),
        by_host=claims_by_host.update({host: dict(claims_by_host[host]) for host in below}),
        foreign_hosts=previous.foreign_hosts,
    )
    return _with_foreign_hosts(index, changed_hosts | below)


def _services_with_changed_rotation(world: World, old: World) -> set[ServiceKey]:
    ids = changed_keys(world.overrides, old.overrides)
    overrides = [state.overrides[name] for state in (world, old) for name in ids if name in state.overrides]
    scoped = {ServiceKey.parse(override.service) for override in overrides if override.service}
    return scoped | changed_keys(world.service_ledgers, old.service_ledgers)


def _hosts_below(
    previous: HostClaimIndex, world: World, claimed_hosts: Iterable[str], changed_owners: Collection[str]
) -> set[str]:
    """Return the hosts whose covering wildcard may have changed with these records."""
    # An ordinary name shields the names below it from a wildcard, so it matters only where one covers it.
    suffixes = tuple(
        name[1:] if name.startswith("*.") else f".{name}"
        for name in changed_owners
        if name.startswith("*.") or covering_wildcard(world, previous.zones, name)
    )
    if not suffixes:
        return set()
    return {host for host in claimed_hosts if host.endswith(suffixes)}


def _with_foreign_hosts(index: HostClaimIndex, changed_hosts: Collection[str]) -> HostClaimIndex:
    if not (index.world.host_owners or index.foreign_hosts):
        return index
    foreign = {
        service: {host: owner for host, owner in hosts.items() if host not in changed_hosts}
        for service, hosts in index.foreign_hosts.items()
    }
    for host in changed_hosts:
        owner = _owning_namespace(index, host)
        for claim in index.valid_claims(host) if owner else ():
            if owner and claim.service.namespace != owner:
                foreign.setdefault(str(claim.service), {})[host] = owner
    foreign = {service: dict(sorted(hosts.items())) for service, hosts in sorted(foreign.items()) if hosts}
    return index if foreign == index.foreign_hosts else replace(index, foreign_hosts=foreign)


def _owning_namespace(index: HostClaimIndex, host: str) -> str | None:
    """Return None for a host that no record covers. DNS then picks the service that will be recorded."""
    world = index.world
    recorded_name = host if host in world.host_owners else covering_wildcard(world, index.zones, host)
    if recorded_name is None:
        return None
    # A handover takes effect before it is recorded, or the host would vanish from DNS in between.
    owner = next_owner(world, index.zones, host, index.valid_claims(host), may_expire=False)
    if owner is None and (wildcard := covering_wildcard(world, index.zones, host)):
        owner = world.host_owners[wildcard]
    return owner.namespace if owner else None
