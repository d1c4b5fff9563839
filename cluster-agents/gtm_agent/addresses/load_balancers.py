# SPDX-License-Identifier: Apache-2.0
"""Tracks the external load balancers of each service and resolves their addresses.

While a service's load balancers are unknown, it keeps the previous ones, even across a restart. Other sites'
witnesses check their health, because many are unreachable from inside their own cluster.
"""

import asyncio
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from ipaddress import ip_address

import structlog

from gtm.model.ids import ServiceKey
from gtm.model.locality import Locality
from gtm.model.report import Gateway, GatewayPorts
from gtm.runtime.waiting import until_tick_s
from gtm_agent.addresses.resolver import CachingResolver
from gtm_agent.services import LoadBalancerAddress

_log = structlog.get_logger()

POLL_INTERVAL_S = 1.0
_PORT = re.compile(r":\d+$")
LINGER_S = 60.0
"""How long an unused load balancer stays in the profile, so that no report names a missing one."""


class ExternalLoadBalancerTracker:
    """Tracks external load balancers and calls `on_change` when `gateways` or `names` changes."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._resolver = CachingResolver()
        self._declared: dict[ServiceKey, tuple[LoadBalancerAddress, ...]] = {}
        self._addresses: dict[LoadBalancerAddress, tuple[str, ...]] = {}
        self._reported: dict[ServiceKey, tuple[LoadBalancerAddress, ...]] = {}
        self._unused_since: dict[LoadBalancerAddress, float] = {}

    def names(self, key: ServiceKey) -> tuple[str, ...]:
        """Return a service's load balancers, sorted. The old ones apply until a new one has an address."""
        return tuple(sorted(balancer.name for balancer in self._reported.get(key, ())))

    def gateways(self, region_for_locality: str) -> tuple[Gateway, ...]:
        """Return the load balancers with known addresses as gateways, sorted by name."""
        gateways = [
            Gateway(
                name=balancer.name,
                addresses=addresses,
                ports=GatewayPorts(public=balancer.port),
                locality=Locality(region_for_locality),
                connect_only=True,
            )
            for balancer, addresses in self._addresses.items()
            if addresses
        ]
        return tuple(sorted(gateways, key=lambda gateway: gateway.name))

    def update(self, changed_services: Mapping[ServiceKey, tuple[LoadBalancerAddress, ...] | None]) -> None:
        """Set the load balancers of the changed services. None means none, and () means unknown."""
        for key, balancers in changed_services.items():
            if balancers is None:
                self._declared.pop(key, None)
            elif balancers or key not in self._declared:
                self._declared[key] = balancers
        self._reconcile(asyncio.get_running_loop().time())

    def restore(
        self,
        external_lb_names_by_service: Mapping[ServiceKey, Collection[str]],
        stored_gateways: Iterable[Gateway],
    ) -> None:
        """Restore the previous run's load balancers for services that have none yet."""
        previous_gateways = {
            gateway.name: gateway
            for gateway in stored_gateways
            if gateway.is_foreign and _PORT.search(gateway.name)
        }
        for gateway in previous_gateways.values():
            self._resolver.restore(_parse_balancer(gateway.name).host, gateway.addresses)
        for key, names in external_lb_names_by_service.items():
            previous_balancers = tuple(
                _parse_balancer(name) for name in sorted(names) if name in previous_gateways
            )
            if self._declared.get(key) == ():
                self._declared[key] = previous_balancers
            if key in self._declared and not self._reported.get(key):
                self._reported[key] = previous_balancers
        in_use = (*self._declared.values(), *self._reported.values())
        for balancer in {balancer for balancers in in_use for balancer in balancers}:
            if not self._addresses.get(balancer) and balancer.name in previous_gateways:
                self._addresses[balancer] = previous_gateways[balancer.name].addresses

    async def run(self) -> None:
        """Resolve host names periodically until cancelled."""
        while True:
            await self.refresh()
            await asyncio.sleep(until_tick_s(POLL_INTERVAL_S))

    async def refresh(self) -> None:
        """Resolve every name that is due."""
        with_host_name = [balancer for balancer in self._addresses if _literal_address(balancer) is None]
        resolved = await asyncio.gather(
            *(self._resolver.addresses(balancer.host) for balancer in with_host_name)
        )
        changed_addresses = {
            balancer: addresses
            for balancer, addresses in zip(with_host_name, resolved, strict=True)
            if addresses and self._addresses.get(balancer, addresses) != addresses
        }
        self._addresses |= changed_addresses
        if changed_addresses:
            _log.info(
                "balancer_found",
                addresses={balancer.name: addresses for balancer, addresses in changed_addresses.items()},
            )
        self._reconcile(asyncio.get_running_loop().time(), have_addresses_changed=bool(changed_addresses))

    def _reconcile(self, now: float, *, have_addresses_changed: bool = False) -> None:
        """Start tracking new load balancers and drop unused ones."""
        in_use = {balancer for balancers in self._declared.values() for balancer in balancers}
        added = {
            balancer: _literal_address(balancer) or () for balancer in sorted(in_use - self._addresses.keys())
        }
        all_addresses = self._addresses | added
        previously_reported = self._reported
        self._reported = {}
        for key, balancers in self._declared.items():
            resolved = tuple(balancer for balancer in balancers if all_addresses.get(balancer))
            if reported := resolved or previously_reported.get(key, ()):
                self._reported[key] = reported
        in_use |= {balancer for balancers in self._reported.values() for balancer in balancers}
        self._unused_since = {
            balancer: self._unused_since.get(balancer, now) for balancer in all_addresses.keys() - in_use
        }
        expired = {
            balancer
            for balancer, unused_since in self._unused_since.items()
            if now - unused_since >= LINGER_S
        }
        self._addresses = {
            balancer: addresses for balancer, addresses in all_addresses.items() if balancer not in expired
        }
        if have_addresses_changed or expired or any(added.values()) or self._reported != previously_reported:
            self._on_change()


def _literal_address(balancer: LoadBalancerAddress) -> tuple[str, ...] | None:
    """Return the load balancer's IP address, or None if its host is a name."""
    with suppress(ValueError):
        return (str(ip_address(balancer.host)),)
    return None


def _parse_balancer(host_port: str) -> LoadBalancerAddress:
    host, _, port = host_port.rpartition(":")
    return LoadBalancerAddress(host.removeprefix("[").removesuffix("]"), int(port))
