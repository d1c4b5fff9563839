# SPDX-License-Identifier: Apache-2.0
"""Remembers a host's load balancers after its object is gone, for a successor that has no status yet.

The time is limited, because no controller may ever accept the successor.
"""

from collections.abc import Callable

from gtm_agent.sources.kubernetes._starting_pods import GRACE_PERIOD_S
from gtm_agent.sources.kubernetes.route_parser import RouteHostsAndBackends

_NamespaceAndHost = tuple[str, str]


class ReleasedAddresses:
    """The last object that had addresses for each host."""

    def __init__(self, monotonic_s: Callable[[], float]) -> None:
        self._monotonic_s = monotonic_s
        self._released: dict[_NamespaceAndHost, tuple[float, RouteHostsAndBackends]] = {}

    def add(self, host: _NamespaceAndHost, parsed_route: RouteHostsAndBackends) -> None:
        self._released[host] = self._monotonic_s() + GRACE_PERIOD_S, parsed_route

    def get(self, host: _NamespaceAndHost) -> RouteHostsAndBackends | None:
        return self._released[host][1] if host in self._released else None

    def discard(self, host: _NamespaceAndHost) -> None:
        self._released.pop(host, None)

    def pop_expired(self) -> list[_NamespaceAndHost]:
        now = self._monotonic_s()
        expired = [host for host, (deadline, _) in self._released.items() if deadline <= now]
        for host in expired:
            del self._released[host]
        return expired

    def seconds_until_expiry(self) -> float | None:
        first = min((deadline for deadline, _ in self._released.values()), default=None)
        return None if first is None else max(0.0, first - self._monotonic_s())
