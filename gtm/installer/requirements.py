# SPDX-License-Identifier: Apache-2.0
"""Compares the charts' requirements with a cluster's objects. It contacts no cluster."""

import re
from collections.abc import Collection, Iterator, Sequence

from gtm.installer.chart_manifests import pod_specs
from gtm.installer.cluster import Manifest

_DEFAULT_CLASS_ANNOTATIONS = (
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
)
_IMAGE_REFERENCE = re.compile(
    r"(([\w.-]+|\[[0-9a-fA-F:]+\])(:\d+)?/)?"  # registry
    r"[a-z0-9][a-z0-9._-]*(/[a-z0-9][a-z0-9._-]*)*"
    r"(:\w[\w.-]{0,127})?(@sha256:[0-9a-f]{64})?",
    re.ASCII,
)


def version_errors(program: str, version: str, min_version: str) -> list[str]:
    actual, required = (
        [int(number) for number in re.findall(r"\d+", text)[:2]] for text in (version, min_version)
    )
    if actual and actual < required:
        return [f"{program} {version} is too old. Upgrade it to {min_version} or later."]
    return []


def api_errors(manifests: Sequence[Manifest], api_versions: Collection[str]) -> Iterator[str]:
    for version, kind in sorted({(manifest["apiVersion"], manifest["kind"]) for manifest in manifests}):
        if version not in api_versions:
            yield f"the Helm values need the kind {kind} ({version}). Install its operator first."


def storage_errors(manifests: Sequence[Manifest], storage_objects: Sequence[Manifest]) -> Iterator[str]:
    """`storage_objects` holds the StorageClasses and PersistentVolumes, and the namespace's claims."""
    claims = {item["metadata"]["name"] for item in storage_objects if item["kind"] == "PersistentVolumeClaim"}
    classes = set(usable_storage_classes(storage_objects))
    available = ", ".join(sorted(classes - {""})) or "none"
    for manifest in manifests:
        workload = manifest["metadata"]["name"]
        for template in manifest.get("spec", {}).get("volumeClaimTemplates", ()):
            name = template["spec"].get("storageClassName") or ""
            if name not in classes and f"{template['metadata']['name']}-{workload}-0" not in claims:
                missing = f"StorageClass {name}" if name else "default StorageClass"
                yield (
                    f"{workload} needs a volume, but there is no {missing}. "
                    f"Create it, or set storageClassName in the Helm values (available: {available})."
                )


def usable_storage_classes(storage_objects: Sequence[Manifest]) -> Iterator[str]:
    """Yield the class names for which a claim gets a volume, and '' if a claim without a class does."""
    for item in storage_objects:
        if item["kind"] == "StorageClass":
            yield item["metadata"]["name"]
            annotations = item["metadata"].get("annotations", {})
            if any(annotations.get(key) == "true" for key in _DEFAULT_CLASS_ANNOTATIONS):
                yield ""
        elif item["kind"] == "PersistentVolume" and item["status"].get("phase") == "Available":
            yield item["spec"].get("storageClassName", "")


def image_errors(manifests: Sequence[Manifest], existing_secret_names: Collection[str]) -> Iterator[str]:
    pods = list(pod_specs(manifests))
    for image in sorted({container["image"] for pod in pods for container in pod["containers"]}):
        if not _IMAGE_REFERENCE.fullmatch(image):
            yield f"{image} is not a valid image name. Write the repository in lower case, without a tag."
    for name in sorted({secret["name"] for pod in pods for secret in pod.get("imagePullSecrets", ())}):
        if name not in existing_secret_names:
            yield f"the image pull Secret {name} is missing. Create it in the fleet's namespace."


def quoting_errors(manifests: Sequence[Manifest]) -> Iterator[str]:
    """Helm renders an annotation such as `internal: true`, and rejects it only when it installs the chart."""
    for manifest in manifests:
        template = manifest.get("spec", {}).get("template", {})
        for section in (manifest["metadata"], template.get("metadata", {}), template.get("spec", {})):
            for field in ("annotations", "labels", "nodeSelector"):
                for key, value in (section.get(field) or {}).items():
                    if isinstance(value, int | float | list | dict):
                        yield (
                            f"{manifest['kind']} {manifest['metadata']['name']}: {field}: {key} is not text. "
                            "Put its Helm value in quotes."
                        )


def sidecar_ca_errors(manifests: Sequence[Manifest], existing_secret_names: Collection[str]) -> Iterator[str]:
    for pod in pod_specs(manifests):
        for volume in pod.get("volumes") or ():
            name = volume.get("secret", {}).get("secretName")
            if volume["name"] == "sidecars-ca" and name and name not in existing_secret_names:
                yield (
                    f"the Secret {name} (agent.sidecarsCaSecret) is missing, so the agent would not start. "
                    "Create it in the fleet's namespace (see docs/gateways/sidecars.md)."
                )


def load_balancer_warnings(
    manifests: Sequence[Manifest], existing_services: Sequence[Manifest]
) -> Iterator[str]:
    """Only the existing Services show whether a cluster has a load balancer controller."""
    balancers = _load_balancers(existing_services)
    has_address = any(service["status"].get("loadBalancer", {}).get("ingress") for service in balancers)
    if _load_balancers(manifests) and balancers and not has_address:
        yield "no Service of type LoadBalancer has an address. Check that a load balancer controller runs."


def _load_balancers(objects: Sequence[Manifest]) -> list[Manifest]:
    return [
        item for item in objects if item["kind"] == "Service" and item["spec"].get("type") == "LoadBalancer"
    ]
