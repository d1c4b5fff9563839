# SPDX-License-Identifier: Apache-2.0
"""Adds the sidecar to the workloads in a YAML stream, and keeps the values of everything else."""

import re
from collections.abc import Iterator

import yaml

from gtm.injection.config import Manifest, SidecarTemplate
from gtm.injection.pod import inject_sidecar
from gtm.injection.selection import skip_reason
from gtm.model.errors import ConfigError

_CONTROLLERS = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job")
_POD_PATHS: dict[str, tuple[str, ...]] = {
    "Pod": (),
    "CronJob": ("spec", "jobTemplate", "spec", "template"),
    **dict.fromkeys(_CONTROLLERS, ("spec", "template")),
}
_API_VERSIONS = ("v1", "apps/v1", "batch/v1")
_TAG = "tag:yaml.org,2002:"


class _Loader(yaml.SafeLoader):
    """Reads dates, `12:30` and `=` as strings, as Kubernetes does."""

    def construct_object(self, node: yaml.Node, deep: bool = False) -> object:
        if isinstance(node, yaml.ScalarNode) and (
            ":" in node.value or node.tag in (f"{_TAG}timestamp", f"{_TAG}value")
        ):
            return node.value
        return super().construct_object(node, deep)


class _Dumper(yaml.SafeDumper):
    """Quotes strings such as `1e3` and `y`, which Kubernetes would read as other types."""

    def represent_data(self, data: object) -> yaml.Node:
        if isinstance(data, str) and re.fullmatch(r"[yYnN]|[-+.]*\d[\w.+-]*", data):
            return self.represent_scalar(f"{_TAG}str", data, style="'")
        return super().represent_data(data)


def inject_manifests(text: str, template: SidecarTemplate) -> tuple[str, list[str]]:
    """Return the new YAML, and a note for each skipped workload. Raises ConfigError."""
    try:
        resources = [resource for resource in yaml.load_all(text, _Loader) if resource is not None]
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
    return yaml.dump_all(resources, Dumper=_Dumper, sort_keys=False, allow_unicode=True), notes


def _inject_resource(resource: Manifest, template: SidecarTemplate) -> Iterator[str]:
    kind = resource["kind"]
    if kind == "List":
        for item in resource["items"]:
            yield from _inject_resource(item, template)
    if kind not in _POD_PATHS or resource["apiVersion"] not in _API_VERSIONS:
        return
    metadata = resource["metadata"]
    name = f"{kind} {metadata.get('name') or metadata.get('generateName')}"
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
