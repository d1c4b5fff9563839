# SPDX-License-Identifier: Apache-2.0
"""Translates ServiceEntries into one external service per host, so that routing rules apply to them. Pure.

A host belongs to the GlobalService that has it, or else to the oldest entry. Later entries can only add
ports. External services are in no cluster, so they are not part of the plan.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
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
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.index.hosts import host_breadth, host_covers, kubernetes_names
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
    entries, rules = tuple(entries), tuple(rules)
    if not entries:
        return {}
    owned_hosts = _service_keys_by_host(services)
    entries += tuple(entry for _, entry in _entries_below_wildcards(entries, owned_hosts, rules))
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


def rules_below_wildcards(
    entries: Sequence[ServiceEntry], services: Iterable[GlobalService], rules: Iterable[DestinationRule]
) -> list[DestinationRule]:
    """Return the rules that ask for TLS to a host that only a wildcard entry covers."""
    return [rule for rule, _ in _entries_below_wildcards(entries, _service_keys_by_host(services), rules)]


def _entries_below_wildcards(
    entries: Sequence[ServiceEntry], owned_hosts: Collection[str], rules: Iterable[DestinationRule]
) -> Iterator[tuple[DestinationRule, ServiceEntry]]:
    """Give such a host its own copy of the narrowest wildcard's entries, so that its TLS rule applies."""
    listed = {host for entry in entries for host in entry.spec.hosts}
    wildcards = sorted((host for host in listed if "*" in host), key=host_breadth)
    for rule in rules if wildcards else ():
        host = rule.spec.host
        wildcard = next((pattern for pattern in wildcards if host_covers(pattern, host)), None)
        asks_for_tls = any(policy.tls and policy.tls.mode != "DISABLE" for _, policy in rule.traffic_policies)
        if wildcard is None or not asks_for_tls or host in listed or host in owned_hosts:
            continue
        # A TCP port cannot tell hosts apart, and the callers of a TLS port bring their own TLS.
        covering = [entry for entry in entries if wildcard in entry.spec.hosts]
        protocols = {_PROTOCOLS.get(port.protocol, "TLS") for entry in covering for port in entry.spec.ports}
        for entry in covering if protocols - {"TLS"} else ():
            ports = tuple(port for port in entry.spec.ports if port.protocol in _PROTOCOLS)
            spec = entry.spec.model_copy(update={"hosts": (host,), "ports": ports})
            yield rule, entry.model_copy(update={"spec": spec})


def first_labels(entries: Iterable[ServiceEntry]) -> dict[str, bool]:
    """Return the first DNS label of each entry's hosts, and each wildcard in full."""
    hosts = (host for entry in entries for host in entry.spec.hosts)
    return {host if "*" in host else host.partition(".")[0]: True for host in hosts}


def _is_related(host: str, entry_first_label_set: Mapping[str, bool]) -> bool:
    labels = host.split(".")
    wildcards = (".".join(["*", *labels[start:]]) for start in range(1, len(labels) + 1))
    return any(name in entry_first_label_set for name in (labels[0], *wildcards))


def service_if_related(
    service: GlobalService, entry_first_label_set: Mapping[str, bool]
) -> GlobalService | None:
    """Return the service if one of its hosts fits a result of `first_labels`, else None."""
    return (
        service
        if any(_is_related(host, entry_first_label_set) for host in _service_keys_by_host([service]))
        else None
    )


def rule_if_related(
    rule: DestinationRule, entry_first_label_set: Mapping[str, bool]
) -> DestinationRule | None:
    """Return the rule if it could match a host that fits a result of `first_labels`, else None."""
    return rule if "*" in rule.spec.host or _is_related(rule.spec.host, entry_first_label_set) else None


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
) -> Iterator[Finding]:
    """Report hosts and ports that are already taken. `entries` and `services` must be sorted oldest first."""
    if not entries:
        return
    owners = _service_keys_by_host(services)
    external = translate_service_entries(entries, services)
    gateway_ports = port_owners([*services, *external.values()])
    keys = {key.name: key for key in external}
    definitions: dict[tuple[str, int], ServiceEntry] = {}
    for entry in entries:
        for index, host in enumerate(entry.spec.hosts):
            if host in owners:
                message = f"{host} belongs to GlobalService {owners[host]}, so it is ignored here"
                hint = "remove it from one of them"
                yield finding_on(Severity.ERROR, entry, f"spec.hosts[{index}]", message, hint)
                continue
            for number, port in enumerate(entry.spec.ports):
                path = f"spec.ports[{number}]"
                oldest = definitions.setdefault((host, port.number), entry)
                if oldest is not entry:
                    message = f"the older {oldest.key} already defines {host}:{port.number}"
                    yield finding_on(Severity.WARNING, entry, path, message, "merge them into one")
                elif (
                    port.protocol not in _PROTOCOLS
                    and gateway_ports.get(port.number, keys[host]) != keys[host]
                ):
                    message = f"gateway port {port.number} is already in use, so {host} is unreachable on it"
                    hint = "give one of them a different port"
                    yield finding_on(Severity.ERROR, entry, path, message, hint)
