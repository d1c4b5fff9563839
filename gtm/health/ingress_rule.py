# SPDX-License-Identifier: Apache-2.0
"""Decides which hosts, addresses and clusters leave, from one witness's HTTP checks of ingresses.

1. Each reply has a `Grade`.
2. A host's best grade is kept by cluster, port and IP version.
3. A host is down at an address if it gives 5xx there while another cluster gives 2xx. So does a 404, if the
   host has given 2xx in this cluster. The other 2xx must have no `Age`, and its agent must be alive.
   A witness that has never seen the cluster with its agent also counts a request that hangs.
4. It is also down if it has fallen from its best to an error. While the agent is silent, any fall counts.
5. Line 4 is waived if the witness sees other clusters and none is better, unless the agent is silent and the
   grade is the lowest or the host is down already.
6. A 2xx without `Age` on either port makes a host up instead. A closed port 80 is ignored if port 443
   responds, other than with 404.
7. A host that is down leaves that address. An address leaves if two applications are down there, and none up.
8. With a silent agent, a cluster or an address leaves if more applications are down there than up. It returns
   with its agent, or when a host is up.

Invariant: nothing leaves unless a host is down after rise and fall, and nothing returns merely because
results grow old. Witnesses vote by this rule, and the commands that predict a failover run it too.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, IntEnum
from http import HTTPStatus
from typing import NamedTuple

from gtm.health.ingress_hosts import CheckedHost, Ingress
from gtm.model.ids import ServiceKey
from gtm.model.vote import IngressCause

RESULT_LIFETIME_S = 30.0
NEVER = float("-inf")
_MIN_APPLICATIONS = 2


class Grade(IntEnum):
    """How good a reply is."""

    UNAVAILABLE = 0
    """502 to 504, or no response."""
    ERROR = 1
    """Another 5xx, or a response with a certificate that has expired since the witness saw it valid."""
    NOT_FOUND = 2
    """404, which is also what an ingress controller gives without its routes."""
    REJECTED = 3
    """403, 429, or a demand for a client certificate. The request may never reach the cluster."""
    OTHER = 4
    """3xx, or another 4xx."""
    SUCCESS = 5


_GRADE_BY_STATUS = {403: Grade.REJECTED, 404: Grade.NOT_FOUND, 429: Grade.REJECTED}


class HostReply(NamedTuple):
    """What one request got. `status` is 0 without an HTTP response."""

    grade: Grade
    status: int = 0
    reason: str = ""
    is_cached: bool = False
    """A cache adds `Age`, and may go on serving a page after the cluster behind it has died."""
    is_certificate_expired: bool | None = None
    at_s: float = NEVER
    hangs: bool = False
    """Whether the request timed out after the address had accepted the connection."""

    def __int__(self) -> int:
        """The rank for rise and fall. A first error takes no effect at once."""
        return self.grade - Grade.ERROR

    @property
    def responds(self) -> bool:
        """A 502 to 504 comes from a proxy, not from the host."""
        return self.grade > Grade.UNAVAILABLE

    @property
    def is_up(self) -> bool:
        return self.grade is Grade.SUCCESS and not self.is_cached


NO_RESPONSE = HostReply(Grade.UNAVAILABLE)


class HostState(Enum):
    """A host that is neither up nor down has no state."""

    UP = "up"
    DOWN = "down"


class Trend(Enum):
    """How the latest reply differs from the confirmed one."""

    FAILING = "failing"
    RECOVERING = "recovering"


class PortResult(NamedTuple):
    """The confirmed reply of one host on one port of an address."""

    reply: HostReply
    best: Grade | None = None
    """None if the host has never responded on this port in this cluster, over this IP version."""
    trend: Trend | None = None
    is_recent: bool = True
    """Whether the reply is younger than `RESULT_LIFETIME_S`."""
    lacks_history: bool = False
    """Whether the agent has been silent since the witness started without stored votes."""

    @property
    def is_error(self) -> bool:
        """Whether line 3 applies. A host that has only given 502 to 504 does not recover by timing out."""
        if self.reply.status == HTTPStatus.NOT_FOUND:
            return self.best is Grade.SUCCESS
        is_reachable = self.best is Grade.UNAVAILABLE or (self.lacks_history and self.reply.hangs)
        return self.reply.status >= 500 or (is_reachable and not self.reply.responds)

    def has_fallen(self, *, is_silent: bool) -> bool:
        """Return whether line 4 applies."""
        grade = self.reply.grade
        return self.best is not None and grade < self.best and (grade <= Grade.ERROR or is_silent)

    def is_bad(self, *, is_silent: bool) -> bool:
        """Return whether the reply can make its host down. The other clusters' replies decide."""
        return self.is_error or self.has_fallen(is_silent=is_silent)


@dataclass(frozen=True, slots=True, kw_only=True)
class Departures:
    """What has left. `hosts` holds pairs of an address and a host."""

    hosts: frozenset[tuple[str, str]] = frozenset()
    addresses: frozenset[str] = frozenset()
    clusters: frozenset[str] = frozenset()
    causes: Mapping[tuple[ServiceKey, str], tuple[IngressCause, ...]] = field(default_factory=dict)
    """The services that leave an address as a result, by service and address."""
    failing_everywhere: frozenset[str] = frozenset()
    """The hosts that give errors, and stay because no other cluster is better."""
    uncompared: frozenset[tuple[str, str]] = frozenset()
    """The other pairs of an address and a host whose bad reply does not count without a better cluster."""


class HostAtAddress(NamedTuple):
    """One host's results at one address."""

    address: str
    host: CheckedHost
    ports: Mapping[int, PortResult]
    is_silent: bool


class _Observation(NamedTuple):
    address: str
    host: CheckedHost
    state: HostState | None
    is_recent: bool


def grade_response(status: int, *, has_age_header: bool = False) -> HostReply:
    if status >= 500:
        grade = Grade.UNAVAILABLE if 502 <= status <= 504 else Grade.ERROR
    else:
        grade = Grade.SUCCESS if 200 <= status <= 299 else _GRADE_BY_STATUS.get(status, Grade.OTHER)
    return HostReply(grade, status, f"HTTP {status}", has_age_header)


def failed_ports(here: HostAtAddress) -> dict[int, PortResult]:
    """Return the bad replies, except for those that line 6 sets aside."""
    if is_up(here):
        return {}
    uses_tls = here.host.uses_tls_by_port
    serves_tls = any(
        uses_tls.get(port) and each.reply.responds and each.reply.status != HTTPStatus.NOT_FOUND
        for port, each in here.ports.items()
    )
    return {
        port: each
        for port, each in here.ports.items()
        if each.is_bad(is_silent=here.is_silent)
        and (uses_tls.get(port) or each.reply.status or not serves_tls)
    }


def is_up(here: HostAtAddress) -> bool:
    return any(each.reply.is_up for each in here.ports.values())


def apply_rule(
    ingresses: Mapping[str, Ingress],
    results: Mapping[str, Mapping[str, Mapping[int, PortResult]]],
    silent_clusters: Collection[str],
    before: Departures | None = None,
) -> Departures:
    """Return what leaves, by one witness's results for each host, address and port.

    The addresses and clusters in `before` return only after a new response.
    """
    before = before or Departures()
    by_address: dict[str, list[_Observation]] = {address: [] for address in ingresses}
    failing_everywhere, uncompared = set(), set()
    for name, own_results in results.items():
        places = [
            HostAtAddress(address, host, ports, not ingress.clusters.isdisjoint(silent_clusters))
            for address, ports in own_results.items()
            if (ingress := ingresses.get(address)) and (host := ingress.hosts.get(name))
        ]
        for here in places:
            failed = failed_ports(here)
            was_down = (here.address, name) in before.hosts
            down = [each for port, each in failed.items() if _is_down(port, here, places, was_down=was_down)]
            if observation := _observe(here, down, failed.values()):
                by_address[here.address].append(observation)
            if any(_is_waived_error(port, here, places) for port in failed):
                failing_everywhere.add(name)
            elif failed and not down:
                uncompared.add((here.address, name))
    addresses = set()
    by_cluster: dict[str, list[_Observation]] = {}
    for address, observed in by_address.items():
        silent = ingresses[address].clusters.intersection(silent_clusters)
        has_left = address in before.addresses
        if _address_leaves(observed, has_left=has_left) or (
            silent and _leaves_in_silence(observed, has_left=has_left)
        ):
            addresses.add(address)
        for cluster in silent:
            by_cluster.setdefault(cluster, []).extend(observed)
    clusters = frozenset(
        cluster
        for cluster, observed in by_cluster.items()
        if _leaves_in_silence(observed, has_left=cluster in before.clusters)
    )
    hosts = frozenset(
        (each.address, each.host.host)
        for observed in by_address.values()
        for each in observed
        if each.state is HostState.DOWN
    )
    departures = Departures(hosts=hosts, addresses=frozenset(addresses), clusters=clusters)
    causes = _causes(ingresses, departures)
    return replace(
        departures,
        causes=causes,
        failing_everywhere=frozenset(failing_everywhere),
        uncompared=frozenset(uncompared),
    )


def _comparable(port: int, other: HostAtAddress) -> list[PortResult]:
    """A load balancer's redirect on port 80 is no better than an error on port 443."""
    seen = {number: each for number, each in other.ports.items() if each.best is not None}
    return [seen[port]] if port in seen else list(seen.values())


def _better(port: int, here: HostAtAddress, places: Sequence[HostAtAddress]) -> list[PortResult]:
    """Another address of the same cluster counts too, because clients can use it."""
    grade = here.ports[port].reply.grade
    return [each for other in places for each in _comparable(port, other) if each.reply.grade > grade]


def _is_waived_error(port: int, here: HostAtAddress, places: Sequence[HostAtAddress]) -> bool:
    is_error = here.ports[port].has_fallen(is_silent=False)
    return is_error and _can_be_waived(port, here, places) and not _better(port, here, places)


def _can_be_waived(port: int, here: HostAtAddress, places: Sequence[HostAtAddress]) -> bool:
    if here.is_silent and not here.ports[port].reply.responds:
        return False
    return any(other.host.cluster != here.host.cluster and _comparable(port, other) for other in places)


def _is_down(port: int, here: HostAtAddress, places: Sequence[HostAtAddress], *, was_down: bool) -> bool:
    """A change everywhere is confirmed at one address first, so a host waits while the others follow.

    A cache sends `Age` only with some responses, so a cached 2xx elsewhere does not bring a host back.
    """
    result = here.ports[port]
    if result.trend is Trend.RECOVERING and not was_down:
        return False
    better = [
        each
        for other in places
        if result.is_error and other.host.cluster != here.host.cluster and not other.is_silent
        for each in other.ports.values()
        if each.reply.is_up or (was_down and each.reply.grade is Grade.SUCCESS)
    ]
    if result.has_fallen(is_silent=here.is_silent):
        if (was_down and here.is_silent) or not _can_be_waived(port, here, places):
            return True
        better += _better(port, here, places)
    return any(was_down or each.trend is not Trend.FAILING for each in better)


def _observe(
    here: HostAtAddress, down: Collection[PortResult], failed: Collection[PortResult]
) -> _Observation | None:
    """Return None for a host whose replies say nothing about the address."""
    if down:
        return _Observation(here.address, here.host, HostState.DOWN, any(each.is_recent for each in down))
    counted = [each for each in failed if each.best] or [
        each for each in here.ports.values() if each.reply.responds
    ]
    # A new redirect on port 80 must not renew an old success on port 443, which may be hanging.
    is_recent = all(each.is_recent for each in counted)
    state = HostState.UP if is_up(here) else None
    return _Observation(here.address, here.host, state, is_recent) if counted else None


def _address_leaves(observed: Sequence[_Observation], *, has_left: bool) -> bool:
    recent = [each for each in observed if each.is_recent]
    if _applications(recent, HostState.UP):
        return False
    if has_left and not _applications(recent, None):
        return True
    return len(_applications(observed if has_left else recent, HostState.DOWN)) >= _MIN_APPLICATIONS


def _leaves_in_silence(observed: Sequence[_Observation], *, has_left: bool) -> bool:
    recent = [each for each in observed if each.is_recent]
    # A host still responds at an address that only has not reached its turn, if others respond alike there.
    alike = {(each.address, each.state) for each in recent if each.state is not HostState.DOWN}
    responding = {each.host.host for each in observed if (each.address, each.state) in alike}
    up = _applications(recent, HostState.UP)
    down = _applications([each for each in recent if each.host.host not in responding], HostState.DOWN) - up
    return len(down) > len(up) or (has_left and not up)


def _applications(observed: Sequence[_Observation], state: HostState | None) -> set[str]:
    return {each.host.application for each in observed if each.state is state}


def _causes(
    ingresses: Mapping[str, Ingress], left: Departures
) -> dict[tuple[ServiceKey, str], tuple[IngressCause, ...]]:
    causes = {}
    for address, ingress in ingresses.items():
        for service, hosts in ingress.hosts_by_service.items():
            applies = {
                IngressCause.HOST: any((address, host) in left.hosts for host in hosts),
                IngressCause.ADDRESS: address in left.addresses and service in ingress.services,
                IngressCause.CLUSTER: ingress.clusters <= left.clusters,
            }
            if any(applies.values()):
                causes[service, address] = tuple(filter(applies.__getitem__, applies))
    return causes
