# SPDX-License-Identifier: Apache-2.0
"""Pods and a sidecar template for the tests of injection."""

import msgspec

from gtm.xds.injection.config import ClusterSidecarSettings, PodConfig, SidecarAgentConnection
from tests.support.helm import expand

TEMPLATE = ClusterSidecarSettings(
    agent=SidecarAgentConnection(
        address="127.0.0.1:18003", cluster="eu", trust_domain="eu.test", bundle_pem=""
    ),
    gtm_namespace="gtm",
    init_image="agent",
    envoy_image="envoy",
)


def make_pod(metadata=None, spec=None, **container):
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "web", **(metadata or {})},
        "spec": {
            "serviceAccountName": "default",
            "containers": [{"name": "web", "image": "web", **container}],
            **(spec or {}),
        },
    }


def pod_config(pod):
    """Return the configuration that an injected pod's init container receives."""
    value = pod["spec"]["initContainers"][0]["env"][0]["value"]
    return msgspec.json.decode(expand(value, {}), type=PodConfig)


def init_container_names(pod):
    return [container["name"] for container in pod["spec"].get("initContainers", ())]
