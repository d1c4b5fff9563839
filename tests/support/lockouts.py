# SPDX-License-Identifier: Apache-2.0
"""Manifests that protect the TCP port of shop/db, or close it by mistake."""

import json

from msgspec.structs import replace

from gtm.model.report import ServicePort
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.gateway_world import policy_document

ORDERS = "{from: [{source: {serviceAccounts: [orders]}}]}"
NAMESPACE = "{from: [{source: {namespaces: [shop]}}]}"
GET = "{to: [{operation: {methods: [GET]}}]}"
STRICT = """{apiVersion: security.istio.io/v1, kind: PeerAuthentication,
metadata: {namespace: shop, name: default}, spec: {mtls: {mode: STRICT}}}"""


def database(spec="", *, name="db", port=5432, protocol="TCP"):
    return f"""{{apiVersion: gtm.internal/v1alpha1, kind: GlobalService,
metadata: {{namespace: shop, name: {name}}},
spec: {{ports: [{{name: main, port: {port}, protocol: {protocol}}}], {spec}}}}}"""


def policy(*rules, action="ALLOW", name="db"):
    return f"""{{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy,
metadata: {{namespace: shop, name: {name}}},
spec: {{selector: {{matchLabels: {{app: db}}}}, action: {action}, rules: [{", ".join(rules)}]}}}}"""


def identity(pki=None, *, enforce=True, clusters=()):
    """With `pki`, the resource lists the mesh mesh.test."""
    spec = {"enforce": enforce}
    if pki:
        bundle = next(iter(pki.bundles().values())).pem().decode()
        spec["meshes"] = [{"trustDomain": "mesh.test", "trustBundle": bundle, "clusters": clusters}]
    return f"""{{apiVersion: gtm.internal/v1alpha1, kind: WorkloadIdentity,
metadata: {{name: default}}, spec: {json.dumps(spec)}}}"""


def with_manifests(world, *manifests):
    return restore_world(world, {keys.document(each.key): each for each in map(policy_document, manifests)})


def tls_mode(mode, host="db"):
    return f"""{{apiVersion: networking.istio.io/v1, kind: DestinationRule,
metadata: {{namespace: shop, name: db}}, spec: {{host: {host}, trafficPolicy: {{tls: {{mode: {mode}}}}}}}}}"""


def with_sidecars(world, service, clusters, *, ports=(5432,), intercepted=(5432,)):
    """Let these clusters report that the service's pods have an injected sidecar."""
    reported = tuple(ServicePort(name=f"port-{port}", port=port, protocol="TCP") for port in ports)
    reports = {
        keys.service_report(name, service): replace(report, ports=reported, sidecar_ports=intercepted)
        for name, report in world.services[service].items()
        if name in clusters
    }
    return restore_world(world, reports)
