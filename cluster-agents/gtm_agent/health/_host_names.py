# SPDX-License-Identifier: Apache-2.0
"""Replaces each endpoint that is a host name with one endpoint for each of its addresses."""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

import structlog

from gtm.model.ids import ServiceKey
from gtm.monitor.checks.allow_list import why_outside_allow_list
from gtm.monitor.checks.resolver import HostResolution, Resolver
from gtm_agent.health._saved_addresses import SavedAddresses
from gtm_agent.services import DiscoveredEndpoint, DiscoveredService, DiscoveredServices

_log = structlog.get_logger()


class EndpointResolver:
    """Calls `on_services` with services whose endpoints are all IP addresses.

    A service with a new name keeps its previous version until the first lookup ends or times out. The first
    call waits for those lookups, because it would otherwise withdraw the service.
    """

    def __init__(
        self,
        on_services: Callable[[DiscoveredServices], None],
        addresses: SavedAddresses,
        allowed_networks: Sequence[str],
        resolver: Resolver,
    ) -> None:
        self._resolver = resolver
        self._on_services = on_services
        self._addresses = addresses
        self._allowed_networks = allowed_networks
        self._declared: DiscoveredServices = {}
        self._resolved: DiscoveredServices | None = None
        self._names_by_service: dict[ServiceKey, set[str]] = {}
        self._names: set[str] = set()
        self._names_changed = asyncio.Event()
        self._lookups: dict[str, HostResolution] = {}

    def update(self, services: DiscoveredServices) -> None:
        """Take the services as their source declares them."""
        for key in self._names_by_service.keys() - services.keys():
            del self._names_by_service[key]
        for key, service in services.items():
            if service is not self._declared.get(key):
                self._names_by_service.pop(key, None)
                if names := {endpoint.dns_name for endpoint in service.endpoints if endpoint.dns_name}:
                    self._names_by_service[key] = names
        self._declared = dict(services)
        self._names = set().union(*self._names_by_service.values())
        for name in {*self._lookups, *self._addresses.by_name} - self._names:
            self._lookups.pop(name, None)
            self._addresses.set(name, ())
        self._names_changed.set()
        self._publish()

    def alerts(self) -> list[str]:
        """Return one alert for all names that have a problem."""
        problems = [f"{name} {problem}" for name in sorted(self._lookups) if (problem := self._problem(name))]
        others = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
        return [f"endpoint {problems[0]}{others}"] if problems else []

    async def run(self) -> None:
        """Resolve the names until cancelled."""
        watches: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            group.create_task(self._addresses.run())
            while True:
                self._names_changed.clear()
                for name in watches.keys() - self._names:
                    watches.pop(name).cancel()
                for name in self._names - watches.keys():
                    watch = self._resolver.watch(
                        name, partial(self._on_lookup, name), self._addresses.get(name)
                    )
                    watches[name] = group.create_task(watch)
                await self._names_changed.wait()

    def _on_lookup(self, name: str, result: HostResolution) -> None:
        if name in self._names and result != self._lookups.get(name):
            self._lookups[name] = result
            self._addresses.set(name, result.addresses)
            _log.info("endpoint_resolved", name=name, addresses=result.addresses, problem=self._problem(name))
            self._publish()

    def _problem(self, name: str) -> str:
        addresses, error = self._lookups[name]
        if not addresses:
            return f"gets no traffic: {error or 'the name does not exist'}"
        if not self._usable_addresses(name):
            return "gets no traffic: its addresses are link-local or outside checks.allowed_networks"
        return f"keeps its last addresses: {error}" if error else ""

    def _usable_addresses(self, name: str) -> list[str]:
        """Return one address family, because a dual-stack name lists each server twice."""
        allowed = [
            address
            for address in self._addresses.get(name)
            if not why_outside_allow_list(address, self._allowed_networks)
        ]
        return [address for address in allowed if ":" not in address] or allowed

    def _publish(self) -> None:
        services = dict(self._declared)
        for key, names in self._names_by_service.items():
            # Even a saved name waits for its lookup, because the database may have moved since.
            if names <= self._lookups.keys():
                services[key] = self._with_addresses(services[key])
            elif self._resolved is None:
                return
            elif key in self._resolved:
                services[key] = self._resolved[key]
            else:
                del services[key]
        self._resolved = services
        self._on_services(services)

    def _with_addresses(self, service: DiscoveredService) -> DiscoveredService:
        by_socket: dict[tuple[str, int], DiscoveredEndpoint] = {}
        for endpoint in service.endpoints:
            addresses = self._usable_addresses(endpoint.dns_name) if endpoint.dns_name else [endpoint.address]
            for address in addresses:
                by_socket.setdefault((address, endpoint.port), replace(endpoint, address=address))
        return replace(service, endpoints=tuple(by_socket.values()))
