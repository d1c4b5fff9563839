# SPDX-License-Identifier: Apache-2.0
"""A small resource of every kind that affects a service's policy, for benchmarks."""

from collections.abc import Iterable
from string import Template

from gtm.model.document import Document
from gtm.model.world import World
from gtm.policy.load import load_documents

_SELECTOR = "selector: {matchLabels: {app: $name}}"
_TO = "route: [{destination: {host: $to}}]"
_BACKEND = "backendRefs: [{name: $to, namespace: bench, port: 80}]"
_PARENT = "parentRefs: [{kind: Service, group: '', name: $name}]"
_GROUPS = {
    "gtm.internal/v1alpha1": {
        "GlobalService": "hosts: [h$n.example.com], routing: {strategy: istioLocality}, "
        "ports: [{name: a, port: 80}, {name: b, port: 8$n}], timeouts: {request: ${n}0s}, "
        "rateLimits: {rules: [{name: a, requests: 10, per: 1s, of: fleet}]}",
        "GlobalService tcp": "ports: [{name: a, port: 80, protocol: TCP, gatewayPort: 900$n}]",
        "GlobalService tls": "hosts: [h$n.example.com], ports: [{name: a, port: 80, protocol: TLS}]",
        "TelemetryProviders": "extensionProviders: [{name: envoy, envoyFileAccessLog: {path: /log/$n}}]",
        "ClientMap": "localities: [{name: l$n, locality: {region: r}, cidrs: [10.$n.0.0/16]}], default: l$n",
        "WorkloadIdentity": "enforce: true",
        "Federation": "trustDomain: other.test, bundle: '{\"keys\": []}', "
        "inbound: [{callers: ['spiffe://other.test/c$n'], services: [bench/$name]}]",
    },
    "networking.istio.io/v1": {
        "DestinationRule": "host: $name, trafficPolicy: {connectionPool: {tcp: {maxConnections: ${n}00}}}",
        "DestinationRule subsets": "host: $name, subsets: [{name: v$n}], trafficPolicy: {loadBalancer: "
        "{consistentHash: {httpHeaderName: x-$n}, localityLbSetting: {enabled: false}}}",
        "VirtualService": f"hosts: [$name], http: [{{timeout: ${{n}}s, {_TO}}}]",
        "VirtualService subset": "hosts: [$name], "
        "http: [{route: [{destination: {host: $to, subset: v$n}}], mirror: {host: $to.example.org}}]",
        "VirtualService guest": f"hosts: [$name.g$n.example.net], gateways: [$name], http: [{{{_TO}}}]",
        "VirtualService pattern": f"hosts: ['*.bench.global'], http: [{{timeout: ${{n}}s, {_TO}}}]",
        "VirtualService company": f"hosts: [h$n.example.com, '*'], gateways: [a], http: [{{{_TO}}}]",
        "VirtualService stray": "hosts: [$to.g$n.test], gateways: [a], http: [{redirect: {uri: /$n}}]",
        "VirtualService root": "hosts: [$name], http: [{delegate: {name: $to}}]",
        "VirtualService delegate": f"http: [{{timeout: ${{n}}s, {_TO}}}]",
        "VirtualService tcp": f"hosts: [$name], tcp: [{{match: [{{sourceSubnet: 10.$n.0.0/16}}], {_TO}}}]",
        "Gateway": "servers: [{port: {number: 80, name: a, protocol: HTTP}, hosts: ['*.g$n.example.net']}]",
        "ServiceEntry": "hosts: [$name.example.org], resolution: DNS, "
        "ports: [{number: 8$n, name: a, protocol: HTTP}]",
    },
    "networking.istio.io/v1alpha3": {
        "EnvoyFilter": "workloadSelector: {labels: {app: $name}}, "
        "configPatches: [{applyTo: CLUSTER, patch: {operation: MERGE, value: {connect_timeout: 1${n}s}}}]",
        "EnvoyFilter script": "workloadSelector: {labels: {app: $name}}, "
        "configPatches: [{applyTo: HTTP_FILTER, patch: {operation: ADD, value: {name: lua, typed_config: "
        "{'@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua, "
        "inline_code: '-- $n outbound|80||$to.bench.global'}}}}]",
    },
    "extensions.istio.io/v1alpha1": {"WasmPlugin": _SELECTOR + ", url: 'oci://r.test/$name:v$n'"},
    "security.istio.io/v1": {
        "AuthorizationPolicy": _SELECTOR + ", rules: [{to: [{operation: {paths: [/$n]}}]}]",
        "AuthorizationPolicy all": "rules: [{to: [{operation: {paths: [/$n]}}]}]",
        "AuthorizationPolicy entrance": "selector: {matchLabels: {istio: ingressgateway}}, "
        "rules: [{to: [{operation: {paths: [/$n]}}]}]",
        "RequestAuthentication": _SELECTOR + ", jwtRules: [{issuer: i$n, jwksUri: 'https://a.test/keys'}]",
        "PeerAuthentication": _SELECTOR + ", mtls: {mode: PERMISSIVE}, portLevelMtls: {8$n: {mode: DISABLE}}",
    },
    "telemetry.istio.io/v1": {
        "Telemetry": _SELECTOR + ", accessLogging: [{providers: [{name: envoy}], "
        "filter: {expression: 'response.code >= 40$n'}}]",
    },
    "gateway.networking.k8s.io/v1": {
        "HTTPRoute": f"{_PARENT}, rules: [{{matches: [{{path: {{value: /$n}}}}], {_BACKEND}}}]",
        "HTTPRoute guest": f"parentRefs: [{{name: a}}], hostnames: [$name.r$n.test], rules: [{{{_BACKEND}}}]",
        "GRPCRoute": f"{_PARENT}, rules: [{{matches: [{{method: {{service: s$n}}}}], {_BACKEND}}}]",
    },
    "gateway.networking.k8s.io/v1alpha2": {
        "TCPRoute": f"{_PARENT}, rules: [{{{_BACKEND}}}]",
        "TLSRoute": f"{_PARENT}, rules: [{{{_BACKEND}}}]",
    },
    "gateway.networking.k8s.io/v1beta1": {
        "ReferenceGrant": "from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: other}], "
        "to: [{group: '', kind: Service, name: $name}]",
    },
    "config.istio.io/v1alpha2": {
        "QuotaSpecBinding": "services: [{name: $name}], quotaSpecs: [{name: $to}]",
        "QuotaSpec": "rules: [{quotas: [{quota: $name, charge: $n}]}]",
        "quota": "dimensions: {who: 'request.headers[\"x-$n\"]'}",
        "memquota": "quotas: [{name: $name.quota, maxAmount: ${n}0, validDuration: 1s}]",
        "rule": "actions: [{handler: $name.memquota, instances: [$name.quota]}]",
    },
}
SAMPLES = {sample: (group, spec) for group, specs in _GROUPS.items() for sample, spec in specs.items()}
"""The samples by kind. If a kind has several, a second word tells them apart."""
_NAMESPACES = {
    "TelemetryProviders": "null",
    "ClientMap": "null",
    "Federation": "null",
    "WorkloadIdentity": "null",
    "HTTPRoute guest": "other",
}


def sample_document(sample: str, name: str, destination: str = "", number: int = 1) -> Document:
    """Return a sample resource for service `name`, routed to `destination`. `number` varies its content."""
    group, spec = SAMPLES[sample]
    documents, findings = load_documents(
        f"apiVersion: {group}\nkind: {sample.partition(' ')[0]}\n"
        f"metadata: {{name: {name}, namespace: {_NAMESPACES.get(sample, 'bench')}}}\n"
        f"spec: {{{Template(spec).substitute(name=name, to=destination or name, n=number)}}}\n"
    )
    assert documents, [str(finding) for finding in findings]
    return documents[0]


def with_documents(world: World, documents: Iterable[Document]) -> World:
    return world.evolve(documents=world.documents.update({document.key: document for document in documents}))
