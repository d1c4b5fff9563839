# SPDX-License-Identifier: Apache-2.0
"""A cluster with a gateway and three injected pods, for the tests of NetworkPolicies."""

import json

import msgspec
import yaml

from gtm.model.interception import INJECTED_LABEL
from gtm.xds.snapshot import build_snapshot
from gtm_agent.sidecars.network_policy.network import ClusterNetwork, GatewayPod, Workload
from gtm_agent.sidecars.network_policy.objects import NetworkPolicy
from tests.support.gateway_world import Fleet, policy_document, service_document
from tests.support.pki import cluster_trust_domain


def network_policy(app, direction, rules, namespace="shop"):
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"namespace": namespace, "name": app},
        "spec": {
            "podSelector": {"matchLabels": {"app": app}},
            "policyTypes": [direction],
            direction.lower(): yaml.safe_load(rules),
        },
    }


ONLY_FROM_ORDERS = network_policy("web", "Ingress", "[from: [podSelector: {matchLabels: {app: orders}}]]")
ONLY_TO_WEB = network_policy("orders", "Egress", "[to: [podSelector: {matchLabels: {app: web}}]]")
AGENT_LABELS = {"app.kubernetes.io/name": "gtm-cluster-agent", "app.kubernetes.io/component": "agent"}
_SECURITY = {"apiVersion": "security.istio.io/v1", "metadata": {"namespace": "shop", "name": "default"}}
STRICT = _SECURITY | {"kind": "PeerAuthentication", "spec": {"mtls": {"mode": "STRICT"}}}
ALLOW_ORDERS = _SECURITY | {
    "kind": "AuthorizationPolicy",
    "spec": {"rules": [{"from": [{"source": {"principals": ["cluster.local/ns/shop/sa/orders"]}}]}]},
}


def network_with(*policies, service_account=""):
    gateway = Workload("gtm", frozenset({("app", "gateway")}), "gateway", addresses=("10.1.0.1",))
    pods = frozenset(
        Workload(
            "shop",
            frozenset({("app", app), (INJECTED_LABEL, "true")}),
            service_account or app,
            (("http", 8080),),
        )
        for app in ("web", "orders", "catalog")
    )
    by_namespace = {}
    for policy in msgspec.convert(policies, list[NetworkPolicy]):
        by_namespace.setdefault(policy.metadata.namespace, []).append(policy)
    return ClusterNetwork(
        policies=by_namespace,
        workloads={"shop": pods, "gtm": frozenset({gateway})},
        gateways=(GatewayPod(gateway, "10.1.0.1", 15001),),
    )


def database_assignment(pki, *policies, **routing):
    options = {"protocol": "TCP", "port": 5432, "request": None, "spec": {"routing": routing}}
    return sidecar_assignment(pki, "shop/db", *policies, enforce=True, **options)


def sidecar_assignment(pki, service, *policies, enforce=False, **service_options):
    """Build the assignment of eu, which exports the service and has sidecars."""
    bundles, domain = pki.bundles(), cluster_trust_domain("eu")
    identity = {
        "apiVersion": "gtm.internal/v1alpha1",
        "kind": "WorkloadIdentity",
        "metadata": {"name": "default"},
        "spec": {
            "enforce": enforce,
            "meshes": [{"trustDomain": "workloads.test", "trustBundle": bundles[domain].pem().decode()}],
        },
    }
    fleet = Fleet(
        domains={"eu": domain},
        bundles=bundles,
        services=(service_document(service, **service_options),),
        exports={service: ("eu",)},
        policies=tuple(policy_document(json.dumps(policy)) for policy in (identity, *policies)),
    )
    return build_snapshot(fleet.world(), fleet.plan(), "eu")
