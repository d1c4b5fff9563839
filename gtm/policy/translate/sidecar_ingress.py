# SPDX-License-Identifier: Apache-2.0
"""Translates the inbound ports of each service's sidecars, and checks Sidecar resources' `ingress`. Pure.

A port whose policies cannot be determined gets no listener.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from gtm.model.document import (
    AuthorizationPolicy,
    GlobalService,
    PeerAuthentication,
    RequestAuthentication,
    Sidecar,
)
from gtm.model.document.istio.destination_rule import ROOT_NAMESPACE
from gtm.model.document.istio.sidecar import SidecarIngressPart
from gtm.model.document.reported_service import endpoint_groups_of
from gtm.model.endpoint_labels import EndpointGroup, Label
from gtm.model.ids import ServiceKey
from gtm.model.locality import TOPOLOGY_KEYS
from gtm.model.sidecar import OTHER_PORTS, InboundPort, InboundProtocol, InjectedPort, PortsByLabels
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.authorization import by_target, security_of
from gtm.policy.translate.authorization_tcp import connection_security
from gtm.policy.translate.peer_authentication import effective_mtls, is_strict

_MAX_PORT_DIGITS = 5
_PROTOCOLS: Mapping[str, InboundProtocol] = {
    "HTTP": "http1",
    "GRPC-WEB": "http1",
    "HTTP2": "http2",
    "GRPC": "http2",
    "HTTPS": "tls",
    "TLS": "tls",
}


def inbound_ports(
    services: Iterable[GlobalService],
    sidecars: Sequence[Sidecar],
    policies: Sequence[AuthorizationPolicy],
    request_authentications: Sequence[RequestAuthentication],
    peer_authentications: Sequence[PeerAuthentication],
) -> dict[ServiceKey, tuple[InboundPort, ...]]:
    """Return the inbound ports of the services that have any.

    `sidecars` and `peer_authentications` must be oldest first.
    """
    policy_index = by_target(policies)
    jwt_index = by_target(request_authentications)
    peer_index = by_target(peer_authentications)
    ports: dict[ServiceKey, tuple[InboundPort, ...]] = {}
    for service, sidecar in _services_with_sidecars(services, sidecars):
        for ingress in sidecar.spec.ingress:
            single_port = _single_port_service(service, ingress)
            if single_port is None or ingress.application is None:
                continue
            protocol = _PROTOCOLS.get(ingress.port.protocol, "tcp")
            if protocol in {"tcp", "tls"}:
                security = connection_security(single_port, policy_index.of(service))
            else:
                security = security_of(single_port, policy_index.of(service), jwt_index.of(service))
            mtls = effective_mtls(service, single_port.spec.ports[0].port, peer_index.of(service))
            port = InboundPort(
                port=ingress.port.number,
                protocol=protocol,
                application_address=ingress.application,
                security=security,
                accepts_plaintext=mtls is None or mtls.mode != "STRICT",
            )
            ports[service.service] = (*ports.get(service.service, ()), port)
    return ports


def injected_ports(
    service: GlobalService,
    policies: Sequence[AuthorizationPolicy],
    request_authentications: Sequence[RequestAuthentication],
    peer_authentications: Sequence[PeerAuthentication],
) -> tuple[InjectedPort, ...]:
    """Return the policies for every port that a service's pods may have. They need no Sidecar resource.

    A Kubernetes Service can have more ports than its GlobalService, so the result also has the ports that
    only a policy names, and OTHER_PORTS.
    """
    if not service.spec.ports:
        return ()
    numbers = {port.port for port in service.spec.ports}
    if policies or request_authentications or peer_authentications:
        named = ports_in_rules(policies)
        targets = (port for group in endpoint_groups_of(service) for port in group.target_ports)
        numbers |= {OTHER_PORTS, *named, *(number for number, target in targets if target in named)}
        numbers.update(number for peer in peer_authentications for number in peer.spec.port_level_mtls)
    ports = []
    for number in sorted(numbers):
        single_port = with_first_port_renumbered(service, number)
        as_http = InboundPort(
            port=number,
            protocol="http1",
            application_address=None,
            security=security_of(single_port, policies, request_authentications),
            accepts_plaintext=not is_strict(service, number, peer_authentications),
        )
        # With `tls`, the sidecar leaves the application's own handshakes alone.
        as_tcp = replace(as_http, protocol="tls", security=connection_security(single_port, policies))
        ports.append(InjectedPort(as_http=as_http, as_tcp=as_tcp))
    return tuple(ports)


def injected_ports_by_labels(
    service: GlobalService,
    policies: Sequence[AuthorizationPolicy],
    request_authentications: Sequence[RequestAuthentication],
    peer_authentications: Sequence[PeerAuthentication],
) -> PortsByLabels:
    """Return the ports of the pods with each set of labels, if a sidecar must tell its own pod from others.

    A pod does not carry its topology labels, so its sidecar cannot tell such groups apart.
    """
    groups_by_labels: dict[frozenset[Label], list[EndpointGroup]] = {}
    for group in endpoint_groups_of(service):
        if group.is_known:
            groups_by_labels.setdefault(group.labels, []).append(group)
    keys = {key for labels in groups_by_labels for key, _ in labels}
    if len(groups_by_labels) <= 1 or not keys.isdisjoint(TOPOLOGY_KEYS):
        return ()
    resources = policies, request_authentications, peer_authentications
    variants = tuple(
        (labels, injected_ports(service.model_copy(update={"endpoint_groups": tuple(groups)}), *resources))
        for labels, groups in groups_by_labels.items()
    )
    return variants if len({ports for _, ports in variants}) > 1 else ()


def ports_in_rules(policies: Iterable[AuthorizationPolicy]) -> set[int]:
    values: list[str] = []
    for policy in policies:
        for rule in policy.spec.rules:
            for entry in rule.to:
                values += [*entry.operation.ports, *entry.operation.not_ports]
            for condition in rule.when:
                if condition.key == "destination.port":
                    values += [*condition.values, *condition.not_values]
    return {int(value) for value in values if value.isdecimal() and len(value) <= _MAX_PORT_DIGITS}


def with_first_port_renumbered(service: GlobalService, port_number: int) -> GlobalService:
    port = service.spec.ports[0].model_copy(update={"port": port_number})
    return service.model_copy(update={"spec": service.spec.model_copy(update={"ports": (port,)})})


def _services_with_sidecars(
    services: Iterable[GlobalService], sidecars: Sequence[Sidecar]
) -> Iterator[tuple[GlobalService, Sidecar]]:
    """Yield each service with its Sidecar: the oldest that selects it, or else a default."""
    by_namespace: dict[str | None, list[Sidecar]] = {}
    for sidecar in sidecars:
        by_namespace.setdefault(sidecar.metadata.namespace, []).append(sidecar)
    for service in services:
        local = by_namespace.get(service.metadata.namespace, [])
        labels = service.labels.items()
        selecting = [
            sidecar for sidecar in local if sidecar.spec.labels and sidecar.spec.labels.items() <= labels
        ]
        defaults = [
            sidecar for sidecar in (*local, *by_namespace.get(ROOT_NAMESPACE, ())) if not sidecar.spec.labels
        ]
        if selecting or defaults:
            yield service, (selecting or defaults)[0]


def _single_port_service(service: GlobalService, ingress: SidecarIngressPart) -> GlobalService | None:
    """Return the service with only the port of the same number, or of the same name, or its only port."""
    candidates = service.by_port() if service.spec.ports else ()
    by_number = [candidate for candidate in candidates if candidate.spec.ports[0].port == ingress.port.number]
    by_name = [candidate for candidate in candidates if candidate.spec.ports[0].name == ingress.port.name]
    return next(iter(by_number or by_name or (candidates if len(candidates) == 1 else ())), None)


def check_sidecar_ingress(
    services: Iterable[GlobalService], sidecars: Sequence[Sidecar], *, has_workload_identity: bool
) -> Iterator[Finding]:
    """Report ingress ports that get no listener, as (resource, path, message, hint)."""
    service_sidecar_pairs = (
        list(_services_with_sidecars(services, sidecars))
        if any(sidecar.spec.ingress for sidecar in sidecars)
        else []
    )
    used_sidecar_keys = {sidecar.key for _, sidecar in service_sidecar_pairs}
    for sidecar in sidecars:
        if sidecar.spec.ingress and not has_workload_identity:
            message = "has no effect without a WorkloadIdentity resource"
            yield finding_on(
                Severity.WARNING, sidecar, "spec.ingress", message, "add one that lists the sidecars' CA"
            )
        elif sidecar.spec.ingress and sidecar.key not in used_sidecar_keys:
            hint = "workloadSelector matches the labels of GlobalServices, and the oldest Sidecar wins"
            yield finding_on(Severity.WARNING, sidecar, "spec.ingress", "applies to no GlobalService", hint)
        for index, ingress in enumerate(sidecar.spec.ingress):
            if ingress.application is None:
                message = "is unset or a Unix socket, so sidecars do not listen on this port"
                yield finding_on(
                    Severity.WARNING,
                    sidecar,
                    f"spec.ingress[{index}].defaultEndpoint",
                    message,
                    "use 127.0.0.1:PORT",
                )
    for service, sidecar in service_sidecar_pairs:
        for index, ingress in enumerate(sidecar.spec.ingress):
            if _single_port_service(service, ingress) is None:
                message = f"matches no port of {service.service}, so its sidecars do not listen on this port"
                yield finding_on(
                    Severity.WARNING,
                    sidecar,
                    f"spec.ingress[{index}].port",
                    message,
                    "use a service port's number or name",
                )
