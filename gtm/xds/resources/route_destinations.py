# SPDX-License-Identifier: Apache-2.0
"""Copies into a service's IR the settings of the services that its rules route to. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import product

from gtm.model.connection_access import ConnectionAccess
from gtm.model.document.istio.traffic_policy import ConsistentHashPart
from gtm.model.ids import ServiceKey
from gtm.model.joint_security import joint_security
from gtm.model.security import ServiceSecurity
from gtm.xds.ir.port import ServicePortConfig, ServiceTimeouts
from gtm.xds.ir.service import CanaryRoute, DestinationServiceSettings, Service, ServiceKeyAndPortId
from gtm.xds.resources import names

_NO_SECURITY = ServiceSecurity()


def add_destination_settings(service: Service, all_services: Mapping[ServiceKey, Service]) -> Service:
    """Return the service with its `destinations` set."""
    rules = service.http_rules
    routed_keys = {
        destination.service for rule in rules for destination in rule.destinations if destination.service
    }
    mirrored_keys = {mirror.service for rule in rules for mirror in rule.mirrors}
    if (
        routed_keys <= {service.key}
        and not mirrored_keys
        and len(service.ports) == 1
        and service.is_http_only
        and not service.ports[0].security.requests_by_subset
    ):
        return service
    routed = [all_services[key] for key in sorted(routed_keys)]
    other_services = [destination for destination in routed if destination.key != service.key]
    # A rollout sends the requests of the default route to subsets.
    with_subsets = [service] if any(port.security.requests_by_subset for port in service.ports) else []
    closed_ports = dict(_closed_ports(service, all_services))
    destinations = DestinationServiceSettings(
        security=tuple(_request_security(other_services)),
        security_by_cluster=tuple(
            _security_by_cluster(routed if service.key in routed_keys else [*routed, *with_subsets])
        ),
        canary_security=tuple(_canary_security(service, all_services)),
        mirror_security=tuple(_request_security(all_services[key] for key in sorted(mirrored_keys))),
        consistent_hashes=tuple(_consistent_hashes(other_services)),
        timeouts=tuple(_differing_timeouts(service, other_services)),
        connection_security=tuple(_connection_security(service, all_services)),
        closed_ports=frozenset(closed_ports),
        identity_ports=tuple((port, access) for port, access in closed_ports.items() if access),
    )
    return service if destinations == service.destinations else replace(service, destinations=destinations)


def _request_security(
    destination_services: Iterable[Service],
) -> Iterator[tuple[ServiceKey, ServiceSecurity]]:
    """Yield the request policies of each service's first port, if it has any."""
    for service in destination_services:
        security = service.ports[0].security.requests
        if security != _NO_SECURITY:
            yield service.key, security


def _security_by_cluster(destination_services: Iterable[Service]) -> Iterator[tuple[str, ServiceSecurity]]:
    """Yield the request policies of each Envoy cluster, for the services whose ports or subsets differ."""
    for service in destination_services:
        first_port = service.ports[0]
        by_cluster = {
            names.egress_cluster(service.key, subset, port.id): port.security.requests_to(subset)
            for port in service.ports
            for subset in ("", *first_port.backend.subset_names)
        }
        if any(security != first_port.security.requests for security in by_cluster.values()):
            yield from by_cluster.items()


def _canary_security(
    service: Service, all_services: Mapping[ServiceKey, Service]
) -> Iterator[tuple[CanaryRoute, ServiceSecurity]]:
    """Yield the policies of each canary that inherits some, for every port and subset that it has."""
    callers = (service.key, None) if service.hosts.attached else (service.key,)
    canaries = dict.fromkeys(
        (rule.split_origins(called), destination.service)
        for rule in service.http_rules
        for destination in (rule.destinations if rule.split else ())
        for called in callers
    )
    for origins, key in canaries:
        originals = [all_services[each] for each in origins if each != key and each in all_services]
        if key is None or not any(
            port.security.requests.has_any_policy for each in originals for port in each.ports
        ):
            continue
        for called_port, port in product(service.ports, all_services[key].ports):
            inherited = [
                _policies_at(each, called_port if each.key == service.key else port) for each in originals
            ]
            for subset in ("", *port.backend.subset_names):
                security = joint_security([port.security.requests_to(subset), *inherited])
                if security != port.security.requests_to(subset):
                    cluster = names.egress_cluster(key, subset, port.id)
                    yield CanaryRoute(called_port.id, origins, cluster), security


def _policies_at(service: Service, port: ServicePortConfig) -> ServiceSecurity:
    """Return the request policies of the service's port with the same number, or else of its first port."""
    same = (each for each in service.ports if each.number == port.number)
    return next(same, service.ports[0]).security.requests


def _consistent_hashes(destination_services: Iterable[Service]) -> Iterator[tuple[str, ConsistentHashPart]]:
    """Yield the consistent hash settings of each Envoy cluster that has them."""
    for service in destination_services:
        for port in service.ports:
            for subset in ("", *service.ports[0].backend.subset_names):
                if (settings := port.backend.consistent_hash(subset)) is not None:
                    yield names.egress_cluster(service.key, subset, port.id), settings


def _differing_timeouts(
    service: Service, destinations: Iterable[Service]
) -> Iterator[tuple[ServiceKeyAndPortId, ServiceTimeouts]]:
    for destination in destinations:
        for port in destination.ports:
            if any(port.timeouts != own_port.timeouts for own_port in service.ports):
                yield (destination.key, port.id), port.timeouts


def _connection_security(
    service: Service, all_services: Mapping[ServiceKey, Service]
) -> Iterator[tuple[ServiceKeyAndPortId, ServiceSecurity]]:
    """Yield the DENY and ALLOW policies of the ports that TCP and TLS rules route to."""
    rules = [rule for port in service.ports for rule in port.tcp_routes]
    routed = {(target.service, target.port.number) for rule in rules for target in rule.destinations}
    for key in sorted({key for key, _ in routed if key}):
        for port in all_services[key].ports:
            security = port.security.connections
            if (key, port.id) in routed and (security.deny or security.allow is not None):
                yield (key, port.id), ServiceSecurity(deny=security.deny, allow=security.allow)


def _closed_ports(
    service: Service, all_services: Mapping[ServiceKey, Service]
) -> Iterator[tuple[ServiceKeyAndPortId, ConnectionAccess | None]]:
    """Yield the ports of the service, and of its TCP and TLS destinations, that need an identity."""
    if service.callers.workload_trust is None or service.is_http_only:
        return
    rules = [rule for port in service.ports for rule in port.tcp_routes]
    routed_keys = {
        destination.service for rule in rules for destination in rule.destinations if destination.service
    }
    for key in sorted({service.key, *routed_keys}):
        for port in all_services[key].ports:
            if all_services[key].is_port_closed(port):
                yield (key, port.id), all_services[key].identity_access(port)
