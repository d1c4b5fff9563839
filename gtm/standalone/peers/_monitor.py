# SPDX-License-Identifier: Apache-2.0
"""Compares this node with its peers. The results raise incidents, and never change routing."""

import asyncio
import socket
import time
from collections.abc import Callable, Sequence
from ipaddress import ip_address

from msgspec.structs import replace

from gtm.control.api_backend import ApiBackend
from gtm.dns.answer_table.table import AnswerTable
from gtm.manager.settings import StandaloneSettings
from gtm.model.name_servers import NodeDifference, NodeState, NodeStatus
from gtm.settings.address import DialAddress, ListenAddress
from gtm.standalone.drain_check.servers import PeerHosts, own_addresses
from gtm.standalone.peers._summary import (
    NodeSummary,
    differences,
    key_uses,
    notable_incidents,
    override_effects,
    resource_digests,
)
from gtm.standalone.peers.link import Empty, PeerLink, PeerReply

_INTERVAL_S = 3.0
_SILENT_AFTER_S = 15.0
"""Long enough for a restart."""
_LASTING_AFTER_S = 30.0
"""Long enough to copy a file to each node in turn, and for clocks that differ during a key rollover."""


def node_label(settings: StandaloneSettings) -> str:
    """Return the name for people. The default `name` is the same on all nodes."""
    if "name" in settings.model_fields_set:
        return settings.name
    hosts = [each.host for each in settings.dns.listen if not ip_address(each.host).is_unspecified]
    return min(hosts, key=lambda host: ip_address(host).is_loopback, default=socket.gethostname())


class PeerHistory:
    """One peer's latest summary, and since when it has been silent or different, by the monotonic clock."""

    def __init__(self, address: str) -> None:
        self.summary: NodeSummary | None = None
        self.status = NodeStatus(name=str(address), address=str(address), state="connecting")
        self._silent_since: float | None = None
        self._different_since: dict[NodeDifference, float] = {}

    def record(self, own: NodeSummary, reply: PeerReply[NodeSummary], now_s: float) -> None:
        lasting: tuple[NodeDifference, ...] = ()
        state: NodeState
        if reply.value is None:
            self._silent_since = now_s if self._silent_since is None else self._silent_since
            state = "silent" if now_s - self._silent_since >= _SILENT_AFTER_S else "connecting"
        else:
            self.summary, self._silent_since = reply.value, None
            since = {each: self._different_since.get(each, now_s) for each in differences(own, reply.value)}
            self._different_since = since
            lasting = tuple(each for each in since if now_s - since[each] >= _LASTING_AFTER_S)
            state = "differs" if lasting else "settling" if since else "synced"
        # One lost reply must not close an incident.
        if state == "connecting" and self.status.state == "differs":
            state, lasting = "differs", self.status.differences
        self.status = NodeStatus(
            name=reply.name or self.status.address,
            address=self.status.address,
            dns=self.summary.dns if self.summary else (),
            state=state,
            error=reply.error,
            differences=lasting,
            open_incidents=reply.value.open_incidents if reply.value else None,
            notable_incidents=notable_incidents(own, reply.value) if reply.value else (),
        )

    @property
    def latest(self) -> NodeStatus:
        """The status by the latest reply alone. A rollover's stage still counts only if it lasts."""
        if self._silent_since is not None:
            return replace(self.status, state="silent")
        found = tuple(
            each
            for each in self._different_since
            if each.kind != "rollover" or each in self.status.differences
        )
        return replace(self.status, state="differs", differences=found) if found else self.status


class NodeMonitor:
    """Knows this node and its peers. Without a `link`, it lists only this node."""

    def __init__(
        self,
        manager: ApiBackend,
        name: str,
        listeners: Sequence[ListenAddress],
        get_table: Callable[[], AnswerTable | None],
        link: PeerLink | None,
    ) -> None:
        self._manager = manager
        self._listeners = listeners
        self._get_table = get_table
        self._link = link
        self._own = NodeStatus(name=name, dns=tuple(map(str, listeners)), state="self")
        self._histories: dict[str, PeerHistory] = {}
        self._digests: tuple[object, dict[str, str]] = (None, {})
        if link:
            link.offer("summary", Empty, lambda _: self._summary())

    @property
    def nodes(self) -> list[NodeStatus]:
        """This node, and then its peers."""
        return [self._own, *(history.status for history in self._peers())]

    async def run(self) -> None:
        while self._link:
            await self._compare(self._link)
            await asyncio.sleep(_INTERVAL_S)

    async def compare_now(self) -> list[NodeStatus]:
        """Like `nodes`, but ask the peers first, and do not wait for a difference or silence to last."""
        if self._link:
            await self._compare(self._link)
        return [self._own, *(history.latest for history in self._peers())]

    async def meet_new_peers(self) -> None:
        """Ask now if some peer has never responded, because it may have just started."""
        if self._link and not all(history.summary for history in self._peers()):
            await self._compare(self._link)

    def peer_hosts(self) -> list[PeerHosts]:
        """Return the addresses by which a zone's NS records may name each peer."""
        return [_hosts_of(history) for history in self._peers()]

    def _peers(self) -> list[PeerHistory]:
        addresses = self._link.addresses if self._link else ()
        return [self._histories.setdefault(address, PeerHistory(address)) for address in addresses]

    async def _compare(self, link: PeerLink) -> None:
        replies = await link.call("summary", Empty(), NodeSummary)
        own = await self._summary()
        for reply in replies:
            history = self._histories.setdefault(reply.address, PeerHistory(reply.address))
            history.record(own, reply, time.monotonic())

    async def _summary(self) -> NodeSummary:
        world, table = self._manager.world, self._get_table()
        documents, digests = self._digests
        if world.documents is not documents:
            digests = await asyncio.to_thread(resource_digests, world)
            self._digests = world.documents, digests
        incidents = self._manager.incident_tracker.latest
        return NodeSummary(
            dns=self._own.dns,
            addresses=frozenset(own_addresses(table, [each.pair for each in self._listeners])),
            resources=digests,
            overrides=override_effects(world),
            keys=key_uses(table) if table else {},
            open_incidents=len(incidents),
            incidents={incident.id: incident.severity.value for incident in incidents},
        )


def _hosts_of(history: PeerHistory) -> PeerHosts:
    entry, summary = history.status.address, history.summary or NodeSummary()
    listeners = [ip_address(ListenAddress(listener).host) for listener in summary.dns]
    return PeerHosts(
        entry,
        summary.addresses | {DialAddress(entry).host.lower()},
        may_be_behind_nat=any(not (host.is_global or host.is_loopback) for host in listeners),
    )
