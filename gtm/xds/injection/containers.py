# SPDX-License-Identifier: Apache-2.0
"""The containers and volumes that injection adds to a pod."""

from copy import deepcopy

import msgspec

from gtm.model.interception import SIDECAR_UID
from gtm.xds.injection.config import (
    ADMIN_PORT,
    BUNDLE_ANNOTATION,
    BUNDLE_FILE,
    CONFIG_DIRECTORY,
    INIT_CONTAINER,
    POD_INFO_DIRECTORY,
    SIDECAR_CONTAINER,
    ClusterSidecarSettings,
    Manifest,
    PodConfig,
)
from gtm.xds.sidecar.node import SidecarNodeMetadata

PROXY_PORT = SidecarNodeMetadata().outbound_socket[1]
_CONFIG_VOLUME, _POD_INFO_VOLUME = "gtm-sidecar", "gtm-pod-info"
# Asks callers to close their connections, but keeps the listeners open until the application has stopped.
_DRAIN_SCRIPT = (
    f"exec 3<>/dev/tcp/127.0.0.1/{ADMIN_PORT}; "
    r"printf 'POST /drain_listeners?inboundonly&graceful&skip_exit HTTP/1.1\r\n"
    r"Host: localhost\r\nContent-Length: 0\r\n\r\n' >&3; read -r -t 5 <&3"
)


def init_container(template: ClusterSidecarSettings, config: PodConfig) -> Manifest:
    """Return the container that writes the bootstrap and installs the packet rules."""
    memory_limit = {"containerName": SIDECAR_CONTAINER, "resource": "limits.memory"}
    return {
        "name": INIT_CONTAINER,
        "image": template.init_image,
        "command": ["python", "-m", "gtm_agent.injection.init_container"],
        "env": [
            # Kubernetes expands $(NAME) in values, and turns $$ into $.
            {"name": "GTM_POD_CONFIG", "value": msgspec.json.encode(config).decode().replace("$", "$$")},
            {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
            {"name": "POD_NAMESPACE", "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}},
            {"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
            {"name": "SIDECAR_MEMORY_LIMIT", "valueFrom": {"resourceFieldRef": memory_limit}},
        ],
        "securityContext": _security_context(0, {"drop": ["ALL"], "add": ["NET_ADMIN"]}),
        **_shared_fields(template, writes_config=True),
    }


def sidecar_container(template: ClusterSidecarSettings) -> Manifest:
    """Return the Envoy container. The kubelet copies its startup probe's output into the pod's events."""
    startup_script = f'(exec 3<>/dev/tcp/127.0.0.1/{PROXY_PORT}) 2>/dev/null || {{ echo "$0"; exit 1; }}'
    waiting_message = (
        f"The sidecar is waiting for its configuration from the gtm agent at {template.agent.address}. "
        "If this persists, check that the agent is running and that network policies allow the connection."
    )
    return {
        "name": SIDECAR_CONTAINER,
        "image": template.envoy_image,
        "restartPolicy": "Always",
        "command": ["envoy", "--config-path", f"{CONFIG_DIRECTORY}/bootstrap.json", "--disable-hot-restart"],
        "args": ["--concurrency", "2", "--drain-strategy", "immediate", "--log-level", "warning"],
        "startupProbe": {
            "exec": {"command": ["bash", "-c", startup_script, waiting_message]},
            "initialDelaySeconds": 1,
            "periodSeconds": 1,
            "timeoutSeconds": 5,
            "failureThreshold": 600,
        },
        "lifecycle": {"preStop": {"exec": {"command": ["bash", "-c", _DRAIN_SCRIPT]}}},
        "securityContext": _security_context(SIDECAR_UID, {"drop": ["ALL"]}),
        **_shared_fields(template, writes_config=False),
    }


def sidecar_volumes() -> list[Manifest]:
    items = [
        {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}},
        {"path": BUNDLE_FILE, "fieldRef": {"fieldPath": f"metadata.annotations['{BUNDLE_ANNOTATION}']"}},
    ]
    sources = [
        {"serviceAccountToken": {"audience": "gtm-sidecar", "path": "token", "expirationSeconds": 3600}},
        {"downwardAPI": {"items": items}},
    ]
    return [
        # The cluster autoscaler does not evict pods with an emptyDir on disk.
        {"name": _CONFIG_VOLUME, "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}},
        {"name": _POD_INFO_VOLUME, "projected": {"sources": sources}},
    ]


def _shared_fields(template: ClusterSidecarSettings, *, writes_config: bool) -> Manifest:
    return {
        "resources": deepcopy(template.resources),
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": [
            {"name": _CONFIG_VOLUME, "mountPath": CONFIG_DIRECTORY, "readOnly": not writes_config},
            {"name": _POD_INFO_VOLUME, "mountPath": POD_INFO_DIRECTORY, "readOnly": True},
        ],
    }


def _security_context(user_id: int, capabilities: Manifest) -> Manifest:
    return {
        "runAsUser": user_id,
        "runAsGroup": user_id,
        "runAsNonRoot": user_id != 0,
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": capabilities,
        "seccompProfile": {"type": "RuntimeDefault"},
    }
