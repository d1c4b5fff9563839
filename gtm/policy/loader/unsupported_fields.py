# SPDX-License-Identifier: Apache-2.0
"""Lists the Istio and Gateway API fields that gateways don't support, and reports each use of one. Pure.

A field may be ignored only if that admits no further caller and sends no plaintext. A misspelled field is
not in these tables, so schema validation still rejects it.
"""

from collections.abc import Mapping

from gtm.policy.loader.gateway_restrictions import is_specific_address
from gtm.settings.validation_errors import FieldError
from gtm.settings.yaml_parser import Path, Raw

_ANY_ITEM = "*"
"""The path element that matches every item of a list."""
_ROUTE: Path = ("spec", "http", _ANY_ITEM)
_RULE: Path = ("spec", "rules", _ANY_ITEM)

_SERVER: Path = ("spec", "servers", _ANY_ITEM)
_LISTENER: Path = ("spec", "listeners", _ANY_ITEM)
_ONE_PORT = "the public listener has one port, set in the agent's settings"
_AGENT_CERTIFICATE = "the public listener uses the certificate in the agent's settings"
_ISTIO_TLS_FIELDS = (
    *("credentialName", "credentialNames", "serverCertificate", "privateKey", "tlsCertificates"),
    *("minProtocolVersion", "maxProtocolVersion", "cipherSuites", "alpnProtocols", "ecdhCurves"),
    "insecureSkipVerify",
)
_NO_CLIENT_CERTIFICATES = "the public listener doesn't request client certificates"
_NO_SESSION_STATE = "gateways don't track sessions; use absoluteTimeout with a Permanent cookie"
_TRACE: Path = ("spec", "tracing", _ANY_ITEM)
_PROVIDER: Path = ("spec", "extensionProviders", _ANY_ITEM)
_NO_PROVIDER = "gateways don't support this provider type; an OTLP collector can forward to most backends"
_USE_CONNECTION_POOL = "use a DestinationRule's connectionPool"
_NO_AUTHORIZER = "external authorization providers aren't supported"
_POLICIES: tuple[Path, ...] = tuple(
    (*parent, "trafficPolicy", *port)
    for parent in (("spec",), ("spec", "subsets", _ANY_ITEM))
    for port in ((), ("portLevelSettings", _ANY_ITEM))
)
_SIDECAR_BIND: Path = ("spec", "ingress", _ANY_ITEM, "bind")

IGNORED_FIELDS: Mapping[str, Mapping[Path, str]] = {
    "VirtualService": {
        (*_ROUTE, "match", _ANY_ITEM, "statPrefix"): "statistics are named after EnvoyClusters",
        (*_ROUTE, "retries", "retryRemoteLocalities"): "gateways already retry at the next priority",
        (*_ROUTE, "retries", "retryIgnorePreviousHosts"): "gateways already skip hosts that failed",
        (*_ROUTE, "websocketUpgrade"): "Istio also ignores it",
    },
    "ServiceEntry": {
        ("spec", "addresses"): "callers connect to the gateway and use the host name",
        **{
            ("spec", "endpoints", _ANY_ITEM, name): "gateways balance by weight only"
            for name in ("locality", "network", "serviceAccount")
        },
    },
    "Sidecar": {
        ("spec", "outboundTrafficPolicy"): "gateways reach only known hosts, as with REGISTRY_ONLY",
        ("spec", "inboundConnectionPool"): _USE_CONNECTION_POOL,
        ("spec", "ingress", _ANY_ITEM, "connectionPool"): _USE_CONNECTION_POOL,
        ("spec", "ingress", _ANY_ITEM, "port", "targetPort"): "use defaultEndpoint",
        ("spec", "egress", _ANY_ITEM, "port"): "all ports of the hosts are imported",
        **{
            ("spec", direction, _ANY_ITEM, name): hint
            for direction in ("ingress", "egress")
            for name, hint in (
                ("bind", "the agent chooses the addresses"),
                ("captureMode", "injected sidecars intercept traffic, and sidecars added by hand do not"),
            )
        },
    },
    "HTTPRoute": {
        ("spec", "useDefaultGateways"): "name a Gateway in parentRefs",
        (*_RULE, "sessionPersistence", "idleTimeout"): _NO_SESSION_STATE,
    },
    "GRPCRoute": {
        ("spec", "useDefaultGateways"): "name a Gateway in parentRefs",
        (*_RULE, "sessionPersistence", "idleTimeout"): _NO_SESSION_STATE,
    },
    "TCPRoute": {("spec", "useDefaultGateways"): "name a Gateway in parentRefs"},
    "TLSRoute": {("spec", "useDefaultGateways"): "name a Gateway in parentRefs"},
    "Gateway": {
        (*_SERVER, "bind"): _ONE_PORT,
        (*_SERVER, "defaultEndpoint"): "route requests with a VirtualService",
        (*_SERVER, "port", "targetPort"): _ONE_PORT,
        (*_SERVER, "tls", "httpsRedirect"): "false is the default",
        **{(*_SERVER, "tls", name): _AGENT_CERTIFICATE for name in _ISTIO_TLS_FIELDS},
        (*_LISTENER, "tls", "certificateRefs"): "only agents with `certificates` read it, from Kubernetes",
        (*_LISTENER, "tls", "options"): _AGENT_CERTIFICATE,
        **{("spec", name): "gtm doesn't provision gateways" for name in ("addresses", "infrastructure")},
        ("spec", "allowedListeners"): "other resources can't add listeners",
        ("spec", "defaultScope"): "routes must name their Gateway",
    },
    "WasmPlugin": {("spec", "imagePullSecret"): "agents pull images anonymously"},
    "Telemetry": {
        ("spec", "metrics", _ANY_ITEM, "reportingInterval"): "Prometheus sets the scrape interval",
        (*_TRACE, "enableIstioTags"): "gateways don't add Istio's tags",
        (
            *_TRACE,
            "disableContextPropagation",
        ): "trace context is always propagated, to link both gateways' spans",
    },
    "TelemetryProviders": {
        **{
            (*_PROVIDER, name): _NO_PROVIDER
            for name in ("datadog", "lightstep", "skywalking", "stackdriver", "opencensus", "sds")
        },
        **{(*_PROVIDER, name): _NO_PROVIDER for name in ("envoyHttpAls", "envoyTcpAls")},
        **{(*_PROVIDER, name): _NO_AUTHORIZER for name in ("envoyExtAuthzHttp", "envoyExtAuthzGrpc")},
        (*_PROVIDER, "opentelemetry", "resourceDetectors"): "a collector can add attributes",
        (*_PROVIDER, "opentelemetry", "dynatraceSampler"): "use a Telemetry's randomSamplingPercentage",
        (*_PROVIDER, "opentelemetry", "grpc"): "spans are dropped if the collector takes over a second",
        (*_PROVIDER, "zipkin", "traceContextOption"): "trace context is propagated as both B3 and W3C",
        (*_PROVIDER, "zipkin", "timeout"): "Envoy uses its own timeout",
        (*_PROVIDER, "zipkin", "headers"): "use opentelemetry with http",
    },
}
"""Fields that are removed with a warning before validation, by kind, each with its hint."""

UNMATCHABLE_FIELDS: Mapping[str, Mapping[Path, str]] = {
    "VirtualService": {
        (*_ROUTE, "match", _ANY_ITEM, "sourceLabels"): "gateways don't know callers' labels",
        (*_ROUTE, "match", _ANY_ITEM, "sourceNamespace"): "gateways don't know callers' namespaces",
        **{
            ("spec", kind, _ANY_ITEM, "match", _ANY_ITEM, field): f"gateways don't know callers' {attribute}"
            for kind in ("tcp", "tls")
            for field, attribute in (("sourceLabels", "labels"), ("sourceNamespace", "namespaces"))
        },
    }
}
"""Conditions that make a match unmatchable, by kind. They are kept, because removing them would widen it."""

REJECTED_FIELDS: Mapping[str, Mapping[Path, str]] = {
    "VirtualService": {
        (*_ROUTE, "fault", "abort", "http2Error"): "use httpStatus or grpcStatus",
        (*_ROUTE, "fault", "delay", "exponentialDelay"): "use fixedDelay",
    },
    "DestinationRule": {
        (*policy, "tls", name): hint
        for policy in _POLICIES
        for name, hint in (
            ("credentialName", "use clientCertificate, privateKey and caCertificates, files on the gateway"),
            ("caCertCredentialName", "use caCertificates, a file on the gateway"),
            ("caCrl", "remove it, and append the CRL to the caCertificates file, which Envoy then checks"),
        )
    },
    "ServiceEntry": {
        ("spec", "workloadSelector"): "use a GlobalService; agents report its endpoints",
        ("spec", "subjectAltNames"): "move them to tls.subjectAltNames in the host's DestinationRule",
    },
    "Sidecar": {
        ("spec", "ingress", _ANY_ITEM, "tls"): (
            "remove it, and require the sidecar's own mutual TLS with a STRICT PeerAuthentication"
        )
    },
    "WasmPlugin": {
        ("spec", "verificationKey"): "pin the module with sha256",
        ("spec", "match", _ANY_ITEM, "ports"): "a plugin runs on all HTTP ports of a service",
    },
    "AuthorizationPolicy": {("spec", "provider"): "use an EnvoyFilter with ext_authz"},
    "Gateway": {
        **{
            (*_SERVER, "tls", name): _NO_CLIENT_CERTIFICATES
            for name in (
                *("caCertificates", "caCertCredentialName", "caCrl", "subjectAltNames"),
                *("verifyCertificateSpki", "verifyCertificateHash"),
            )
        },
        (*_LISTENER, "tls", "frontendValidation"): _NO_CLIENT_CERTIFICATES,
        (*_LISTENER, "filters"): "put the filters in the routes' rules",
        ("spec", "tls"): f"{_NO_CLIENT_CERTIFICATES}; set the backend certificate in a DestinationRule's tls",
    },
}
"""Fields that make gtm reject the resource, by kind, because ignoring them would change its meaning."""


def strip_unsupported_fields(
    manifest: dict[str, Raw], kind: str
) -> tuple[dict[str, Raw], list[FieldError], list[FieldError]]:
    """Return the resource without its unsupported fields, the warnings, and the errors."""
    warnings: list[FieldError] = []
    errors: list[FieldError] = []
    supported = _strip_fields(manifest, (), (), kind, warnings, errors)
    assert isinstance(supported, dict)
    return supported, warnings, errors


def _strip_fields(
    value: Raw,
    value_field_path: Path,
    wildcard_path: Path,
    resource_kind: str,
    warnings: list[FieldError],
    errors: list[FieldError],
) -> Raw:
    if isinstance(value, list):
        return [
            _strip_fields(
                item, (*value_field_path, index), (*wildcard_path, _ANY_ITEM), resource_kind, warnings, errors
            )
            for index, item in enumerate(value)
        ]
    if not isinstance(value, dict):
        return value
    supported: dict[str, Raw] = {}
    ignored = IGNORED_FIELDS.get(resource_kind, {})
    rejected = REJECTED_FIELDS.get(resource_kind, {})
    for key, item in value.items():
        field_path, field_pattern = (*value_field_path, key), (*wildcard_path, key)
        if item is None and (field_pattern in ignored or field_pattern in rejected):
            continue
        if resource_kind == "Sidecar" and field_pattern == _SIDECAR_BIND and is_specific_address(item):
            reason = "isn't supported, and the port would accept callers at every address"
            fix_hint = "remove it, and limit the callers with an AuthorizationPolicy"
            errors.append(FieldError(field_path=field_path, reason=reason, fix_hint=fix_hint))
        elif field_pattern in ignored:
            warnings.append(
                FieldError(
                    field_path=field_path,
                    reason="isn't supported and is ignored",
                    fix_hint=ignored[field_pattern],
                )
            )
        elif field_pattern in rejected:
            errors.append(
                FieldError(field_path=field_path, reason="isn't supported", fix_hint=rejected[field_pattern])
            )
        else:
            if item and field_pattern in UNMATCHABLE_FIELDS.get(resource_kind, {}):
                reason = "can't be evaluated, so this never matches, unless its route denies requests"
                warnings.append(
                    FieldError(
                        field_path=field_path,
                        reason=reason,
                        fix_hint=UNMATCHABLE_FIELDS[resource_kind][field_pattern],
                    )
                )
            supported[key] = _strip_fields(item, field_path, field_pattern, resource_kind, warnings, errors)
    return supported
