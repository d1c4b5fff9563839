# SPDX-License-Identifier: Apache-2.0
"""Adds the sidecar to one pod or pod template."""

import json
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_network

from msgspec.structs import replace

from gtm.model.errors import ConfigError
from gtm.model.interception import (
    EXCLUDE_INBOUND_PORTS,
    INBOUND_CAPTURE_PORT,
    INJECTED_LABEL,
    OUTBOUND_CAPTURE_PORT,
    SIDECAR_UID,
)
from gtm.xds.injection.config import (
    ADMIN_PORT,
    BUNDLE_ANNOTATION,
    ClusterSidecarSettings,
    Manifest,
    PodConfig,
)
from gtm.xds.injection.containers import PROXY_PORT, init_container, sidecar_container, sidecar_volumes
from gtm.xds.injection.probes import KEEP_READINESS_PROBE, ProbeRewriter, named_ports, parse_port
from gtm.xds.injection.resources import sidecar_resources
from gtm.xds.injection.selection import INJECT_LABEL, all_containers

EXCLUDE_OUTBOUND_PORTS = "gtm.internal/exclude-outbound-ports"
EXCLUDE_OUTBOUND_NETWORKS = "gtm.internal/exclude-outbound-networks"


def inject_sidecar(
    original_pod: Manifest, template: ClusterSidecarSettings, *, may_limit_cpu: bool = True
) -> Manifest:
    """Return a copy with the sidecar. Raises ConfigError for an invalid annotation or a conflict."""
    # Unlike deepcopy, this separates probes that share a YAML anchor.
    pod: Manifest = json.loads(json.dumps(original_pod))
    metadata = pod["metadata"] = pod.get("metadata") or {}
    annotations = metadata.get("annotations") or {}
    excluded_inbound_ports = _annotated_ports(annotations, EXCLUDE_INBOUND_PORTS)
    keeps_readiness = _annotated_flag(annotations, KEEP_READINESS_PROBE)
    template = replace(
        template, resources=sidecar_resources(pod, template.resources, may_limit_cpu=may_limit_cpu)
    )

    probe_rewriter = ProbeRewriter(excluded_inbound_ports)
    probe_rewriter.rewrite_scrape(annotations)
    ports: dict[str, int] = {}
    for container in all_containers(pod):
        probe_rewriter.rewrite_container(container, keep_http_readiness=keeps_readiness)
        ports = named_ports(container) | ports
    if conflicts := list(_conflicts(pod, probe_rewriter.listener_ports.values())):
        fix = f"change it, or label the pod {INJECT_LABEL}: disabled"
        raise ConfigError([f"{conflict}, which the sidecar needs; {fix}" for conflict in conflicts])

    config = PodConfig(
        agent=template.agent,
        named_ports=ports,
        probes_by_listener_port={port: target for target, port in probe_rewriter.listener_ports.items()},
        excluded_inbound_ports=excluded_inbound_ports,
        excluded_outbound_ports=_annotated_ports(annotations, EXCLUDE_OUTBOUND_PORTS),
        excluded_outbound_networks=_annotated_networks(annotations, EXCLUDE_OUTBOUND_NETWORKS),
        kept_probe_ports=tuple(sorted(probe_rewriter.kept_ports)),
        service_networks=template.service_networks,
    )
    metadata["labels"] = (metadata.get("labels") or {}) | {INJECTED_LABEL: "true"}
    metadata["annotations"] = annotations | {BUNDLE_ANNOTATION: template.agent.bundle_pem}
    spec = pod["spec"]
    # These come first, so that the application's init containers also call with the pod's identity.
    added = [init_container(template, config), sidecar_container(template)]
    spec["initContainers"] = added + (spec.get("initContainers") or [])
    spec["volumes"] = (spec.get("volumes") or []) + sidecar_volumes()
    return pod


def _conflicts(pod: Manifest, sidecar_probe_listener_ports: Iterable[int]) -> Iterator[str]:
    reserved_ports = {
        ADMIN_PORT,
        PROXY_PORT,
        OUTBOUND_CAPTURE_PORT,
        INBOUND_CAPTURE_PORT,
        *sidecar_probe_listener_ports,
    }
    pod_user = (pod["spec"].get("securityContext") or {}).get("runAsUser")
    for container in all_containers(pod):
        if (container.get("securityContext") or {}).get("runAsUser", pod_user) == SIDECAR_UID:
            yield f"container {container['name']} uses the user ID {SIDECAR_UID}"
        for port in container.get("ports") or ():
            if port["containerPort"] in reserved_ports and port.get("protocol", "TCP") == "TCP":
                yield f"container {container['name']} uses the port {port['containerPort']}"


def _annotated_flag(annotations: Mapping[str, str], annotation_key: str) -> bool:
    text = str(annotations.get(annotation_key, "false"))
    if text not in ("true", "false"):
        raise ConfigError([f'annotation {annotation_key}: {text[:80]!r} is neither "true" nor "false"'])
    return text == "true"


def _annotated_items(annotations: Mapping[str, str], annotation_key: str) -> list[str]:
    return [item.strip() for item in str(annotations.get(annotation_key) or "").split(",") if item.strip()]


def _annotated_ports(annotations: Mapping[str, str], annotation_key: str) -> tuple[int, ...]:
    ports = []
    for item in _annotated_items(annotations, annotation_key):
        if (port := parse_port(item)) is None:
            raise ConfigError(
                [f"annotation {annotation_key}: {item[:80]!r} is not a port; list numbers, as in 80,5432"]
            )
        ports.append(port)
    return tuple(ports)


def _annotated_networks(annotations: Mapping[str, str], annotation_key: str) -> tuple[str, ...]:
    try:
        return tuple(
            str(ip_network(item, strict=False)) for item in _annotated_items(annotations, annotation_key)
        )
    except ValueError as error:
        raise ConfigError(
            [f"annotation {annotation_key}: {error}; list networks, as in 10.0.0.0/8,fd00::/8"]
        ) from error
