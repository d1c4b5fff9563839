# SPDX-License-Identifier: Apache-2.0
"""Writes a configuration as the manifests that a user would apply."""

import json
from collections.abc import Iterator
from typing import Any

from tests.access.model import (
    CANARY_HEADER,
    CLAIM_HEADER,
    GROUPS_CLAIM,
    ISSUER,
    ROLE_HEADER,
    Application,
    Condition,
    Configuration,
    Policy,
    Route,
    RouteRule,
    Service,
)

Manifest = dict[str, Any]
Keys = dict[str, str]
"""The JWKS of each issuer."""

_API_GROUPS = {
    "GlobalService": "gtm.internal/v1alpha1",
    "WorkloadIdentity": "gtm.internal/v1alpha1",
    "AuthorizationPolicy": "security.istio.io/v1",
    "RequestAuthentication": "security.istio.io/v1",
    "VirtualService": "networking.istio.io/v1",
    "DestinationRule": "networking.istio.io/v1",
    "HTTPRoute": "gateway.networking.k8s.io/v1",
    "Gateway": "gateway.networking.k8s.io/v1",
}
_OPERATION_FIELDS = {"hosts", "methods", "paths", "ports"}
_INGRESS_GATEWAY = {"istio": "ingressgateway"}


def render(configuration: Configuration, applications: tuple[Application, ...], jwks: Keys) -> str:
    """Return the fleet-wide resources and those of these applications, as one YAML stream."""
    manifests = []
    if configuration.identity != "none":
        spec = {"enforce": configuration.identity == "enforced"}
        manifests.append(_manifest("WorkloadIdentity", "", "default", spec))
    if configuration.gateway_jwt:
        spec = _authentication(_INGRESS_GATEWAY, ISSUER, configuration.gateway_jwt, jwks)
        manifests.append(_manifest("RequestAuthentication", "istio-system", "edge", spec))
    for index, policy in enumerate(configuration.gateway_policies):
        spec = _policy(policy, _INGRESS_GATEWAY)
        manifests.append(_manifest("AuthorizationPolicy", "istio-system", f"edge-{index}", spec))
    for application in applications:
        manifests += _application(application, jwks)
    return "\n---\n".join(map(json.dumps, manifests))


def _manifest(kind: str, namespace: str, name: str, spec: Manifest, **metadata: object) -> Manifest:
    metadata |= {"name": name} | ({"namespace": namespace} if namespace else {})
    return {"apiVersion": _API_GROUPS[kind], "kind": kind, "metadata": metadata, "spec": spec}


def _application(application: Application, jwks: Keys) -> Iterator[Manifest]:
    for service in application.services:
        yield _service(service)
        if service.subsets:
            subsets = [{"name": each, "labels": {"version": each}} for each in service.subsets]
            spec = {"host": service.name, "subsets": subsets}
            yield _manifest("DestinationRule", service.namespace, service.name, spec)
    for index, each in enumerate(application.authentications):
        spec = _authentication(dict(each.selector), each.issuer, each.forwarding, jwks)
        spec["jwtRules"][0]["outputClaimToHeaders"] = [{"header": CLAIM_HEADER, "claim": "sub"}]
        yield _manifest("RequestAuthentication", each.namespace, f"t{index}", spec)
    for namespace, policies in application.policies.items():
        for index, policy in enumerate(policies):
            spec = _policy(policy, dict(policy.selector))
            yield _manifest("AuthorizationPolicy", namespace, f"p{index}", spec)
    for route in application.routes:
        yield from _http_routes(route) if route.kind == "HTTPRoute" else [_virtual_service(route)]


def _service(service: Service) -> Manifest:
    ports = [
        {"name": f"p{port.number}", "port": port.number, "protocol": port.protocol}
        | ({"gatewayPort": port.number} if port.protocol == "TCP" else {})
        for port in service.ports
    ]
    spec = {"hosts": [service.public_host] * service.has_hosts, "ports": ports}
    marked = ",".join(str(port.number) for port in service.ports if port.marked)
    annotations = {"gtm.internal/public-ports": marked} if marked else {}
    metadata = {"annotations": annotations, "labels": dict(service.labels)}
    return _manifest("GlobalService", service.namespace, service.name, spec, **metadata)


def _authentication(labels: dict[str, str], issuer: str, forwarding: str, jwks: Keys) -> Manifest:
    rule: Manifest = {"issuer": issuer, "jwks": jwks[issuer]}
    if forwarding != "unset":
        rule["forwardOriginalToken"] = forwarding == "true"
    return {"selector": {"matchLabels": labels}, "jwtRules": [rule]}


def _policy(policy: Policy, labels: dict[str, str]) -> Manifest:
    selector = {"selector": {"matchLabels": labels}} if labels else {}
    return selector | {"action": policy.action, "rules": [_rule(rule) for rule in policy.rules]}


def _rule(conditions: tuple[Condition, ...]) -> Manifest:
    source, operation, when = {}, {}, []
    for each in conditions:
        if each.field in {GROUPS_CLAIM, ROLE_HEADER}:
            when.append({"key": each.field, "notValues" if each.negated else "values": each.values})
        else:
            name = f"not{each.field[0].upper()}{each.field[1:]}" if each.negated else each.field
            (operation if each.field in _OPERATION_FIELDS else source)[name] = each.values
    parts = {
        "from": source and [{"source": source}],
        "to": operation and [{"operation": operation}],
        "when": when,
    }
    return {name: part for name, part in parts.items() if part}


def _virtual_service(route: Route) -> Manifest:
    def rule(each: RouteRule) -> Manifest:
        destinations = [
            {
                "destination": {"host": to.service.internal_host, "port": {"number": to.port}}
                | ({"subset": to.subset} if to.subset else {}),
                "weight": to.weight,
            }
            for to in each.destinations
        ]
        conditions = {"uri": {"prefix": each.prefix}} if each.prefix else {}
        if each.needs_header:
            conditions["headers"] = {CANARY_HEADER[0]: {"exact": CANARY_HEADER[1]}}
        match = {"match": [conditions]} if conditions else {}
        return match | ({"rewrite": {"uri": each.rewrite}} if each.rewrite else {}) | {"route": destinations}

    host = route.unowned_host or route.service.name
    spec = {"hosts": [host], route.protocol.lower(): [rule(each) for each in route.rules]}
    spec |= {"gateways": route.gateways} if route.gateways else {}
    return _manifest("VirtualService", route.service.namespace, host.partition(".")[0], spec)


def _http_routes(route: Route) -> Iterator[Manifest]:
    def rule(each: RouteRule) -> Manifest:
        path = {"type": "ReplacePrefixMatch", "replacePrefixMatch": each.rewrite}
        headers = [{"name": CANARY_HEADER[0], "value": CANARY_HEADER[1]}] * each.needs_header
        return {
            "matches": [{"path": {"type": "PathPrefix", "value": each.prefix or "/"}, "headers": headers}],
            "filters": [{"type": "URLRewrite", "urlRewrite": {"path": path}}] if each.rewrite else [],
            "backendRefs": [
                {"name": to.service.name, "port": to.port, "weight": to.weight} for to in each.destinations
            ],
        }

    service, rules = route.service, [rule(each) for each in route.rules]
    if "mesh" in route.gateways:
        spec = {"parentRefs": [{"group": "", "kind": "Service", "name": service.name}], "rules": rules}
        yield _manifest("HTTPRoute", service.namespace, "mesh", spec)
    if "public" in route.gateways:
        listener = {"name": "http", "port": 80, "protocol": "HTTP", "hostname": service.public_host}
        yield _manifest(
            "Gateway", service.namespace, "public", {"gatewayClassName": "gtm", "listeners": [listener]}
        )
        spec = {"parentRefs": [{"name": "public"}], "hostnames": [service.public_host], "rules": rules}
        yield _manifest("HTTPRoute", service.namespace, "public", spec)
