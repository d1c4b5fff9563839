# SPDX-License-Identifier: Apache-2.0
"""Remembers what each host has replied at each address of an ingress, with rise and fall. Does no IO."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from gtm.health.hysteresis import RiseFallThresholds
from gtm.health.ingress_evidence import StoredPort
from gtm.health.ingress_hosts import CheckedHost, Ingress
from gtm.health.ingress_rule import RESPONSES, SLOW_RESPONSE_S, HostState, PortResult, host_state
from gtm.health.ingress_schedule import Trend
from gtm.model.vote import AddressVote, PortEvidence, Reply

_NEVER = float("-inf")
_KEEP_UNLISTED_S = 600.0
"""An agent reports a new address in several writes, and a host may have no address between them."""
_FREE_CHANGES = 3
_SETTLE_S = 600.0
"""After its free changes, a stored result improves only when it has been stable for this long."""


class Outcome(NamedTuple):
    """The result of one request. `reason` describes a failure."""

    reply: Reply
    elapsed_s: float = 0.0
    reason: str = ""


class _History(NamedTuple):
    """A host's responses on one port in one cluster, over one IP version."""

    path: str
    was_up: bool
    is_slow: bool


@dataclass(slots=True)
class _Port:
    result: PortResult = field(default_factory=lambda: PortResult(None))
    replied_at: float = _NEVER
    reason: str = ""
    streak: int = 0
    """The number of replies in a row that contradict `result` and count."""
    ignored_streak: int = 0
    stored: AddressVote | None = None
    latest: PortEvidence | None = None
    changed_at: float = _NEVER
    change_count: int = 0

    def confirm(self, result: PortResult, reason: str, now_s: float) -> None:
        self.result, self.reason, self.replied_at = result, reason, now_s
        self.streak = self.ignored_streak = 0

    def store(self, evidence: PortEvidence, now_s: float) -> None:
        """Update the stored entry. A page that is cached only sometimes must not cause endless writes."""
        is_settled = now_s - self.changed_at >= _SETTLE_S
        if evidence != self.latest:
            self.change_count = 1 if is_settled else self.change_count + 1
            self.latest, self.changed_at, is_settled = evidence, now_s, False
        healthy, before = not self.result.is_failure, self.stored and self.stored.evidence
        if self.stored and before and self.stored.healthy == healthy:
            is_worse = _is_reliable(before) and not _is_reliable(evidence)
            if before == evidence or not (is_worse or is_settled or self.change_count <= _FREE_CHANGES):
                return
        has_entry = evidence.has_responded or not healthy
        vote = AddressVote(healthy, "" if healthy else self.reason, evidence.reply is None, evidence=evidence)
        self.stored = vote if has_entry else None


@dataclass(slots=True)
class _HostAtAddress:
    cluster: str
    listed_at: float = _NEVER
    """When the last update that listed it took place."""
    ports: dict[int, _Port] = field(default_factory=dict)


class IngressResults:
    """The results of one witness. A host's past responses apply to all of its addresses in a cluster."""

    def __init__(self, thresholds: RiseFallThresholds, lifetime_s: float) -> None:
        self._thresholds = thresholds
        self._lifetime_s = lifetime_s
        self._by_host: dict[str, dict[str, _HostAtAddress]] = {}
        self._history: dict[str, dict[tuple[str, int, bool], _History]] = {}
        """By host, and then by cluster, port and whether the address is IPv6."""
        self._responding_ports: set[tuple[str, int, bool]] = set()
        """The keys of any host's history."""
        self._listed: set[tuple[str, str]] = set()

    def restore(self, entries: Iterable[StoredPort], left_addresses: set[str], now_s: float) -> None:
        """Continue from stored votes. Their responses count as recent, unless the address has left."""
        for each in entries:
            evidence = each.evidence
            at = self._by_host.setdefault(each.host, {}).setdefault(
                each.address, _HostAtAddress(evidence.cluster, now_s)
            )
            at.cluster = at.cluster or evidence.cluster
            if each.port not in at.ports:
                is_recent = evidence.reply in RESPONSES and each.address not in left_addresses
                replied_at = now_s if is_recent else _NEVER
                at.ports[each.port] = _Port(each.result, replied_at, each.vote.reason, stored=each.vote)
                if evidence.has_responded:
                    self._history.setdefault(each.host, {}).setdefault(
                        (evidence.cluster, each.port, ":" in each.address),
                        _History(evidence.path, evidence.was_up, evidence.is_slow),
                    )

    def update(self, ingresses: Mapping[str, Ingress], now_s: float) -> None:
        """Follow new addresses and hosts. A host that is not ready keeps its results."""
        for host, address in self._listed:
            self._by_host[host][address].listed_at = now_s
        added = [
            (host, address, self._new_entry(host, address, now_s))
            for address, ingress in ingresses.items()
            for host in ingress.hosts.values()
            if address not in self._by_host.get(host.host, ())
            or ((host.host, address) not in self._listed and self._was_replaced(host, address))
        ]
        for checked, address, entry in added:
            self._by_host.setdefault(checked.host, {})[address] = entry
        self._listed = {
            (host, address)
            for address, ingress in ingresses.items()
            for hosts in (ingress.hosts, *ingress.hosts_by_service.values())
            for host in hosts
            if address in self._by_host.get(host, ())
        }
        for host, by_address in list(self._by_host.items()):
            for address, entry in list(by_address.items()):
                if (host, address) in self._listed:
                    self._adopt(host, address, entry, ingresses[address])
                elif now_s - entry.listed_at > _KEEP_UNLISTED_S:
                    del by_address[address]
            if not by_address:
                del self._by_host[host]
                self._history.pop(host, None)
        self._responding_ports = {key for history in self._history.values() for key in history}

    def record(
        self, host: CheckedHost, address: str, port_number: int, outcome: Outcome, now_s: float
    ) -> Trend | None:
        """Apply a reply, and return its trend if it is the first to contradict the port's result."""
        port = self._by_host[host.host][address].ports.setdefault(port_number, _Port())
        key = host.cluster, port_number, ":" in address
        if outcome.reply in RESPONSES:
            self._responding_ports.add(key)
            history = self._history.setdefault(host.host, {})
            was_up = outcome.reply is Reply.SUCCESS or (key in history and history[key].was_up)
            history[key] = _History(host.path, was_up, outcome.elapsed_s >= SLOW_RESPONSE_S)
        result = self._result(host, address, port_number, outcome.reply)
        trend = self._apply(port, result, outcome.reason, now_s)
        # A first failure does not count, but the hosts that have responded on this port must not wait.
        if port.result.reply is None and port.ignored_streak == 1 and key in self._responding_ports:
            trend = Trend.FAILING
        port.store(self._evidence(host, address, port_number, port), now_s)
        return trend

    def ports(self, host: str, address: str, now_s: float) -> dict[int, PortResult]:
        """Return the confirmed results of a host at an address."""
        return {
            number: port.result
            if now_s - port.replied_at < self._lifetime_s
            else port.result._replace(is_recent=False)
            for number, port in self._by_host[host][address].ports.items()
        }

    def is_changing(self, host: CheckedHost, address: str) -> bool:
        ports = self._by_host[host.host][address].ports
        return any(ports[number].streak for number in host.uses_tls_by_port if number in ports)

    def addresses_of(self, host: str) -> Iterable[str]:
        return self._by_host.get(host, {}).keys()

    def stored(self, host: str, address: str) -> dict[int, AddressVote]:
        """Return the entry of `TargetVotes.hosts`, which is empty if the host's replies are ignored."""
        entry = self._by_host.get(host, {}).get(address)
        return (
            {number: port.stored for number, port in sorted(entry.ports.items()) if port.stored}
            if entry
            else {}
        )

    def _apply(self, port: _Port, result: PortResult, reason: str, now_s: float) -> Trend | None:
        has_failed, responds = port.result.is_failure, result.reply in RESPONSES
        if (has_failed and responds) or (result.is_failure and not has_failed):
            port.streak += 1
            is_first = port.streak == 1
            if port.streak >= (self._thresholds.rise if responds else self._thresholds.fall):
                port.confirm(result, reason, now_s)
            return (Trend.RECOVERING if responds else Trend.FAILING) if is_first else None
        if responds or result.is_failure:
            port.confirm(result, reason, now_s)
        elif has_failed:
            port.confirm(port.result, port.reason, now_s)
        else:
            port.ignored_streak += 1
            if port.ignored_streak >= self._thresholds.fall:
                port.confirm(result, reason, now_s)
        return None

    def _past_responses(self, host: CheckedHost, address: str, port: int) -> _History | None:
        """A load balancer's 404 for one path does not show that another path has ever worked."""
        history = self._history.get(host.host, {}).get((host.cluster, port, ":" in address))
        return history if history and (history.path == host.path or history.was_up) else None

    def _result(self, host: CheckedHost, address: str, port: int, reply: Reply) -> PortResult:
        history = self._past_responses(host, address, port)
        was_up_elsewhere = reply is Reply.GATEWAY_ERROR and any(
            each.was_up and cluster != host.cluster
            for (cluster, _, _), each in self._history.get(host.host, {}).items()
        )
        return PortResult(reply, history is not None, bool(history and history.is_slow), was_up_elsewhere)

    def _evidence(self, host: CheckedHost, address: str, number: int, port: _Port) -> PortEvidence:
        history = self._past_responses(host, address, number)
        has_failed = port.result.is_failure
        return PortEvidence(
            cluster=host.cluster,
            reply=port.result.reply,
            path=history.path if history else host.path,
            has_responded=port.result.has_responded if has_failed else history is not None,
            was_up=bool(history and history.was_up),
            is_slow=port.result.is_slow if has_failed else bool(history and history.is_slow),
        )

    def _peers(self, host: CheckedHost, address: str) -> Iterator[_HostAtAddress]:
        for other, entry in self._by_host.get(host.host, {}).items():
            if other != address and entry.cluster == host.cluster and (":" in other) == (":" in address):
                yield entry

    def _was_replaced(self, host: CheckedHost, address: str) -> bool:
        """Return whether other addresses have newer results than this one, which is listed again."""
        listed_at = self._by_host[host.host][address].listed_at
        return any(peer.listed_at > listed_at for peer in self._peers(host, address))

    def _new_entry(self, host: CheckedHost, address: str, now_s: float) -> _HostAtAddress:
        """A host starts as down if it is down at all addresses that the new one joins or replaces."""
        peers = list(self._peers(host, address))
        listed_at = max((peer.listed_at for peer in peers), default=_NEVER)
        latest = [peer.ports for peer in peers if peer.listed_at == listed_at]
        states = {host_state(host, {number: port.result for number, port in each.items()}) for each in latest}
        inherited = latest[0] if states == {HostState.DOWN} else {}
        entry = _HostAtAddress(host.cluster, now_s)
        for number in host.uses_tls_by_port:
            port = entry.ports[number] = _Port()
            if number in inherited and inherited[number].result.is_failure:
                port.result, port.reason = inherited[number].result, inherited[number].reason
            port.store(self._evidence(host, address, number, port), now_s)
        return entry

    def _adopt(self, host: str, address: str, entry: _HostAtAddress, ingress: Ingress) -> None:
        """Stored votes may not name the cluster, which may have been unknown when they loaded."""
        if (checked := ingress.hosts.get(host)) and checked.cluster != entry.cluster:
            history = self._history.get(host, {})
            for port in entry.ports:
                if known := history.get((entry.cluster, port, ":" in address)):
                    history.setdefault((checked.cluster, port, ":" in address), known)
            entry.cluster = checked.cluster


def _is_reliable(evidence: PortEvidence) -> bool:
    """Return whether the port's checks would notice any loss of the cluster."""
    return evidence.reply is Reply.SUCCESS and not evidence.is_slow
