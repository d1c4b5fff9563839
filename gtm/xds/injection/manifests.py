# SPDX-License-Identifier: Apache-2.0
"""Adds the sidecar to the workloads in a YAML stream, and keeps the values of everything else."""

from collections.abc import Iterator

import yaml

from gtm.model.errors import ConfigError
from gtm.xds.injection.config import ClusterSidecarSettings, Manifest
from gtm.xds.injection.kubernetes_yaml import dump_kubernetes_objects, load_kubernetes_objects
from gtm.xds.injection.pod import inject_sidecar
from gtm.xds.injection.selection import INJECT_LABEL, skip_reason

_CONTROLLERS = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job")
_POD_PATHS: dict[str, tuple[str, ...]] = {
    "Pod": (),
    "CronJob": ("spec", "jobTemplate", "spec", "template"),
    **dict.fromkeys(_CONTROLLERS, ("spec", "template")),
}
_API_VERSIONS = ("v1", "apps/v1", "batch/v1")


def inject_manifests(text: str, template: ClusterSidecarSettings) -> tuple[str, list[str]]:
    """Return the new YAML, and a note for each skipped workload. Raises ConfigError."""
    try:
        resources = [resource for resource in load_kubernetes_objects(text) if resource not in (None, {})]
    except (yaml.YAMLError, ValueError, RecursionError) as error:
        raise ConfigError([f"invalid YAML: {error}"]) from error
    if not resources:
        raise ConfigError(["no resources found; pass Kubernetes manifests"])
    notes: list[str] = []
    for number, resource in enumerate(resources, 1):
        try:
            notes += _inject_resource(resource, template)
        except KeyError as error:
            raise ConfigError([f"resource {number} lacks the field {error}"]) from error
        except (TypeError, AttributeError, ValueError, RecursionError) as error:
            advice = "check it with `kubectl apply --dry-run=server`"
            raise ConfigError([f"resource {number} is not a valid Kubernetes object; {advice}"]) from error
    return dump_kubernetes_objects(resources), notes


def _inject_resource(resource: Manifest, template: ClusterSidecarSettings) -> Iterator[str]:
    kind = resource["kind"]
    if kind == "List" or (kind.endswith("List") and "items" in resource):
        # The API server omits the type of the items in a list such as DeploymentList.
        item_type = {"apiVersion": resource.get("apiVersion"), "kind": kind.removesuffix("List")}
        for item in resource["items"] or ():
            if "kind" not in item and kind != "List":
                item.update(item_type)
            yield from _inject_resource(item, template)
        return
    metadata = resource.get("metadata") or {}
    name = f"{kind} {metadata.get('name') or metadata.get('generateName')}"
    if kind not in _POD_PATHS or resource["apiVersion"] not in _API_VERSIONS:
        if any(_has_pod_template(resource, path) for path in set(_POD_PATHS.values())):
            yield (
                f"{name} is unchanged: its kind or API version is not supported; "
                f"label its pods or namespace {INJECT_LABEL}: enabled instead"
            )
        return
    pod = resource
    for field in _POD_PATHS[kind]:
        pod = pod[field]
    if reason := skip_reason(pod, metadata.get("namespace", ""), template.gtm_namespace):
        yield f"{name} is unchanged: {reason}"
        return
    try:
        pod.update(inject_sidecar(pod, template))
    except ConfigError as error:
        raise ConfigError([f"{name}: {message}" for message in error.faults]) from error


def _has_pod_template(resource: Manifest, path: tuple[str, ...]) -> bool:
    value: object = resource
    for field in (*path, "spec", "containers"):
        value = value.get(field) if isinstance(value, dict) else None
    return isinstance(value, list)
