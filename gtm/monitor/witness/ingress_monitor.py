# SPDX-License-Identifier: Apache-2.0
"""Turns one witness's HTTP checks of ingresses into its votes on the services behind them. Does no IO.

The caller starts the requests that are `due`, passes each outcome to `record`, and then calls `evaluate`.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from msgspec import structs

from gtm.health.hysteresis import RiseFallThresholds
from gtm.health.ingress_evidence import stored_ports
from gtm.health.ingress_hosts import CheckedHost, Ingress
from gtm.health.ingress_rule import (
    RESULT_LIFETIME_S,
    Departures,
    Grade,
    HostAtAddress,
    HostReply,
    HostState,
    PortResult,
    Trend,
    apply_rule,
    failed_ports,
    is_up,
)
from gtm.health.ingress_schedule import AddressSchedule, IngressRequest
from gtm.health.target_quorum import INGRESS_KEY_SUFFIX
from gtm.model.check_failure import FailureKind
from gtm.model.ids import ServiceKey
from gtm.model.vote import AddressVote, IngressCause, TargetVotes
from gtm.monitor.witness.ingress_results import IngressResults
from gtm.monitor.witness.settings import WitnessTiming

MAX_STORED_HOSTS = 1000
"""The most pairs of a host and an address in one vote."""
_PROBE_INTERVALS_PER_TURN = 2.5
"""The requests reach applications, so they are less frequent than the TCP checks."""
_MIN_TURNS_PER_LIFETIME = 6
_RISE = 2
_MAX_NAMED_HOSTS = 3
_NEW_ADDRESSES_PER_S = 200

_ServiceAndAddress = tuple[ServiceKey, str]


class IngressMonitor:
    """The checks, results and votes of one witness.

    `changed_services` collects the services whose votes may have changed, until the caller clears it.
    """

    def __init__(self, timing: WitnessTiming) -> None:
        self.interval_s = _PROBE_INTERVALS_PER_TURN * timing.probe_interval_s
        self.ingresses: Mapping[str, Ingress] = {}
        self.changed_services: set[ServiceKey] = set()
        self._lifetime_s = max(RESULT_LIFETIME_S, _MIN_TURNS_PER_LIFETIME * self.interval_s)
        thresholds = RiseFallThresholds(rise=_RISE, fall=timing.unhealthy_threshold)
        self.results = IngressResults(thresholds, self._lifetime_s)
        self._schedules: dict[str, AddressSchedule] = {}
        self._addresses_by_service: dict[ServiceKey, list[str]] = {}
        self._services_by_host: dict[tuple[str, str], list[ServiceKey]] = {}
        """By address and host."""
        self._silent_clusters: frozenset[str] = frozenset()
        self._failing_hosts: dict[str, set[str]] = {}
        """By address, the hosts whose confirmed or latest reply can make them down."""
        self.departures = Departures()
        self._failures: dict[_ServiceAndAddress, AddressVote] = {}
        self._passes_until: dict[_ServiceAndAddress, float] = {}
        """A failure must end with a pass, even at an address that this witness cannot check."""
        self._responding_addresses: set[str] = set()
        self._is_reached: dict[str, bool] = {}
        """Whether an address that has been requested has ever sent an HTTP response."""
        self._unlisted_votes: dict[str, dict[ServiceKey, AddressVote]] | None = None
        """The stored votes on the addresses that have not been listed since the start."""
        self._evaluate_at = float("inf")
        self._has_new_pass = False

    def update(
        self, ingresses: Mapping[str, Ingress], own_votes: Mapping[ServiceKey, TargetVotes], now_s: float
    ) -> None:
        """Switch to these addresses. What the witness does not know yet comes from its `own_votes`."""
        if ingresses == self.ingresses:
            return
        stored = _votes_by_address(own_votes)
        # Clusters' reports load one by one, and the first new vote replaces the whole stored one.
        if self._unlisted_votes is None and not stored:
            self.results.clusters_without_history = {c for each in ingresses.values() for c in each.clusters}
        self._unlisted_votes = unlisted = stored if self._unlisted_votes is None else self._unlisted_votes
        left = {address for address, votes in (unlisted | stored).items() if _has_left(votes.values())}
        self.results.restore(stored_ports(ingresses, own_votes.values()), left, now_s)
        self.results.update(ingresses, now_s)
        added = [address for address in ingresses if address not in self.ingresses]
        spread_s = min(self.interval_s, len(added) / _NEW_ADDRESSES_PER_S)
        for index, address in enumerate(added):
            first_turn_at = now_s + spread_s * index / len(added)
            self._schedules[address] = AddressSchedule(
                address, self.interval_s, self._lifetime_s, first_turn_at
            )
            votes = unlisted.pop(address, None) or stored.get(address)
            self._start_address(ingresses[address], votes or {}, own_votes, now_s)
        self.changed_services.update(self._addresses_by_service)
        self.ingresses = ingresses
        self._index(now_s)
        self.changed_services.update(self._addresses_by_service)
        self._evaluate_at = now_s

    def set_silent_clusters(self, clusters: Collection[str], now_s: float) -> None:
        """Name the clusters whose agents are silent."""
        before, self._silent_clusters = self._silent_clusters, frozenset(clusters)
        self.results.clusters_without_history &= self._silent_clusters
        if before != self._silent_clusters:
            self._evaluate_at = now_s
            fell_silent = self._silent_clusters - before
            for address, ingress in self.ingresses.items():
                if ingress.clusters & fell_silent:
                    self._schedules[address].start_sweep()
                if ingress.clusters & (self._silent_clusters ^ before):
                    self.changed_services.update(ingress.services)
                    for host in ingress.hosts.values():
                        self._refresh(host, address, now_s)

    @property
    def wake_at(self) -> float:
        """The next time at which `due` or `evaluate` has work, unless an outcome arrives first."""
        return min([self._evaluate_at, *(schedule.wake_at for schedule in self._schedules.values())])

    def due(self, now_s: float) -> list[IngressRequest]:
        """Return the requests to start now."""
        troubled = set(self._silent_clusters)
        self.results.clusters_without_history &= troubled
        for address, hosts in self._failing_hosts.items():
            troubled.update(self.ingresses[address].clusters if hosts else ())
        return [
            request
            for address, schedule in self._schedules.items()
            if schedule.wake_at <= now_s
            for request in schedule.due(
                now_s, takes_every_turn=bool(troubled & self.ingresses[address].clusters)
            )
        ]

    def record(self, request: IngressRequest, outcome: HostReply | None, now_s: float) -> bool:
        """Take the outcome of a request, or None after a local error. Return whether there is work now."""
        address = request.address
        if address not in self.ingresses:
            return False
        host, trend = self.ingresses[address].hosts.get(request.host), None
        if outcome and host and host.path == request.path and request.port in host.uses_tls_by_port:
            trend = self._record(host, request, outcome._replace(at_s=now_s), now_s)
        passed = outcome is not None and outcome.responds and request.host not in self._failing_hosts[address]
        self._schedules[address].finish(request, trend, now_s, passed=passed)
        return trend is not None or min(self._evaluate_at, self._schedules[address].wake_at) <= now_s

    def evaluate(self, now_s: float) -> bool:
        """Apply the rule if its result may have changed. Return whether a vote on an address has."""
        if now_s < self._evaluate_at:
            return False
        has_failing_hosts = any(self._failing_hosts.values())
        if has_failing_hosts or self.departures != Departures():
            self._apply_rule(now_s)
        before, self._failures = self._failures, self._failing_votes()
        changed = {key for key in (*before, *self._failures) if before.get(key) != self._failures.get(key)}
        self._passes_until |= dict.fromkeys(
            before.keys() - self._failures.keys(), now_s + 2 * self._lifetime_s
        )
        for key in [key for key, until_s in self._passes_until.items() if until_s <= now_s]:
            del self._passes_until[key]
            self.changed_services.add(key[0])
        self.changed_services.update(service for service, _ in changed)
        # Results grow old without any event.
        is_idle = not (has_failing_hosts or self._failures or self._passes_until)
        self._evaluate_at = float("inf") if is_idle else now_s + self.interval_s
        has_new_pass, self._has_new_pass = self._has_new_pass, False
        return has_new_pass or bool(changed)

    def vote(self, service: ServiceKey) -> TargetVotes:
        """An address gets a passing vote only after a response, because the witness may have no route."""
        targets, entries, down = {}, [], self.departures.hosts
        for address in self._addresses_by_service.get(service, ()):
            ingress, key = self.ingresses[address], (service, address)
            is_checked = address in self._responding_addresses and service in ingress.services
            if key in self._failures or is_checked or key in self._passes_until:
                result = self._failures.get(key) or AddressVote(True)
                clusters = tuple(sorted(ingress.clusters))
                own = ingress.hosts_by_service[service]
                result = structs.replace(
                    result,
                    clusters=clusters,
                    failing_everywhere=self._failing_everywhere(address, own),
                    is_uncompared=result.healthy and any(self._is_in_doubt(key, host) for host in own),
                )
                targets[address + INGRESS_KEY_SUFFIX] = {address: result}
            entries += [
                (((address, host) not in down, index), f"{host} {address}", ports)
                for index, host in enumerate(ingress.hosts_by_service[service])
                if (ports := self.results.stored(host, address, is_down=(address, host) in down))
            ]
        if len(entries) > MAX_STORED_HOSTS:
            entries = sorted(entries, key=lambda entry: entry[0])[:MAX_STORED_HOSTS]
        hosts = {name: ports for _, name, ports in entries}
        return TargetVotes(targets=targets, hosts=hosts) if hosts else TargetVotes(targets=targets)

    def _is_in_doubt(self, key: _ServiceAndAddress, host: str) -> bool:
        """A witness that restarts counts its failures again, and must not outvote the others meanwhile."""
        _, address = key
        return (address, host) in self.departures.uncompared or (
            key in self._passes_until
            and host in self._failing_hosts[address]
            and host not in self.departures.failing_everywhere
            and not self.ingresses[address].clusters.isdisjoint(self._silent_clusters)
        )

    def _apply_rule(self, now_s: float) -> None:
        results: dict[str, dict[str, dict[int, PortResult]]] = {}
        for address, ingress in self.ingresses.items():
            for name, host in ingress.hosts.items():
                results.setdefault(name, {})[address] = self.results.ports(host, address, now_s)
        before = self.departures
        after = self.departures = apply_rule(self.ingresses, results, self._silent_clusters, before)
        changed = {name for _, name in (before.hosts ^ after.hosts) | (before.uncompared ^ after.uncompared)}
        for name in changed | (before.failing_everywhere ^ after.failing_everywhere):
            for address in self.results.addresses_of(name):
                self.changed_services.update(self._services_by_host.get((address, name), ()))

    def _record(
        self, host: CheckedHost, request: IngressRequest, reply: HostReply, now_s: float
    ) -> Trend | None:
        """Return the trend if it calls for a sweep."""
        address, results, ingress = request.address, self.results, self.ingresses[request.address]
        services = self._services_by_host.get((address, host.host), ())
        stored, was_failing = results.stored(host.host, address), host.host in self._failing_hosts[address]
        was_changing = bool(results.pending(host, address))
        trend = results.record(host, address, request.port, reply)
        self._refresh(host, address, now_s)
        has_changed = results.stored(host.host, address) != stored
        if has_changed or was_failing != (host.host in self._failing_hosts[address]):
            self.changed_services.update(services)
        self._is_reached[address] = self._is_reached.get(address) or reply.responds or bool(reply.status)
        has_left = address in self.departures.addresses or ingress.clusters & self.departures.clusters
        has_settled = was_changing and not results.pending(host, address)
        if has_changed or has_settled or (reply.responds and has_left):
            self._evaluate_at = now_s
        if reply.responds and address not in self._responding_addresses:
            self._responding_addresses.add(address)
            self.changed_services.update(ingress.services)
            self._has_new_pass, self._evaluate_at = True, now_s
        # The sweep of a dead address spares the others, unless their results can keep a service in place.
        is_shared = any(len(ingress.hosts_by_service[each]) > 1 for each in services)
        if trend and (is_shared or reply.responds or not request.batch):
            for other in self._schedules.keys() & results.addresses_of(host.host):
                if other != address:
                    self._schedules[other].check_soon(host.host)
        is_failing = host.host in self._failing_hosts[address] or reply.grade is Grade.UNAVAILABLE
        return trend if was_failing or is_failing else None

    def _refresh(self, host: CheckedHost, address: str, now_s: float) -> None:
        is_silent = not self.ingresses[address].clusters.isdisjoint(self._silent_clusters)
        here = HostAtAddress(address, host, self.results.ports(host, address, now_s), is_silent)
        state = HostState.UP if is_up(here) else HostState.DOWN if failed_ports(here) else None
        pending = self.results.pending(host, address)
        self._schedules[address].set_state(host.host, state, is_changing=bool(pending))
        if state is HostState.DOWN or any(each.is_bad(is_silent=is_silent) for each in pending):
            self._failing_hosts[address].add(host.host)
        else:
            self._failing_hosts[address].discard(host.host)

    def _index(self, now_s: float) -> None:
        self._schedules = {address: self._schedules[address] for address in self.ingresses}
        self._responding_addresses.intersection_update(self.ingresses)
        self._is_reached = {key: value for key, value in self._is_reached.items() if key in self.ingresses}
        self._addresses_by_service, self._services_by_host = {}, {}
        self._failing_hosts = {address: set() for address in self.ingresses}
        load_balancers: dict[object, list[str]] = {}
        for address, ingress in self.ingresses.items():
            addresses = load_balancers.setdefault(
                (ingress.clusters, frozenset(ingress.hosts), ":" in address), []
            )
            addresses.append(address)
            self._schedules[address].set_hosts(ingress.hosts, addresses)
            for checked in ingress.hosts.values():
                self._refresh(checked, address, now_s)
            for service, hosts in ingress.hosts_by_service.items():
                self._addresses_by_service.setdefault(service, []).append(address)
                for host in hosts:
                    self._services_by_host.setdefault((address, host), []).append(service)

    def _start_address(
        self,
        ingress: Ingress,
        votes: Mapping[ServiceKey, AddressVote],
        own_votes: Mapping[ServiceKey, TargetVotes],
        now_s: float,
    ) -> None:
        """Continue from the stored votes on an address, or else from the addresses that it joins."""
        address, departures = ingress.address, self.departures
        failures = {service: vote for service, vote in votes.items() if not vote.healthy}
        causes = {
            cause
            for service, vote in failures.items()
            for cause in vote.causes or _older_causes(own_votes.get(service), address)
        }
        peers = {
            other
            for host in ingress.hosts
            for other in self.results.addresses_of(host)
            if other in self.ingresses
            and self.ingresses[other].clusters & ingress.clusters
            and (":" in other) == (":" in address)
        }
        if IngressCause.ADDRESS in causes or (peers and peers <= departures.addresses):
            departures = replace(departures, addresses=departures.addresses | {address})
        if IngressCause.CLUSTER in causes:
            departures = replace(departures, clusters=departures.clusters | ingress.clusters)
        down = {
            (address, host)
            for service in failures.keys() & own_votes.keys()
            for host in ingress.hosts_by_service.get(service, ())
            for entry in (own_votes[service].hosts or {}).get(f"{host} {address}", {}).values()
            if not entry.healthy
        }
        self.departures = replace(departures, hosts=departures.hosts | down)
        self._failures |= {(service, address): vote for service, vote in failures.items()}
        if any(vote.is_unreached for vote in failures.values()):
            self._is_reached[address] = False
        elif any(self.results.stored(host, address) for host in ingress.hosts) and votes:
            self._is_reached[address] = True
            self._responding_addresses.add(address)
        self._passes_until |= {(service, address): now_s + 2 * self._lifetime_s for service in votes}

    def _failing_votes(self) -> dict[_ServiceAndAddress, AddressVote]:
        """A vote's text follows only the service's own hosts, so that one result rewrites few votes."""
        down_by_address: dict[str, list[str]] = {}
        for address, host in sorted(self.departures.hosts):
            down_by_address.setdefault(address, []).append(host)
        votes = {}
        for (service, address), causes in self.departures.causes.items():
            is_unreached = self._is_reached.get(address) is False
            vote = self._failures.get((service, address))
            is_own = causes[0] is IngressCause.HOST
            if vote is None or is_own or (vote.causes, vote.is_unreached) != (causes, is_unreached):
                reason = self._reason(service, address, causes[0], down_by_address.get(address, ()))
                vote = AddressVote(
                    False,
                    reason,
                    causes=causes,
                    is_unreached=is_unreached,
                    failure_kind=FailureKind.OTHER.value,
                )
            votes[service, address] = vote
        return votes

    def _reason(self, service: ServiceKey, address: str, cause: IngressCause, down: Sequence[str]) -> str:
        if cause is IngressCause.HOST:
            own = self.ingresses[address].hosts_by_service[service]
            return self._describe(
                address, [host for host in own if (address, host) in self.departures.hosts][:1]
            )
        summary = (
            "no checked host is up at this address"
            if cause is IngressCause.ADDRESS
            else "the agent is silent, and more applications are down than up"
        )
        return f"{summary}: {self._describe(address, down[:_MAX_NAMED_HOSTS])}" if down else summary

    def _describe(self, address: str, hosts: Iterable[str]) -> str:
        return "; ".join(f"{host}: {self._failure(address, host) or 'down'}" for host in hosts)

    def _failure(self, address: str, host: str) -> str:
        """A status says more than a closed port, and port 443 more than port 80."""
        failed = [vote for vote in self.results.stored(host, address, is_down=True).values() if vote.reason]
        errors = [vote for vote in failed if vote.evidence and vote.evidence.status >= 400]
        return next((vote.reason for vote in (*reversed(errors), *reversed(failed))), "")

    def _failing_everywhere(self, address: str, hosts: Iterable[str]) -> tuple[tuple[str, str], ...]:
        failing = sorted(self.departures.failing_everywhere.intersection(hosts))[:_MAX_NAMED_HOSTS]
        return tuple((host, reason) for host in failing if (reason := self._failure(address, host)))


def _votes_by_address(
    own_votes: Mapping[ServiceKey, TargetVotes],
) -> dict[str, dict[ServiceKey, AddressVote]]:
    by_address: dict[str, dict[ServiceKey, AddressVote]] = {}
    for service, votes in own_votes.items():
        for target, results in votes.targets.items():
            for address, vote in results.items() if target.endswith(INGRESS_KEY_SUFFIX) else ():
                by_address.setdefault(address, {})[service] = vote
    return by_address


def _has_left(votes: Iterable[AddressVote]) -> bool:
    return any(not vote.healthy and vote.causes != (IngressCause.HOST,) for vote in votes)


def _older_causes(votes: TargetVotes | None, address: str) -> tuple[IngressCause, ...]:
    """A stored vote may name no cause. If no host of the service fails, the whole address does."""
    entries = ((votes and votes.hosts) or {}).items()
    own = (vote for name, ports in entries if name.endswith(f" {address}") for vote in ports.values())
    return (IngressCause.ADDRESS,) if all(vote.healthy for vote in own) else (IngressCause.HOST,)
