# SPDX-License-Identifier: Apache-2.0
"""Translates ServiceEntries into one external service per host, so that routing rules apply to them. Pure.

A host belongs to the GlobalService that has it, or else to the oldest entry. Later entries can only add
ports. External services are in no cluster, so they are not part of the plan.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Literal

from gtm.model.document import (
    DestinationRule,
    GlobalService,
    GlobalServiceSpec,
    ServiceEntry,
    ServicePortPart,
    TimeoutsPart,
)
from gtm.model.document.external_service import ExternalEndpoint, ExternalEndpoints, ExternalHostService
from gtm.model.document.istio.destination_rule import has_endpoint_policy, index_rules_by_host, rule_for
from gtm.model.document.istio.service_entry import EntryEndpointPart, EntryPortPart
from gtm.model.document_base import Metadata
from gtm.model.ids import ServiceKey
from gtm.policy.finding import Severity
from gtm.policy.index.hosts import kubernetes_names
from gtm.policy.index.port_owners import port_owners

_PROTOCOLS: Mapping[str, Literal["HTTP", "HTTP2", "GRPC", "TLS"]] = {
    "HTTP": "HTTP",
    "GRPC-WEB": "HTTP",
    "HTTP2": "HTTP2",
    "GRPC": "GRPC",
    "HTTPS": "TLS",
    "TLS": "TLS",
}
"""Maps Istio protocols to gateway protocols. Any other protocol is TCP."""
_UNLIMITED_TIMEOUT_S = 3600.0


def translate_service_entries(
    entries: Iterable[ServiceEntry], services: Iterable[GlobalService], rules: Iterable[DestinationRule] = ()
) -> dict[ServiceKey, ExternalHostService]:
    """Return the external services in order, each in the namespace of its host's oldest entry.

    `entries` must be sorted oldest first. A TLS port becomes HTTP if `rules` configure TLS origination for
    it.
    """
    owned_hosts = _service_keys_by_host(services)
    ports: dict[ServiceKey, dict[int, EntryPortPart]] = {}
    endpoints: dict[ServiceKey, dict[int, ExternalEndpoints]] = {}
    keys: dict[str, ServiceKey] = {}
    for entry in entries:
        for host in entry.spec.hosts:
            if host in owned_hosts:
                continue
            key = keys.setdefault(host, ServiceKey(entry.metadata.namespace or "", host))
            for port in entry.spec.ports:
                if port.number not in ports.setdefault(key, {}):
                    ports[key][port.number] = port
                    endpoints.setdefault(key, {})[port.number] = _external_endpoints(entry, host, port)
    rules = tuple(rules)
    external = {key: _service(key, tuple(ports[key].values()), endpoints[key]) for key in ports}
    if not any(map(_tls_origination_ports, rules)):
        return external
    rule_index = index_rules_by_host(filter(has_endpoint_policy, rules))
    for key, service in external.items():
        rule = rule_for(service, rule_index.of(service))
        tls_origination_ports = _tls_origination_ports(rule) if rule is not None else ()
        for number in ports[key].keys() & tls_origination_ports:
            if _PROTOCOLS.get(ports[key][number].protocol) == "TLS":
                ports[key][number] = ports[key][number].model_copy(update={"protocol": "HTTP"})
        external[key] = _service(key, tuple(ports[key].values()), endpoints[key])
    return external


def first_labels(entries: Iterable[ServiceEntry]) -> dict[str, bool]:
    """Return the first DNS label of each entry's hosts. Every name of such a service starts with it."""
    return {host.partition(".")[0]: True for entry in entries for host in entry.spec.hosts}


def service_if_related(
    service: GlobalService, entry_first_label_set: Mapping[str, bool]
) -> GlobalService | None:
    """Return the service if one of its hosts starts with a label from `first_labels`, else None."""
    return (
        service
        if any(host.partition(".")[0] in entry_first_label_set for host in _service_keys_by_host([service]))
        else None
    )


def rule_if_related(
    rule: DestinationRule, entry_first_label_set: Mapping[str, bool]
) -> DestinationRule | None:
    """Return the rule if it could match a host that starts with one of `entry_first_label_set`, else None."""
    return (
        rule if "*" in rule.spec.host or rule.spec.host.partition(".")[0] in entry_first_label_set else None
    )


def _tls_origination_ports(rule: DestinationRule) -> frozenset[int]:
    """Return the ports for which a rule's port-level settings configure TLS origination."""
    port_policies = rule.spec.traffic_policy.port_level_settings or ()
    return frozenset(
        policy.port.number
        for policy in port_policies
        if policy.tls is not None and policy.tls.mode in {"SIMPLE", "MUTUAL"}
    )


def _service_keys_by_host(services: Iterable[GlobalService]) -> dict[str, ServiceKey]:
    """Map every name of each GlobalService to that service."""
    return {
        host: service.service
        for service in services
        for host in (*kubernetes_names(service.service), *service.inner_hosts, *service.spec.hosts)
    }


def _external_endpoints(entry: ServiceEntry, host: str, port: EntryPortPart) -> ExternalEndpoints:
    declared = entry.spec.endpoints or (EntryEndpointPart.model_construct(address=host),)
    endpoints = tuple(
        ExternalEndpoint(
            address=endpoint.address,
            port=endpoint.ports.get(port.name, port.target_port or port.number),
            labels=tuple(sorted(endpoint.labels.items())),
            weight=endpoint.weight,
        )
        for endpoint in declared
        if endpoint.weight
    )
    return ExternalEndpoints(endpoints, uses_logical_dns=entry.spec.resolution == "DNS_ROUND_ROBIN")


def _service(
    key: ServiceKey, ports: Sequence[EntryPortPart], endpoints_by_port: dict[int, ExternalEndpoints]
) -> ExternalHostService:
    # HTTP ports come first. They are selected by authority, and TLS ports by SNI.
    ordered = sorted(ports, key=lambda port: _PROTOCOLS.get(port.protocol, "TCP") in {"TLS", "TCP"})
    service_ports = tuple(
        ServicePortPart.model_construct(
            name=port.name, port=port.number, protocol=_PROTOCOLS.get(port.protocol, "TCP")
        )
        for port in ordered
    )
    # As in Istio, there is no timeout unless a route sets one.
    timeouts = TimeoutsPart.model_construct(request=0.0, per_try=_UNLIMITED_TIMEOUT_S, idle=300.0)
    return ExternalHostService.model_construct(
        metadata=Metadata.model_construct(name=key.name, namespace=key.namespace, labels={}, annotations={}),
        spec=GlobalServiceSpec.model_construct(ports=service_ports, timeouts=timeouts),
        sites=endpoints_by_port,
    )


def check_service_entries(
    entries: Sequence[ServiceEntry], services: Sequence[GlobalService]
) -> Iterator[tuple[Severity, ServiceEntry, str, str, str]]:
    """Report hosts and ports that are already taken. `entries` and `services` must be sorted oldest first."""
    owners = _service_keys_by_host(services)
    external = translate_service_entries(entries, services)
    gateway_ports = port_owners([*services, *external.values()])
    keys = {key.name: key for key in external}
    definitions: dict[tuple[str, int], ServiceEntry] = {}
    for entry in entries:
        for index, host in enumerate(entry.spec.hosts):
            if host in owners:
                message = f"{host} belongs to GlobalService {owners[host]}, so it is ignored here"
                yield Severity.ERROR, entry, f"spec.hosts[{index}]", message, "remove it from one of them"
                continue
            for number, port in enumerate(entry.spec.ports):
                path = f"spec.ports[{number}]"
                oldest = definitions.setdefault((host, port.number), entry)
                if oldest is not entry:
                    message = f"the older {oldest.key} already defines {host}:{port.number}"
                    yield Severity.WARNING, entry, path, message, "merge them into one"
                elif (
                    port.protocol not in _PROTOCOLS
                    and gateway_ports.get(port.number, keys[host]) != keys[host]
                ):
                    message = f"gateway port {port.number} is already in use, so {host} is unreachable on it"
                    yield Severity.ERROR, entry, path, message, "give one of them a different port"
