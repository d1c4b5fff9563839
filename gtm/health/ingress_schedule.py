# SPDX-License-Identifier: Apache-2.0
"""Chooses which hosts a witness requests at one address of an ingress, and when. The caller has the clock.

Three hosts take their turn in each interval. When a host starts to fail or the agent falls silent, a sweep
checks twelve at once, and the next twelve while more than half fail. When a host that is down responds, a
sweep checks the others that are down in the same way. A host whose result is about to change is checked in
every interval. While all is well, the addresses of one load balancer share their turns.

A site's rate limit may reject a burst with 503, so the requests of a turn start one after another. So do
repeated checks if another host has passed meanwhile, and the checks of a recovery whose last batch failed.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from heapq import nsmallest
from typing import NamedTuple

from gtm.health.ingress_hosts import CheckedHost
from gtm.health.ingress_rule import NEVER, HostState, Trend

HOSTS_PER_TURN = 3
HOSTS_PER_BATCH = 12
MAX_OPEN_REQUESTS = 72
"""Repeated checks wait while an address has this many requests open."""
_PACED_STARTS_PER_INTERVAL = 25
_SWEEP_ORDER = {HostState.UP: 0, None: 1, HostState.DOWN: 2}


class IngressRequest(NamedTuple):
    """One request. `batch` numbers the batch of a sweep that it belongs to, and is otherwise 0."""

    address: str
    port: int
    host: str
    path: str
    uses_tls: bool
    batch: int = 0

    @property
    def host_header(self) -> str:
        """A wildcard needs a made-up label, because a common one such as `www` could be another host."""
        return self.host.replace("*", "gtm-health-check")


@dataclass(slots=True)
class _Sweep:
    trend: Trend
    is_due: bool = False
    may_restart_at: float = NEVER
    visited: set[str] = field(default_factory=set)
    batch: int = 0
    batch_size: int = 0
    hits: set[str] = field(default_factory=set)
    """The hosts of the current batch that show the trend."""

    def restart(self) -> None:
        if not self.is_due:
            self.is_due, self.visited = True, set()


class AddressSchedule:
    """The checks of one address. `due` returns nothing before `wake_at`."""

    def __init__(self, address: str, interval_s: float, lifetime_s: float, first_turn_at: float) -> None:
        self.wake_at = first_turn_at
        self._address = address
        self._interval_s = interval_s
        self._lifetime_s = lifetime_s
        self._next_turn_at = first_turn_at
        self._hosts: Mapping[str, CheckedHost] = {}
        self._addresses: Sequence[str] = (address,)
        self._states: dict[str, HostState | None] = {}
        self._checked_at: dict[str, float] = {}
        self._changing: dict[str, None] = {}
        """In the order in which they started to change."""
        self._wanted: set[str] = set()
        self._open: set[tuple[str, int]] = set()
        self._started_at: dict[tuple[str, int], float] = {}
        self._paced = deque[tuple[float, str, int, int]]()
        """The start time, host, port and batch of the open requests that have not started yet."""
        self._next_paced_at = NEVER
        self._passed_at: dict[int, float] = {}
        """By port."""
        self._paces_recovery = False
        self._sweeps = {trend: _Sweep(trend) for trend in Trend}
        self._batch_count = 0

    def set_hosts(self, hosts: Mapping[str, CheckedHost], addresses: Sequence[str]) -> None:
        """Switch to these hosts. New ones are next in turn. `addresses` are those that share the turns."""
        self._hosts, self._addresses = hosts, addresses
        self._states = {host: self._states.get(host) for host in hosts}
        self._checked_at = {host: self._checked_at.get(host, NEVER) for host in self._spread(hosts)}
        self._changing = {host: None for host in self._changing if host in hosts}
        self._wanted.intersection_update(hosts)
        self._started_at = {key: at for key, at in self._started_at.items() if key[0] in hosts}

    def set_state(self, host: str, state: HostState | None, *, is_changing: bool) -> None:
        """Record a host's confirmed state, and whether its latest replies contradict that state."""
        self._states[host] = state
        if is_changing:
            self._changing[host] = None
        else:
            self._changing.pop(host, None)

    def check_soon(self, host: str) -> None:
        """Check a host out of turn, unless it is checked in every interval already."""
        if host in self._hosts and host not in self._changing:
            self._wanted.add(host)
            self.wake_at = NEVER

    def start_sweep(self) -> None:
        """Check twelve hosts at once, because the agent has fallen silent."""
        self._sweeps[Trend.FAILING].restart()
        self.wake_at = NEVER

    def finish(self, request: IngressRequest, new_trend: Trend | None, now_s: float, *, passed: bool) -> None:
        """Close a request. `new_trend` is set if its reply is the first to contradict the port's result."""
        self._open.discard((request.host, request.port))
        if passed:
            self._passed_at[request.port] = now_s
        if new_trend is not None:
            sweep = self._sweeps[new_trend]
            if not request.batch and now_s >= sweep.may_restart_at:
                sweep.may_restart_at = now_s + self._interval_s
                sweep.restart()
            elif request.batch and request.batch == sweep.batch:
                sweep.hits.add(request.host)
                sweep.is_due |= 2 * len(sweep.hits) > sweep.batch_size
        if new_trend is not None or self._changing:
            self.wake_at = NEVER

    def due(self, now_s: float, *, takes_every_turn: bool) -> list[IngressRequest]:
        """Return the requests to start now. The caller must `finish` each of them."""
        requests = self._repeat_changing(now_s)
        for sweep in self._sweeps.values():
            if sweep.is_due:
                requests += self._next_batch(sweep, now_s)
        requests += self._start(sorted(self._wanted), now_s)
        self._wanted.clear()
        if now_s >= self._next_turn_at:
            turn = int(self._next_turn_at // self._interval_s) % len(self._addresses)
            if takes_every_turn or not self._started_at or self._addresses[turn] == self._address:
                self._pace_hosts(self._next_in_turn(), now_s)
            missed = (now_s - self._next_turn_at) // self._interval_s
            self._next_turn_at += (missed + 1) * self._interval_s
        requests += self._start_paced(now_s)
        repeats = (self._repeat_at(host, port) for host in self._changing for port in self._idle_ports(host))
        self.wake_at = min([self._next_turn_at, *(at for at in repeats if at > now_s)])
        if self._paced:
            self.wake_at = min(self.wake_at, self._paced[0][0])
        return requests

    def _repeat_changing(self, now_s: float) -> list[IngressRequest]:
        requests = []
        idle = [(host, port) for host in self._changing for port in self._idle_ports(host)]
        for host, port in idle:
            if now_s >= self._repeat_at(host, port) and len(self._open) < MAX_OPEN_REQUESTS:
                others_pass = self._passed_at.get(port, NEVER) >= self._started_at.get((host, port), now_s)
                may_be_limited = others_pass or (
                    self._paces_recovery and self._states[host] is HostState.DOWN
                )
                if may_be_limited and len(self._paced) < _PACED_STARTS_PER_INTERVAL:
                    self._pace(host, port, now_s)
                else:
                    requests.append(self._open_request(host, port, now_s))
        return requests

    def _pace_hosts(self, hosts: Iterable[str], now_s: float, batch: int = 0) -> None:
        for host in hosts:
            self._checked_at[host] = now_s
            for port in self._idle_ports(host):
                self._pace(host, port, now_s, batch)

    def _pace(self, host: str, port: int, now_s: float, batch: int = 0) -> None:
        start_at = max(now_s, self._next_paced_at)
        self._next_paced_at = start_at + self._interval_s / _PACED_STARTS_PER_INTERVAL
        self._paced.append((start_at, host, port, batch))
        self._open.add((host, port))

    def _start_paced(self, now_s: float) -> list[IngressRequest]:
        requests = []
        while self._paced and self._paced[0][0] <= now_s:
            _, host, port, batch = self._paced.popleft()
            if host in self._hosts and port in self._hosts[host].uses_tls_by_port:
                requests.append(self._open_request(host, port, now_s, batch))
            else:
                self._open.discard((host, port))
        return requests

    def _next_in_turn(self) -> list[str]:
        """Take the hosts that have waited longest.

        While hosts are down, one place goes to them, so that they return soon. Another goes to a host that
        is up, because the address would leave if all such results grew old.
        """

        def longest_waiting(count: int, matches: Callable[[HostState | None], bool]) -> list[str]:
            hosts = (h for h in self._checked_at if h not in self._changing and matches(self._states[h]))
            return nsmallest(count, hosts, key=self._checked_at.__getitem__)

        down = longest_waiting(HOSTS_PER_TURN, lambda state: state is HostState.DOWN)
        others = longest_waiting(HOSTS_PER_TURN, lambda state: state is not HostState.DOWN)
        if not down:
            return others
        up = longest_waiting(1, lambda state: state is HostState.UP)
        return list(dict.fromkeys([down[0], *up, *others, *down]))[:HOSTS_PER_TURN]

    def _next_batch(self, sweep: _Sweep, now_s: float) -> list[IngressRequest]:
        """Hosts that were up come first, because a load balancer may answer the others by itself.

        Later batches start with the recent results, which keep a dead address from leaving.
        """
        candidates = [
            host
            for host in sorted(self._checked_at, key=self._checked_at.__getitem__)
            if host not in sweep.visited
            and host not in self._changing
            and (self._states[host] is HostState.DOWN) == (sweep.trend is Trend.RECOVERING)
            and self._idle_ports(host)
        ]
        recent_since = now_s - self._lifetime_s if sweep.visited else NEVER
        groups: dict[tuple[bool, int], list[str]] = {}
        for host in candidates:
            rank = self._checked_at[host] < recent_since, _SWEEP_ORDER[self._states[host]]
            groups.setdefault(rank, []).append(host)
        hosts = [host for rank in sorted(groups) for host in self._spread(groups[rank])][:HOSTS_PER_BATCH]
        starts_recovery = sweep.trend is Trend.RECOVERING and not sweep.visited
        if starts_recovery:
            self._paces_recovery = 2 * len(sweep.hits) < sweep.batch_size
        self._batch_count += 1
        sweep.is_due, sweep.batch, sweep.batch_size, sweep.hits = False, self._batch_count, len(hosts), set()
        sweep.visited.update(hosts)
        if starts_recovery and self._paces_recovery and len(self._paced) < _PACED_STARTS_PER_INTERVAL:
            self._pace_hosts(hosts, now_s, sweep.batch)
            return []
        return self._start(hosts, now_s, sweep.batch)

    def _spread(self, hosts: Iterable[str]) -> list[str]:
        """Put the first host of each application before the second of any, and likewise for namespaces."""
        by_application, by_namespace = Counter[str](), Counter[tuple[int, str]]()
        ranks = {}
        for name in hosts:
            host = self._hosts[name]
            by_application[host.application] += 1
            layer = by_application[host.application]
            by_namespace[layer, host.namespace] += 1
            ranks[name] = layer, by_namespace[layer, host.namespace]
        return sorted(ranks, key=ranks.__getitem__)

    def _start(self, hosts: Iterable[str], now_s: float, batch: int = 0) -> list[IngressRequest]:
        requests = []
        for host in hosts:
            self._checked_at[host] = now_s
            requests += [self._open_request(host, port, now_s, batch) for port in self._idle_ports(host)]
        return requests

    def _open_request(self, name: str, port: int, now_s: float, batch: int = 0) -> IngressRequest:
        host = self._hosts[name]
        self._open.add((name, port))
        self._started_at[name, port] = self._checked_at[name] = now_s
        return IngressRequest(self._address, port, name, host.path, host.uses_tls_by_port[port], batch)

    def _idle_ports(self, host: str) -> list[int]:
        return [port for port in self._hosts[host].uses_tls_by_port if (host, port) not in self._open]

    def _repeat_at(self, host: str, port: int) -> float:
        return self._started_at.get((host, port), NEVER) + self._interval_s
