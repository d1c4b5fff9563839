# SPDX-License-Identifier: Apache-2.0
"""Tracks the ports and services whose callers one Envoy keeps denying.

A single burst, such as a port scan, does not count. An entry stays until a whole window of load reports lacks
it, which also limits the writes to etcd that a stranger can cause.
"""

from collections import Counter, deque
from collections.abc import Hashable, Iterable

from gtm.model.ids import ServiceName

_MAX_SERVICES = 200


class _Repeated[Key: Hashable]:
    def __init__(self, *, window_reports: int, min_reports: int) -> None:
        self._reports = deque[frozenset[Key]](maxlen=window_reports)
        self._min_reports = min_reports
        self.keys = frozenset[Key]()

    def record(self, keys: frozenset[Key]) -> None:
        self._reports.append(keys)
        counts = Counter(key for report in self._reports for key in report)
        self.keys = frozenset(key for key in counts if counts[key] >= self._min_reports or key in self.keys)


class RepeatedDenials:
    """Strangers reach ports more often than services, so a port needs more evidence."""

    def __init__(self) -> None:
        self._ports = _Repeated[int](window_reports=12, min_reports=3)
        self._calls = _Repeated[tuple[str, ServiceName]](window_reports=36, min_reports=2)

    def record(self, ports: frozenset[int], calls: frozenset[tuple[str, ServiceName]]) -> bool:
        """Add one load report, and return whether the result has changed."""
        before = self._ports.keys, self._calls.keys
        self._ports.record(ports)
        self._calls.record(calls)
        return before != (self._ports.keys, self._calls.keys)

    @property
    def ports(self) -> tuple[int, ...]:
        return tuple(sorted(self._ports.keys))

    @property
    def services(self) -> dict[str, tuple[ServiceName, ...]]:
        return services_by_denial(self._calls.keys)


def services_by_denial(calls: Iterable[tuple[str, ServiceName]]) -> dict[str, tuple[ServiceName, ...]]:
    grouped: dict[str, list[ServiceName]] = {}
    for denial, service in sorted(set(calls)):
        grouped.setdefault(str(denial), []).append(service)
    return {denial: tuple(services[:_MAX_SERVICES]) for denial, services in grouped.items()}
