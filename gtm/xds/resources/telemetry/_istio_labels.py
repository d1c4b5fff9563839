# SPDX-License-Identifier: Apache-2.0
"""Builds the labels that Istio's request and TCP metrics share. A workload is a service account."""

from collections.abc import Mapping

import msgspec
from envoy.extensions.access_loggers.stats.v3 import stats_pb2

from gtm.model.telemetry import IstioMetrics, Metric
from gtm.xds.resources import names

SETTINGS_CHAIN = "gtm.tcp_metrics"
"""The metadata namespace of a filter chain that only carries `TcpMetricSettings` to the agent."""
FORWARDING = "gtm.forwarding"
"""The metadata namespace of an ingress host that describes the Envoy clusters of its forwarding routes."""
UNKNOWN, NO_REVISION = "unknown", "latest"
PEER_ID = "connection.uri_san_peer_certificate"
DESTINATION_KEYS = {
    "destination_workload": "workload",
    "destination_workload_namespace": "namespace",
    "destination_service": "host",
    "destination_service_name": "name",
    "destination_service_namespace": "namespace",
    "destination_version": "version",
    "destination_canonical_service": "workload",
}
"""Each label's key in the result of `describe_destination`."""


class TcpMetricSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The metrics of one service on one listener."""

    service: str
    reporters: tuple[IstioMetrics, ...]
    callers: tuple[str, ...] = ()
    """The path of each caller that has its own filter chain."""
    trust_domain: str = ""
    """The trust domain under which the egress listener's callers are known."""


def caller_labels(principal: str, namespace: str = UNKNOWN, account: str = UNKNOWN) -> dict[str, str]:
    return {
        "source_principal": principal,
        "source_workload": account,
        "source_workload_namespace": namespace,
        "source_canonical_service": account,
        "source_canonical_revision": NO_REVISION,
    }


def account_formats(spiffe_id: str, condition: str = "true") -> tuple[str, str]:
    """Return the formats of the namespace and the service account. Both arguments are CEL expressions."""
    namespace = capture(spiffe_id, "spiffe://[^/]+/ns/([^/]+)/sa/[^/]+", condition)
    return namespace, capture(spiffe_id, "spiffe://[^/]+/ns/[^/]+/sa/([^/]+)", condition)


def capture(text: str, regex: str, condition: str = "true") -> str:
    """Return the format of the regular expression's only group."""
    return f"%CEL({condition} && {text}.matches('^{regex}$') ? re.capture({text}, '{regex}') : '{UNKNOWN}')%"


def describe_destination(envoy_cluster: str) -> dict[str, str]:
    service = names.service_of(envoy_cluster)
    is_external = names.is_service_entry_host(service)
    return {
        "name": service.name,
        "namespace": service.namespace,
        "host": service.name if is_external else f"{service.name}.{service.namespace}.svc.cluster.local",
        # Flagger's Service NAME-canary selects the Deployment NAME, which its checks query.
        "workload": UNKNOWN if is_external else service.name.removesuffix("-canary"),
        "version": names.subset_of(envoy_cluster) or UNKNOWN,
    }


def destination_labels(envoy_cluster: str) -> dict[str, str]:
    values = describe_destination(envoy_cluster)
    revision = {"destination_canonical_revision": names.subset_of(envoy_cluster) or NO_REVISION}
    return {label: values[key] for label, key in DESTINATION_KEYS.items()} | revision


def tags(metric: Metric, default_formats_by_label: Mapping[str, str]) -> list[stats_pb2.Config.Tag]:
    overrides = {name: f"%CEL({value})%" if value else "" for name, value in metric.tags}
    formats = {**default_formats_by_label, **overrides}
    return [stats_pb2.Config.Tag(name=name, value_format=value) for name, value in formats.items() if value]
