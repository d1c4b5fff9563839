# SPDX-License-Identifier: Apache-2.0
"""Finds the ports that the ingress listener closes to plaintext callers and to partners."""

from collections import defaultdict
from collections.abc import Iterator

from gtm.model.document.federation import SHARED_PORTS
from gtm.model.document.istio.security import PLAINTEXT_INGRESS
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.translate.authorization import by_target
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.peer_authentication import permissive_ports

_MAX_NAMED_PORTS = 5

_ServicePort = tuple[ServiceKey, int]


def find_closed_plaintext(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Find the permissive PeerAuthentications that do not say whether they open the ingress listener."""
    index = by_target(resources.peer_authentications)
    closed = defaultdict[DocumentKey, list[_ServicePort]](list)
    for service in resources.proxied if resources.peer_authentications else ():
        for port, document in permissive_ports(service, index.of(service)).items():
            if document.opens_ingress is None:
                closed[document.key].append((service.service, port))
    for document in resources.peer_authentications:
        if ports := closed.get(document.key):
            yield ClosedAccess(
                cause="plaintext-ingress",
                resource=document,
                field_path="spec",
                message=f"ingress listeners deny callers of {_describe(ports)} that have no certificate, "
                "because this resource applies only within clusters by default",
                fix=f'add the annotation {PLAINTEXT_INGRESS}: "true" to admit anyone who can reach an '
                'ingress listener, or "false" to keep it closed',
                services=_services(ports),
            )


def find_unshared_ports(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Find the further HTTP ports of shared services, unless the annotation names a port of the service."""
    for federation in resources.federations:
        named = federation.shared_ports
        ports = [
            (service.service, port.port)
            for service in resources.proxied
            if federation.callers_of(service.service)
            and not any(f"{service.service}:{port.port}" in named for port in service.spec.ports)
            for port in service.spec.ports[1:]
            if port.is_http
        ]
        if ports:
            example = ",".join([*sorted(named), *(f"{service}:{port}" for service, port in ports)])
            yield ClosedAccess(
                cause="partner-port",
                resource=federation,
                field_path="spec.inbound",
                message=f"the partner cannot reach {_describe(ports)}, "
                "because only a service's first port is shared by default",
                fix=f'list the shared ports in an annotation, as in {SHARED_PORTS}: "{example}"',
                services=_services(ports),
            )


def _describe(ports: list[_ServicePort]) -> str:
    text = ", ".join(f"{service}:{port}" for service, port in ports[:_MAX_NAMED_PORTS])
    others = len(ports) - _MAX_NAMED_PORTS
    return f"{text} and {others} more" if others > 0 else text


def _services(ports: list[_ServicePort]) -> tuple[ServiceKey, ...]:
    return tuple(sorted({service for service, _ in ports}))
