# SPDX-License-Identifier: Apache-2.0
"""Watches the records of single-active services, and decides whether one may open this cluster (ADR 0046).

An assignment is no proof, because it can come from this agent's or a manager's saved state. A quorum read is
no proof either, because another site may have taken over while this site was down. A gateway that is still
open shows that the site was not down.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping

from gtm.model.document import Cluster, Witness
from gtm.model.errors import StoreUnavailable
from gtm.model.ids import ServiceKey
from gtm.model.lineage import Takeover
from gtm.model.single_active import ActiveCluster, ActiveRecord
from gtm.model.world import World
from gtm.runtime.retry import Backoff
from gtm.store import codec, keys
from gtm.store.codec import decode_or_none
from gtm.store.known_lineages import KnownLineages
from gtm.store.protocol import Listing, Store

_PREFIX = "active/"
_NO_QUORUM = "the agent has not read this change from an etcd quorum"
_TWO_TAKEOVERS = "two sites have taken over"
_REBUILT = "the cluster was rebuilt after it became active, so its database may be empty"
_UNIDENTIFIED = "the agent has not read the namespace kube-system, so the cluster may have been rebuilt"

AskPeers = Callable[[Collection[str]], Awaitable[Collection[str]]]
"""Learns the lineages of the witnesses at these addresses, and returns the addresses that responded."""


class ActiveRecords:
    """The records as this agent has read them. Calls `on_change` when a record or an obstacle changes."""

    def __init__(self, cluster: str, on_change: Callable[[], None]) -> None:
        self._cluster = cluster
        self._on_change = on_change
        self._records: dict[str, ActiveRecord] = {}
        self._trusted: dict[str, str] = {}
        """The change that is known to be current, by etcd key."""
        self._obstacle = "the agent is asking the other sites whether they have taken over"
        self._lineages = KnownLineages()
        self._updated = asyncio.Event()
        self.get_world: Callable[[], World] = World
        """Supplies this cluster's site, also without a quorum."""
        self.kubernetes_uid = ""
        """Identifies this Kubernetes cluster, once the agent has read it."""

    def get(self, service: ServiceKey) -> ActiveRecord | None:
        return self._records.get(keys.active(service))

    def obstacle(self, service: ServiceKey, change_id: str) -> str:
        """Return why this change must not open the cluster, or '' if it may."""
        if rejection := self._lineages.rejection(self._lineages.followed):
            return f"this site's etcd is out of date: {rejection}"
        record = self.get(service)
        if record and record.kubernetes_uid and record.kubernetes_uid != self.kubernetes_uid:
            return _REBUILT if self.kubernetes_uid else _UNIDENTIFIED
        if self._trusted.get(keys.active(service)) == change_id:
            return ""
        return self._obstacle if record and record.change_id == change_id else _NO_QUORUM

    def revocation(self, service: ServiceKey, active: ActiveCluster, epoch: int) -> str:
        """Return why a cluster that has served under `active` has lost its permission, or ''.

        `epoch` is that of the assignment, which may be older than a takeover that this agent knows.
        """
        lineages, record = self._lineages, self.get(service)
        if lineages.rivals_of(lineages.followed):
            return _TWO_TAKEOVERS
        for lineage in lineages.latest:
            if lineage.takeover is None or self._has_survived(lineage.takeover):
                continue
            is_later = lineage.has_all_writes_of(record.lineage_id) if record else epoch >= lineage.epoch
            if not (is_later and active.is_confirmed) or lineages.rejection(lineages.followed):
                return f"site {lineage.takeover.site} took over"
        return ""

    def _has_survived(self, takeover: Takeover) -> bool:
        cluster = self.get_world().clusters().get(self._cluster)
        if cluster is None:
            return takeover.site == self._cluster
        is_spared = bool(takeover.lost_sites) and {cluster.site, self._cluster}.isdisjoint(
            takeover.lost_sites
        )
        return takeover.site == cluster.site or is_spared

    async def run(self, store: Store, lineages: KnownLineages, ask_peers: AskPeers) -> None:
        """Watch and verify the records until cancelled."""
        self._lineages = lineages
        async with asyncio.TaskGroup() as group:
            group.create_task(self._verify_listed_records(store, ask_peers))
            await self._watch(store)

    async def _watch(self, store: Store) -> None:
        revision = None
        async for event in store.follow(_PREFIX):
            before, is_newer = dict(self._records), True
            if isinstance(event, Listing):
                self._records.clear()
                is_newer = revision is not None and (
                    event.follows_takeover or (not event.history_regressed and event.revision >= revision)
                )
            revision = event.revision
            for change in event.entries if isinstance(event, Listing) else event.changes:
                old, record = before.get(change.key), decode_or_none(change.value, ActiveRecord)
                if record is None:
                    self._records.pop(change.key, None)
                    continue
                self._records[change.key] = record
                if is_newer and (old is None or old.change_id != record.change_id):
                    self._trusted[change.key] = record.change_id
            if self._records != before:
                self._updated.set()
                self._on_change()

    def _unverified(self) -> dict[str, ActiveRecord]:
        return {
            key: record
            for key, record in self._records.items()
            if record.cluster == self._cluster and self._trusted.get(key) != record.change_id
        }

    async def _verify_listed_records(self, store: Store, ask_peers: AskPeers) -> None:
        backoff = Backoff(0.2, 2.0)
        while True:
            if not self._unverified():
                backoff.reset()
                self._updated.clear()
                await self._updated.wait()
                continue
            try:
                self._obstacle = await self._verify(store, ask_peers) or _NO_QUORUM
            except StoreUnavailable:
                self._obstacle = _NO_QUORUM
            self._on_change()
            await backoff.wait()

    async def _verify(self, store: Store, ask_peers: AskPeers) -> str:
        """Trust the records if no other site has taken over. Otherwise return the obstacle."""
        sites = await _sites_by_cluster(store)
        addresses = await _addresses_by_site(store)
        addresses.pop(sites.get(self._cluster, ""), None)
        responded = await ask_peers(set[str]().union(*addresses.values()))
        silent = {site for site in addresses if addresses[site].isdisjoint(responded)}
        awaited = silent.intersection(sites.values())
        if silent and not awaited and not await self._covers_standbys(store, sites, addresses.keys()):
            awaited = silent
        if awaited:
            site = min(awaited)
            cause = "does not respond" if addresses[site] else "has no Witness with a `ready` address"
            return f"site {site} {cause}, so the agent cannot rule out that it has taken over"
        if self._lineages.rivals_of(self._lineages.followed):
            return _TWO_TAKEOVERS
        # Read again, because the store now rejects the members that those sites have superseded.
        listing = await store.list(_PREFIX)
        current = {entry.key: decode_or_none(entry.value, ActiveRecord) for entry in listing.entries}
        for key, record in self._unverified().items():
            if current.get(key) == record:
                self._trusted[key] = record.change_id
        return ""

    async def _covers_standbys(self, store: Store, sites: Mapping[str, str], asked: Collection[str]) -> bool:
        """Return whether the `asked` sites include every other site that runs an unverified service.

        A site without a cluster, such as a tie-breaker, can open a database only at one of those sites.
        """
        services = [ServiceKey.parse(key.removeprefix(_PREFIX)) for key in self._unverified()]
        has_standby = False
        for cluster in sites.keys() - {self._cluster}:
            for key in (keys.service_report(cluster, service) for service in services):
                if any(entry.key == key for entry in (await store.list(key, limit=1)).entries):
                    if sites[cluster] not in asked:
                        return False
                    has_standby = True
        return has_standby


async def _sites_by_cluster(store: Store) -> dict[str, str]:
    entries = (await store.list("config/cluster/")).entries
    clusters = (codec.decode_if_valid(entry, Cluster) for entry in entries)
    return {cluster.metadata.name: cluster.site for cluster in clusters if cluster}


async def _addresses_by_site(store: Store) -> dict[str, set[str]]:
    """Return the addresses of the managers and DNS nodes."""
    addresses: dict[str, set[str]] = {}
    for entry in (await store.list("config/witness/")).entries:
        if witness := codec.decode_if_valid(entry, Witness):
            addresses.setdefault(witness.spec.site, set()).update(filter(None, [witness.spec.ready]))
    return addresses
