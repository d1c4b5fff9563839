# SPDX-License-Identifier: Apache-2.0
"""Reads the fields and annotations of a Service that injected sidecars need. Pure."""

from gtm.model.interception import INTERCEPT, REWRITE_HOST, ExportedKubernetesService
from gtm_agent.kubernetes.core_types import KubeService
from gtm_agent.sources.kubernetes.annotations import ExportOptions, protocol_of


def exported_service(service: KubeService, options: ExportOptions) -> ExportedKubernetesService:
    spec = service.spec
    cluster_ips = () if spec.cluster_ip == "None" else spec.cluster_ips
    opts_out = _boolean_annotation(service, INTERCEPT) is False
    others = [
        port for port in spec.ports if port.protocol == "TCP" and port.port != options.primary_port.port
    ]
    kube_proxy_settings = []
    if spec.session_affinity == "ClientIP":
        kube_proxy_settings.append("sessionAffinity: ClientIP")
    if spec.internal_traffic_policy == "Local":
        kube_proxy_settings.append("internalTrafficPolicy: Local")
    return ExportedKubernetesService(
        key=service.metadata.key,
        intercepted_cluster_ips=() if opts_out else cluster_ips,
        opted_out_ips=cluster_ips if opts_out else (),
        selector=frozenset((spec.selector or {}).items()),
        target_ports=tuple(
            (port.port, port.target_port or port.port) for port in (options.primary_port, *others)
        ),
        http_ports=frozenset(
            port.port for port in spec.ports if protocol_of(port) in {"HTTP", "HTTP2", "GRPC"}
        ),
        rewrites_host=_boolean_annotation(service, REWRITE_HOST),
        kube_proxy_settings=tuple(kube_proxy_settings),
    )


def interception_errors(service: KubeService) -> tuple[str, ...]:
    annotations = service.metadata.annotations or {}
    if REWRITE_HOST in annotations and _boolean_annotation(service, REWRITE_HOST) is None:
        return (f"annotation {REWRITE_HOST}: {annotations[REWRITE_HOST][:80]!r} must be true or false",)
    return ()


def _boolean_annotation(service: KubeService, name: str) -> bool | None:
    value = (service.metadata.annotations or {}).get(name, "")
    return {"true": True, "false": False}.get(value.strip().lower())
