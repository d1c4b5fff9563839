# SPDX-License-Identifier: Apache-2.0
"""Tells new pods from failed ones. An EndpointSlice shows both as not ready.

A pod is starting if it was not ready when it appeared, until it is ready or its grace period ends. A pod that
is not ready when the agent starts has failed, unless the previous run saved it as starting.

A backend that was added to a host has the same grace period, until it has a ready pod. It is kept beside the
addresses of its pods, as `host:` and the host name.
"""

import time
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path

from gtm.model.ids import ServiceKey
from gtm_agent.health._saved_addresses import SavedAddresses
from gtm_agent.kubernetes.core_types import EndpointSlice

GRACE_PERIOD_S = 300.0
_HOST = "host:"


class StartingPods:
    """The addresses of each Service's starting pods. Without a `path`, a restart forgets them."""

    def __init__(
        self,
        path: Path | None = None,
        grace_period_s: float = GRACE_PERIOD_S,
        monotonic_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._grace_period_s = grace_period_s
        self.saved = SavedAddresses(path)
        self.monotonic_s = monotonic_s
        self._deadlines: dict[ServiceKey, dict[str, float]] = {}
        self._is_listed = False

    def addresses(self, service: ServiceKey) -> Collection[str]:
        return self._deadlines.get(service, ())

    def add_backend(self, service: ServiceKey, host: str) -> None:
        if self._grace_period_s:
            deadline = self.monotonic_s() + self._grace_period_s
            self._set(service, {_HOST + host: deadline} | self._deadlines.get(service, {}))

    def is_new_backend(self, service: ServiceKey, host: str) -> bool:
        return _HOST + host in self.addresses(service)

    def update(
        self, service: ServiceKey, before: Iterable[EndpointSlice], after: Collection[EndpointSlice]
    ) -> None:
        """Apply a change of a Service's slices."""
        if not self._grace_period_s:
            return
        unready = {
            address
            for endpoint_slice in after
            for endpoint in endpoint_slice.endpoints or ()
            if endpoint.conditions and endpoint.conditions.ready is False
            for address in endpoint.addresses[:1]
        }
        known = self.addresses(service) if self._is_listed else self.saved.get(str(service))
        hosts = {name for name in known if name.startswith(_HOST)}
        if hosts and unready == _all_addresses(after):
            unready |= hosts
        if not self._is_listed:
            added = unready.intersection(known)
        else:
            added = unready and unready - _all_addresses(before)
        deadline = self.monotonic_s() + self._grace_period_s
        deadlines = dict.fromkeys(added, deadline) | self._deadlines.get(service, {})
        self._set(service, {address: deadlines[address] for address in unready & deadlines.keys()})

    def pop_expired(self) -> set[ServiceKey]:
        """End the grace periods that are over, and return their Services. The first call marks the end of
        the initial list.
        """
        if not self._is_listed:
            self._is_listed = True
            for name in list(self.saved.by_name):
                self.saved.set(name, ())
            for service, deadlines in list(self._deadlines.items()):
                self._set(service, deadlines)
        now = self.monotonic_s()
        expired = {
            service for service, deadlines in self._deadlines.items() if min(deadlines.values()) <= now
        }
        for service in expired:
            self._set(service, {address: at for address, at in self._deadlines[service].items() if at > now})
        return expired

    def seconds_until_expiry(self) -> float | None:
        first = min((min(deadlines.values()) for deadlines in self._deadlines.values()), default=None)
        return None if first is None else max(0.0, first - self.monotonic_s())

    def _set(self, service: ServiceKey, deadlines: Mapping[str, float]) -> None:
        if deadlines:
            self._deadlines[service] = dict(deadlines)
        else:
            self._deadlines.pop(service, None)
        if self._is_listed:
            self.saved.set(str(service), tuple(sorted(deadlines)))


def _all_addresses(slices: Iterable[EndpointSlice]) -> set[str]:
    return {
        address
        for endpoint_slice in slices
        for endpoint in endpoint_slice.endpoints or ()
        for address in endpoint.addresses[:1]
    }
