# SPDX-License-Identifier: Apache-2.0
"""Finds the addresses of the cluster's gateways, from the settings or from a LoadBalancer Service.

Host names are resolved periodically. An address that disappears is kept until another is found.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from ipaddress import ip_address

import msgspec
import structlog

from gtm.model.ids import ServiceKey
from gtm.model.locality import Locality
from gtm.model.multicluster_service import GatewayAddressesOnPort
from gtm.model.public_https import public_https
from gtm.model.report import Gateway, GatewayLimits, GatewayPorts
from gtm.runtime.waiting import until_tick_s
from gtm_agent.addresses.resolver import CachingResolver
from gtm_agent.kubernetes.core_types import KubeService
from gtm_agent.settings import GatewaySettings

_log = structlog.get_logger()

POLL_INTERVAL_S = 1.0


@dataclass(frozen=True, slots=True)
class _GatewayAddresses:
    addresses: tuple[str, ...]
    ports: GatewayPorts


class GatewayAddressTracker:
    """Tracks gateway addresses. `find_service` looks up a Service; `on_change` signals a change."""

    def __init__(
        self,
        settings: Sequence[GatewaySettings],
        find_service: Callable[[ServiceKey], KubeService | None],
        on_change: Callable[[], None],
        *,
        has_acme: bool = False,
        has_host_certificates: bool = False,
    ) -> None:
        self._has_acme = has_acme
        self._has_host_certificates = has_host_certificates
        self._settings = settings
        self._find_service = find_service
        self._on_change = on_change
        self._resolver = CachingResolver()
        self._addresses_by_gateway = {
            gateway.name: _GatewayAddresses(
                (gateway.address,), GatewayPorts(ingress=gateway.ingress, public=gateway.public)
            )
            for gateway in settings
            if gateway.address
        }

    def gateways(self, region_for_locality: str = "") -> tuple[Gateway, ...]:
        """Return the gateways whose address is known."""
        return tuple(
            Gateway(
                name=gateway.name,
                addresses=self._addresses_by_gateway[gateway.name].addresses,
                ports=self._addresses_by_gateway[gateway.name].ports,
                locality=Locality(region_for_locality, gateway.zone),
                limits=_limits(gateway),
                connect_only=gateway.connect_only or msgspec.UNSET,
                routes_by_host=bool(gateway.external and gateway.ingress) or msgspec.UNSET,
                public_https=self._public_https(gateway) if gateway.public else msgspec.UNSET,
            )
            for gateway in self._settings
            if gateway.name in self._addresses_by_gateway
        )

    def _public_https(self, gateway: GatewaySettings) -> str:
        """An external gateway gets no restriction from gtm, so it counts as serving every host."""
        return public_https(
            has_certificate=bool(gateway.public_certificate or gateway.public_secret or gateway.external),
            trusted_hops=gateway.public_trusted_hops,
            has_acme=self._has_acme,
            has_host_certificates=self._has_host_certificates,
        ).value

    async def run(self) -> None:
        """Follow load balancers until cancelled."""
        while True:
            await self.refresh()
            await asyncio.sleep(until_tick_s(POLL_INTERVAL_S))

    async def refresh(self) -> None:
        """Refresh the addresses of all load balancers once."""
        changed = False
        for gateway in self._settings:
            if gateway.service and (service := self._find_service(ServiceKey.parse(gateway.service))):
                changed |= await self._refresh_gateway(gateway, service)
        if changed:
            self._on_change()

    async def _refresh_gateway(self, gateway: GatewaySettings, service: KubeService) -> bool:
        addresses: set[str] = set()
        for ingress_point in service.status.load_balancer.ingress or ():
            if ingress_point.ip:
                addresses.add(ingress_point.ip)
            else:
                addresses.update(await self._resolver.addresses(ingress_point.hostname))
        if not addresses:
            return False
        ingress_port = _load_balancer_port(service, gateway.ingress)
        public_port = _load_balancer_port(service, gateway.public)
        discovered = _GatewayAddresses(
            tuple(sorted(addresses, key=lambda text: (ip_address(text).version, text))),
            GatewayPorts(ingress_port, public_port),
        )
        if self._addresses_by_gateway.get(gateway.name) == discovered:
            return False
        self._addresses_by_gateway[gateway.name] = discovered
        _log.info(
            "gateway_found", gateway=gateway.name, service=gateway.service, addresses=discovered.addresses
        )
        return True


def egress_addresses(
    settings: Sequence[GatewaySettings], ready_addresses_of: Callable[[ServiceKey], tuple[str, ...]]
) -> frozenset[tuple[str, int]]:
    """Return the addresses and ports of the egress listeners. `ready_addresses_of` returns a Service's ready
    endpoints.
    """
    sockets = set()
    for gateway in settings:
        service_name = gateway.egress_service or gateway.service
        gateway_addresses = (
            ready_addresses_of(ServiceKey.parse(service_name)) if service_name else (gateway.address or "",)
        )
        sockets |= {(address, gateway.egress) for address in gateway_addresses if address and gateway.egress}
    return frozenset(sockets)


def egress_endpoints(
    settings: Sequence[GatewaySettings], ready_addresses_of: Callable[[ServiceKey], tuple[str, ...]]
) -> tuple[GatewayAddressesOnPort, ...] | None:
    """Return the egress endpoints for imported Services, or None if no gateway has an egress listener.

    Loopback and link-local addresses are omitted, because Kubernetes rejects them as endpoints.
    """
    if not any(gateway.egress for gateway in settings):
        return None
    addresses_by_port: dict[int, set[str]] = {}
    for address, port in egress_addresses(settings, ready_addresses_of):
        if _is_valid_endpoint_address(address):
            addresses_by_port.setdefault(port, set()).add(address)
    return tuple(
        GatewayAddressesOnPort(port=port, addresses=tuple(sorted(port_addresses)))
        for port, port_addresses in sorted(addresses_by_port.items())
    )


def _limits(gateway: GatewaySettings) -> GatewayLimits | msgspec.UnsetType:
    if not (gateway.requests_per_s or gateway.megabits_per_s):
        return msgspec.UNSET
    return GatewayLimits(
        requests_per_second=gateway.requests_per_s, megabits_per_second=gateway.megabits_per_s
    )


def _is_valid_endpoint_address(ip_text: str) -> bool:
    address = ip_address(ip_text)
    return not (
        address.is_loopback or address.is_link_local or address.is_multicast or address.is_unspecified
    )


def _load_balancer_port(service: KubeService, target_port: int) -> int:
    """Return the load balancer port that targets `target_port`, or `target_port` if there is none."""
    for service_port in service.spec.ports:
        if target_port and service_port.target_port == target_port:
            return service_port.port
    return target_port
