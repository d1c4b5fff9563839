# SPDX-License-Identifier: Apache-2.0
"""Decides which service owns a TCP gateway port, and which port of a service gets its SNI names. Pure.

The gateway's own listener ports are not considered.
"""

from collections.abc import Iterable, Mapping

from gtm.model.document import GlobalService
from gtm.model.document.service_fields import ServicePortPart
from gtm.model.ids import ServiceKey
from gtm.model.rate_limit import RateLimitListener


def port_owners(services: Iterable[GlobalService]) -> dict[int, ServiceKey]:
    """Return the owner of each gateway port. `services` must be sorted oldest first."""
    owners: dict[int, ServiceKey] = {}
    for document in services:
        for port in document.spec.ports:
            if port.dedicated_gateway_port:
                owners.setdefault(port.dedicated_gateway_port, document.service)
    return owners


def conflicting_ports(
    document: GlobalService, owner_by_gateway_port: Mapping[int, ServiceKey]
) -> list[tuple[int, int, ServiceKey]]:
    """Return (index in spec.ports, gateway port, owner) for each requested port that another service owns."""
    requested = [
        (index, port.dedicated_gateway_port)
        for index, port in enumerate(document.spec.ports)
        if port.dedicated_gateway_port
    ]
    return [
        (index, port, owner_by_gateway_port[port])
        for index, port in requested
        if owner_by_gateway_port[port] != document.service
    ]


def listeners_with_shadowed_sni(
    document: GlobalService, port: ServicePortPart
) -> frozenset[RateLimitListener]:
    """Return the listeners on which the service's SNI names route to an earlier port instead of this one.

    All ports share the names, so the first port gets them. On the public listener, HTTP ports also use TLS.
    """
    earlier_protocols = {
        earlier_port.protocol for earlier_port in document.spec.ports[: document.spec.ports.index(port)]
    }
    internal: frozenset[RateLimitListener] = frozenset({"egress"} if "TLS" in earlier_protocols else ())
    return internal | (
        frozenset[RateLimitListener]({"public"}) if earlier_protocols - {"TCP"} else frozenset()
    )
