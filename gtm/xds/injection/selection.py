# SPDX-License-Identifier: Apache-2.0
"""Decides which pods never get a sidecar. The webhook's selectors decide which pods ask for one.

The chart's webhook repeats these reasons, so that such pods do not wait for an agent.
"""

from gtm.xds.injection.config import SIDECAR_CONTAINER, Manifest

INJECT_LABEL = "gtm.internal/inject"
OTHER_PROXIES = frozenset(
    {"istio-proxy", "linkerd-proxy", "kuma-sidecar", "consul-dataplane", "envoy-sidecar"}
)


def all_containers(pod: Manifest) -> list[Manifest]:
    return [*(pod["spec"].get("initContainers") or ()), *pod["spec"]["containers"]]


def skip_reason(pod: Manifest, namespace: str, gtm_namespace: str) -> str | None:
    """Return why a pod or pod template must stay unchanged, or None if it can get the sidecar."""
    spec = pod["spec"]
    metadata = pod.get("metadata") or {}
    labels = metadata.get("labels") or {}
    names = {container["name"] for container in all_containers(pod)}
    systems = ((spec.get("os") or {}).get("name"), (spec.get("nodeSelector") or {}).get("kubernetes.io/os"))
    reasons = {
        f"it has the label {INJECT_LABEL}: disabled": labels.get(INJECT_LABEL) == "disabled",
        f"it is in the namespace {namespace}": namespace in ("kube-system", gtm_namespace),
        "it is part of gtm": labels.get("app.kubernetes.io/part-of") == "gtm",
        "it uses the host's network": spec.get("hostNetwork"),
        "it is a static pod": "kubernetes.io/config.mirror" in (metadata.get("annotations") or {}),
        "it runs on Windows": "windows" in systems,
        "it already has the sidecar": SIDECAR_CONTAINER in names,
        "it has another mesh's proxy": names & OTHER_PROXIES,
    }
    return next((reason for reason, applies in reasons.items() if applies), None)
