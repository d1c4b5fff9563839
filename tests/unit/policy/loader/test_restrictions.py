# SPDX-License-Identifier: Apache-2.0
"""The loader drops no restriction: it ignores a field only if that is as safe as obeying it."""

import pytest

from gtm.model.document import Gateway
from gtm.model.document.gateway_restrictions import CLIENT_CIPHERS, ClientRestriction, restricted_listeners
from gtm.policy.finding import Severity
from gtm.policy.load import SKIPPED_KINDS, load_documents
from gtm.policy.loader.gateway_restrictions import RESTRICTING_FIELDS
from gtm.policy.loader.locality_rules import UNSUPPORTED_RULE_FIELDS
from gtm.policy.loader.unsupported_fields import IGNORED_FIELDS, UNMATCHABLE_FIELDS
from gtm.store import codec

WHY_SAFE = {
    "it tunes performance, load balancing or sessions": """
        VirtualService.retryRemoteLocalities VirtualService.retryIgnorePreviousHosts
        VirtualService.websocketUpgrade ServiceEntry.locality ServiceEntry.network Sidecar.connectionPool
        Sidecar.inboundConnectionPool HTTPRoute.idleTimeout GRPCRoute.idleTimeout Gateway.alpnProtocols
        DestinationRule.useClientProtocol DestinationRule.backendUtilization DestinationRule.budgetInterval
        DestinationRule.zoneAwareLbSetting""",
    "it affects only telemetry": """
        VirtualService.statPrefix Telemetry.reportingInterval Telemetry.enableIstioTags
        Telemetry.disableContextPropagation TelemetryProviders.datadog TelemetryProviders.lightstep
        TelemetryProviders.skywalking TelemetryProviders.stackdriver TelemetryProviders.opencensus
        TelemetryProviders.sds TelemetryProviders.envoyHttpAls TelemetryProviders.envoyTcpAls
        TelemetryProviders.resourceDetectors TelemetryProviders.dynatraceSampler TelemetryProviders.grpc
        TelemetryProviders.traceContextOption TelemetryProviders.timeout TelemetryProviders.headers""",
    "without it, as many callers get through or fewer": """
        Sidecar.outboundTrafficPolicy HTTPRoute.useDefaultGateways GRPCRoute.useDefaultGateways
        TCPRoute.useDefaultGateways TLSRoute.useDefaultGateways Gateway.allowedListeners Gateway.defaultScope
        Gateway.insecureSkipVerify WasmPlugin.imagePullSecret ServiceEntry.addresses
        DestinationRule.proxyProtocol DestinationRule.tunnel""",
    "it describes a proxy that gtm does not run": """
        Sidecar.captureMode Sidecar.targetPort Gateway.targetPort Gateway.defaultEndpoint Gateway.addresses
        Gateway.infrastructure kind.GatewayClass kind.ProxyConfig kind.WorkloadGroup""",
    "a Sidecar's egress section scopes configuration, and is no access control": "Sidecar.port",
    "newer TLS versions are no weaker": "Gateway.maxProtocolVersion",
    "gateways deny plaintext requests for the server's hosts": """
        Gateway.credentialName Gateway.credentialNames Gateway.serverCertificate Gateway.privateKey
        Gateway.tlsCertificates Gateway.certificateRefs""",
    "what would use it is rejected": """
        TelemetryProviders.envoyExtAuthzHttp TelemetryProviders.envoyExtAuthzGrpc
        ServiceEntry.serviceAccount""",
    "a value that restricts is enforced or rejected, and only the others are ignored": """
        Gateway.bind Gateway.httpsRedirect Gateway.minProtocolVersion Gateway.cipherSuites Gateway.ecdhCurves
        Gateway.options Sidecar.bind VirtualService.sourceLabels VirtualService.sourceNamespace""",
}
ISTIO = "apiVersion: networking.istio.io/v1\nmetadata: {namespace: shop, name: a}\n"
ENTRY = "hosts: [a.example.org], ports: [{number: 80, name: http, protocol: HTTP}]"
AUTHORIZER = (
    "applyTo: HTTP_FILTER, patch: {operation: INSERT_FIRST, value: {name: guard, typed_config: "
    "{'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC}}}"
)


def test_every_ignored_field_has_a_reason_why_that_is_safe() -> None:
    tables = [*IGNORED_FIELDS.items(), *UNMATCHABLE_FIELDS.items()]
    ignored = {f"{kind}.{path[-1]}" for kind, paths in tables for path in paths}
    ignored |= {f"DestinationRule.{name}" for names in UNSUPPORTED_RULE_FIELDS.values() for name in names}
    ignored |= {f"Gateway.{path[-1]}" for path in RESTRICTING_FIELDS}
    ignored |= {f"kind.{kind}" for _, kind in SKIPPED_KINDS}
    assert sorted(ignored) == sorted(name for names in WHY_SAFE.values() for name in names.split())


def errors_of(text: str) -> list[tuple[str, str]]:
    documents, findings = load_documents(text)
    errors = [(finding.path, finding.hint) for finding in findings if finding.severity is Severity.ERROR]
    assert bool(errors) != bool(documents)
    return errors


@pytest.mark.parametrize("field", ["caCrl", "credentialName", "caCertCredentialName"])
@pytest.mark.parametrize("in_subset", [False, True])
@pytest.mark.parametrize("in_port", [False, True])
def test_certificate_settings_that_gateways_lack_are_rejected_at_every_level(
    field: str, in_subset: bool, in_port: bool
) -> None:
    policy = f"tls: {{mode: SIMPLE, {field}: a}}"
    policy = f"portLevelSettings: [{{port: {{number: 80}}, {policy}}}]" if in_port else policy
    policy = f"trafficPolicy: {{{policy}}}"
    policy = f"subsets: [{{name: v1, {policy}}}]" if in_subset else policy
    ((path, hint),) = errors_of(f"{ISTIO}kind: DestinationRule\nspec: {{host: a, {policy}}}")
    assert path.endswith(f".tls.{field}")
    assert "caCertificates" in hint


@pytest.mark.parametrize(
    ("kind", "spec", "field"),
    [
        ("ServiceEntry", f"{ENTRY}, subjectAltNames: [b.example.org]", "spec.subjectAltNames"),
        ("ServiceEntry", f"{ENTRY}, exportTo: shop", "spec.exportTo"),
        ("DestinationRule", "host: a, exportTo: [Shop_]", "spec.exportTo[0]"),
        ("Sidecar", "ingress: [{port: {number: 80}, tls: {mode: MUTUAL}}]", "spec.ingress[0].tls"),
        ("Sidecar", "ingress: [{port: {number: 80}, bind: 127.0.0.1}]", "spec.ingress[0].bind"),
        ("Sidecar", "ingress: [{port: {number: 80}, bind: 0.0.0.0}]", None),
    ],
)
def test_a_restriction_that_gateways_lack_is_rejected(kind: str, spec: str, field: str | None) -> None:
    errors = errors_of(f"{ISTIO}kind: {kind}\nspec: {{{spec}}}")
    assert [path for path, _ in errors] == ([field] if field else [])


@pytest.mark.parametrize(
    ("matches", "field"),
    [
        (["context: GATEWAY, proxy: {proxyVersion: '1.*'}"], "proxy"),
        (["context: SIDECAR_INBOUND"], "context"),
        (["context: SIDECAR_INBOUND", "context: GATEWAY"], "context"),
        (["context: SIDECAR_INBOUND", "context: GATEWAY", "context: SIDECAR_OUTBOUND"], None),
    ],
)
def test_an_access_filter_that_requests_would_skip_is_rejected(matches: list[str], field: str | None) -> None:
    patches = ", ".join(f"{{match: {{{match}}}, {AUTHORIZER}}}" for match in matches)
    text = f"{ISTIO.replace('/v1', '/v1alpha3')}kind: EnvoyFilter\nspec: {{configPatches: [{patches}]}}"
    assert [path for path, _ in errors_of(text)] == (
        [f"spec.configPatches[0].match.{field}"] if field else []
    )


@pytest.mark.parametrize(
    ("protocol", "fields", "restriction"),
    [
        ("HTTP", "bind: 0.0.0.0, tls: {httpsRedirect: false}", "NONE"),
        ("HTTP", "tls: {httpsRedirect: true}", "REDIRECT_PLAINTEXT"),
        ("HTTP", "bind: 10.0.0.1", "DENY_ALL"),
        ("HTTPS", "tls: {mode: SIMPLE, credentialName: a, minProtocolVersion: TLSV1_2}", "DENY_PLAINTEXT"),
        ("GRPC", f"tls: {{mode: SIMPLE, cipherSuites: {list(CLIENT_CIPHERS)}}}", "DENY_PLAINTEXT"),
        ("HTTPS", "tls: {mode: SIMPLE, minProtocolVersion: TLSV1_3}", "DENY_ALL"),
        ("HTTPS", f"tls: {{mode: SIMPLE, cipherSuites: [{CLIENT_CIPHERS[0]}]}}", "DENY_ALL"),
        ("HTTPS", "tls: {mode: SIMPLE, ecdhCurves: [P-384]}", "DENY_ALL"),
        ("HTTPS", "tls: {mode: ISTIO_MUTUAL}", "DENY_ALL"),
    ],
)
def test_a_gateway_keeps_its_restriction_when_it_is_exported_and_applied_again(
    protocol: str, fields: str, restriction: str
) -> None:
    server = f"{{port: {{number: 443, protocol: {protocol}}}, hosts: ['*'], {fields}}}"
    (gateway,), _ = load_documents(f"{ISTIO}kind: Gateway\nspec: {{servers: [{server}]}}")
    (again,), _ = load_documents(codec.encode(gateway).decode())
    assert isinstance(again, Gateway)
    assert [each.restriction for each in restricted_listeners(again)] == [ClientRestriction[restriction]]
