# SPDX-License-Identifier: Apache-2.0
"""Keeps each host's replies at each address of an ingress in the table, and its best grade. Does no IO."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from gtm.health.hysteresis import ProbeState, ProbeTable, RiseFallThresholds
from gtm.health.ingress_evidence import History, StoredPort, port_vote
from gtm.health.ingress_hosts import CheckedHost, Ingress
from gtm.health.ingress_rule import (
    NEVER,
    NO_RESPONSE,
    Grade,
    HostAtAddress,
    HostReply,
    PortResult,
    Trend,
    failed_ports,
)
from gtm.model.vote import AddressVote

_KEEP_UNLISTED_S = 600.0
"""An agent reports a new address in several writes, and a host may have no address between them."""


@dataclass(slots=True)
class _Listing:
    """A host at an address."""

    cluster: str
    listed_at: float
    """When the last update that listed it took place."""
    stored: dict[int, HostReply | None] = field(default_factory=dict)
    """By port, the first confirmed reply of the current rank. Later ones of that rank cause no write."""


class IngressResults:
    """The results of one witness. A host's best grade applies to all of its addresses in a cluster."""

    def __init__(self, thresholds: RiseFallThresholds, lifetime_s: float) -> None:
        self._thresholds = thresholds
        self._lifetime_s = lifetime_s
        self._table = ProbeTable[tuple[str, int], HostReply]()
        self._by_host: dict[str, dict[str, _Listing]] = {}
        self._history: dict[str, dict[tuple[str, int, bool], History]] = {}
        """By host, and then by cluster, port and whether the address is IPv6."""
        self._responding_ports: set[tuple[str, int, bool]] = set()
        """The keys of `_history` under which any host has responded."""
        self._listed: set[tuple[str, str]] = set()
        self._presumed_silent_since: dict[str, float] = {}
        self.clusters_without_history: set[str] = set()
        """The clusters whose agents have been silent since the witness started without stored votes."""

    def restore(self, entries: Iterable[StoredPort], left_addresses: set[str], now_s: float) -> None:
        """Continue from stored votes. Their responses count as recent, unless the address has left."""
        for address, host, port, cluster, reply, history in entries:
            listing = self._by_host.setdefault(host, {}).setdefault(address, _Listing(cluster, now_s))
            if port not in listing.stored:
                recent, has_left = reply and reply._replace(at_s=now_s), address in left_addresses
                is_recent = reply and reply.responds and not has_left
                self._table[address, (host, port)] = ProbeState(recent if is_recent else reply)
                listing.stored[port] = (
                    recent if has_left else reply
                )  # The fall of an address that left counts.
                known, key = self._history.setdefault(host, {}), (cluster, port, ":" in address)
                if key not in known or (known[key].best or 0) < (history.best or 0):
                    known[key] = history

    def update(self, ingresses: Mapping[str, Ingress], now_s: float) -> None:
        """Follow new addresses and hosts. A host that is not ready keeps its results."""
        for host, address in self._listed:
            self._by_host[host][address].listed_at = now_s
        added = [
            (host, address, self._inherited(host, address))
            for address, ingress in ingresses.items()
            for host in ingress.hosts.values()
            if address not in self._by_host.get(host.host, ())
            or ((host.host, address) not in self._listed and self._was_replaced(host, address))
        ]
        for checked, address, replies in added:
            self._forget(checked.host, address)
            self._by_host.setdefault(checked.host, {})[address] = _Listing(checked.cluster, now_s, replies)
            for port, reply in replies.items():
                self._table[address, (checked.host, port)] = ProbeState(reply)
        self._listed = {
            (host, address)
            for address, ingress in ingresses.items()
            for hosts in (ingress.hosts, *ingress.hosts_by_service.values())
            for host in hosts
            if address in self._by_host.get(host, ())
        }
        for host, by_address in list(self._by_host.items()):
            for address, listing in list(by_address.items()):
                if (host, address) not in self._listed:
                    if now_s - listing.listed_at > _KEEP_UNLISTED_S:
                        self._forget(host, address)
                elif host in ingresses[address].hosts:
                    listing.cluster = ingresses[address].hosts[host].cluster
                    self._drop_unchecked_ports(ingresses[address].hosts[host], address)
            if not by_address:
                del self._by_host[host]
                self._history.pop(host, None)
        self._responding_ports = {
            key for known in self._history.values() for key, history in known.items() if history.best
        }

    def presume_silence(self, clusters: Iterable[str], now_s: float) -> None:
        """Name the clusters that count as silent only because etcd is unreachable."""
        self._presumed_silent_since = {
            name: self._presumed_silent_since.get(name, now_s) for name in clusters
        }

    def record(self, host: CheckedHost, address: str, port: int, reply: HostReply) -> Trend | None:
        """Apply a reply, and return its trend if it is the first to contradict the confirmed one."""
        key, history = (host.cluster, port, ":" in address), self._history_of(host, address, port)
        if reply.is_certificate_expired is False:
            history = history._replace(had_valid_certificate=True)
        elif reply.is_certificate_expired and history.had_valid_certificate and reply.grade > Grade.ERROR:
            reply = reply._replace(grade=Grade.ERROR, reason="the certificate has expired")
        trend_before = _trend(self._table[address, (host.host, port)])
        row = self._table.record((address, (host.host, port)), reply, self._thresholds)
        stored = self._by_host[host.host][address].stored
        before = stored.setdefault(port, None)
        confirmed = row.confirmed
        if confirmed and (
            not before or int(before) != int(confirmed) or (confirmed.status and not before.status)
        ):
            stored[port] = confirmed
        if reply.responds or reply.status:
            grade = min(reply.grade, (confirmed or reply).grade)
            history = history._replace(best=max(grade, history.best or grade))
        self._history.setdefault(host.host, {})[key] = history
        if history.best:
            self._responding_ports.add(key)
        # A first failure may not count, but the hosts that have responded on this port must not wait.
        is_error = self._latest(host, address, port, reply).is_error
        counts = is_error or history.best is not None or key in self._responding_ports
        return _trend(row) if counts and _trend(row) is not trend_before else None

    def ports(self, host: CheckedHost, address: str, now_s: float) -> dict[int, PortResult]:
        """Return the confirmed results of a host at an address."""
        return {
            port: PortResult(
                row.confirmed,
                self._best(host, address, port),
                _trend(row),
                now_s - row.confirmed.at_s < self._lifetime_s,
                host.cluster in self.clusters_without_history,
            )
            for port in host.uses_tls_by_port
            if (row := self._table[address, (host.host, port)]).confirmed
        }

    def pending(self, host: CheckedHost, address: str) -> list[PortResult]:
        """Return the unconfirmed replies, except for the silence of ports that have never responded."""
        results = (
            self._latest(host, address, port, row.contrary[-1])
            for port in host.uses_tls_by_port
            if (row := self._table[address, (host.host, port)]).contrary
        )
        return [each for each in results if each.best is not None or each.reply.responds or each.is_error]

    def addresses_of(self, host: str) -> Iterable[str]:
        return self._by_host.get(host, {}).keys()

    def stored(self, host: str, address: str, *, is_down: bool = False) -> dict[int, AddressVote]:
        """Return the entry of `TargetVotes.hosts`. It has the ports that have responded in this cluster."""
        listing, votes = self._by_host.get(host, {}).get(address), {}
        for port, reply in sorted(listing.stored.items()) if listing else ():
            assert listing
            history = self._history.get(host, {}).get((listing.cluster, port, ":" in address), History())
            if history.best is not None:
                fails = (
                    is_down and reply is not None and PortResult(reply, history.best).is_bad(is_silent=True)
                )
                latest = self._table[address, (host, port)].contrary[-1:]
                is_rejecting = any(each.grade is Grade.REJECTED for each in latest)
                votes[port] = port_vote(
                    listing.cluster, reply, history, is_down=fails, has_new_rejection=is_rejecting
                )
        return votes

    def _latest(self, host: CheckedHost, address: str, port: int, reply: HostReply) -> PortResult:
        best = self._history_of(host, address, port).best
        return PortResult(reply, best, lacks_history=host.cluster in self.clusters_without_history)

    def _best(self, host: CheckedHost, address: str, port: int) -> Grade | None:
        """The loss of etcd is no evidence against a login page or a firewall that was there before."""
        first = self._by_host[host.host][address].stored.get(port)
        since_s = self._presumed_silent_since.get(host.cluster, NEVER) - self._lifetime_s
        result = PortResult(first or NO_RESPONSE, self._history_of(host, address, port).best)
        grade = result.reply.grade
        is_older = Grade.ERROR < grade < Grade.SUCCESS and result.reply.at_s < since_s and not result.is_error
        return result.best and min(result.best, grade) if is_older else result.best

    def _history_of(self, host: CheckedHost, address: str, port: int) -> History:
        """A new path does not end a failure. Its history starts when the host's reply has improved."""
        history = self._history.get(host.host, {}).get((host.cluster, port, ":" in address))
        if history is None or history.path == host.path:
            return history or History(host.path)
        reply = self._table[address, (host.host, port)].confirmed
        is_failing = reply and PortResult(reply, history.best).is_bad(is_silent=False)
        return history if is_failing else history.at(host.path)

    def _drop_unchecked_ports(self, host: CheckedHost, address: str) -> None:
        """If such a port made the host up, the failures of its other ports never counted, and go too."""
        stored = self._by_host[host.host][address].stored
        for dropped in stored.keys() - host.uses_tls_by_port.keys():
            del stored[dropped]
            reply = self._table.pop((address, (host.host, dropped)), ProbeState[HostReply]()).confirmed
            for port, other in stored.items() if reply and reply.is_up else ():
                if other and not other.is_up:
                    stored[port] = None
                    self._table.pop((address, (host.host, port)), None)

    def _forget(self, host: str, address: str) -> None:
        listing = self._by_host.get(host, {}).pop(address, None)
        for port in listing.stored if listing else ():
            self._table.pop((address, (host, port)), None)

    def _peers(self, host: CheckedHost, address: str) -> Iterator[tuple[str, float]]:
        """Yield the host's other addresses of this cluster and IP version, and when they were last listed."""
        for other, listing in self._by_host.get(host.host, {}).items():
            if other != address and listing.cluster == host.cluster and (":" in other) == (":" in address):
                yield other, listing.listed_at

    def _was_replaced(self, host: CheckedHost, address: str) -> bool:
        """Return whether other addresses have newer results than this one, which is listed again."""
        return any(at > self._by_host[host.host][address].listed_at for _, at in self._peers(host, address))

    def _inherited(self, host: CheckedHost, address: str) -> dict[int, HostReply | None]:
        """A host starts as failed if it fails at all addresses that the new one joins or replaces."""
        peers = dict(self._peers(host, address))
        failures = [
            failed_ports(HostAtAddress(other, host, self.ports(host, other, 0.0), is_silent=True))
            for other, listed_at in peers.items()
            if listed_at == max(peers.values())
        ]
        failed = failures[0] if failures and all(failures) else {}
        return {
            port: failed[port].reply._replace(at_s=NEVER) if port in failed else None
            for port in host.uses_tls_by_port
        }


def _trend(row: ProbeState[HostReply]) -> Trend | None:
    if not row.contrary:
        return None
    return Trend.RECOVERING if row.confirmed and int(row.contrary[-1]) > int(row.confirmed) else Trend.FAILING
