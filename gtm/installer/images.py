# SPDX-License-Identifier: Apache-2.0
"""Checks that each cluster can pull the images, with short-lived pods. Only nodes have the credentials."""

import json
from collections.abc import Sequence

from gtm.installer.access import check_each
from gtm.installer.chart_manifests import pod_specs, preview_manifests
from gtm.installer.cluster import MANAGED_BY_LABEL, ClusterClient, CommandFailed, Manifest, Progress
from gtm.installer.fleet_file import FleetFile
from gtm.installer.polling import wait_until_clear
from gtm.installer.workloads import pod_problems
from gtm.model.errors import ConfigError

_LABEL = "gtm.internal/image-check"
_PULL_FAILURES = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")
_START_FAILURES = ("CreateContainerError", "RunContainerError")
_INHERITED_FIELDS = ("affinity", "imagePullSecrets", "nodeSelector", "securityContext", "tolerations")


async def check_image_pulls(
    fleet: FleetFile, clusters: Sequence[ClusterClient], progress: Progress, timeout_s: float
) -> None:
    """Pull the images that no node has. Raises ConfigError or InstallError."""

    async def check(cluster: ClusterClient) -> None:
        nodes = await cluster.list_objects("nodes")
        if not nodes:
            return
        cached = {
            _normalize_image_name(name)
            for node in nodes
            for image in node["status"].get("images", ())
            for name in image.get("names") or ()
        }
        pods = {
            container["image"]: _image_pull_pod(spec, container, fleet.namespace)
            for spec in pod_specs(await preview_manifests(fleet, cluster))
            for container in spec["containers"]
            if _normalize_image_name(container["image"]) not in cached
        }
        if pods:
            progress(f"  {cluster.name}: pulling {', '.join(pods)}")
            await _run_pods(cluster, list(pods.values()), progress, timeout_s)

    await check_each(clusters, check)


async def _run_pods(
    cluster: ClusterClient, pods: Sequence[Manifest], progress: Progress, timeout_s: float
) -> None:
    selector = f"--selector={_LABEL}={cluster.namespace}"
    if not await cluster.get("namespace", cluster.namespace):
        cluster = ClusterClient(cluster.spec, "default")
    listing = json.dumps({"apiVersion": "v1", "kind": "List", "items": pods})
    try:
        created = await cluster.kubectl(
            "create", "--filename=-", "--validate=false", "--output=name", stdin=listing
        )
    except CommandFailed as error:  # A policy may forbid bare pods, or the namespace `default`.
        progress(f"warning: cluster {cluster.name}: the images were not checked: {error.stderr}")
    else:
        await _wait_for_pulls(cluster, created.split(), selector, progress, timeout_s)
    finally:
        try:
            await cluster.kubectl("delete", "pods", selector, "--wait=false")
        except CommandFailed as error:
            progress(f"warning: {error}")


async def _wait_for_pulls(
    cluster: ClusterClient,
    prefixed_pod_names: Sequence[str],
    selector_flag: str,
    progress: Progress,
    timeout_s: float,
) -> None:
    async def find_obstacle() -> str:
        pods = await cluster.list_objects("pods", selector_flag)
        pending = [
            pod
            for pod in pods
            if f"pod/{pod['metadata']['name']}" in prefixed_pod_names and not _is_pulled(cluster, pod)
        ]
        if not pending:
            return ""
        return "; ".join([f"cluster {cluster.name}: the images are not pulled yet", *pod_problems(pending)])

    await wait_until_clear(find_obstacle, timeout_s, progress, "Check the cluster's nodes and the registry.")


def _is_pulled(cluster: ClusterClient, pod: Manifest) -> bool:
    """A container that fails to start has its image too. etcd's image has no `true` program."""
    statuses = pod["status"].get("containerStatuses")
    if not statuses:
        return False
    waiting = statuses[0]["state"].get("waiting")
    if waiting and waiting.get("reason") in _PULL_FAILURES:
        image = pod["spec"]["containers"][0]["image"]
        problem = f"cannot pull {image}: {waiting.get('message', waiting['reason'])}"
        fix = "Correct `images` in the fleet file, or set imagePullSecrets in the Helm values."
        raise ConfigError([f"cluster {cluster.name}: {problem}. {fix}"])
    return not waiting or waiting.get("reason") in _START_FAILURES


def _image_pull_pod(pod_spec: Manifest, container: Manifest, fleet_namespace: str) -> Manifest:
    check: Manifest = {
        "name": "check",
        "command": ["true"],
        "resources": {"requests": {"cpu": "1m", "memory": "16Mi"}, "limits": {"memory": "64Mi"}},
        **{
            key: container[key] for key in ("image", "imagePullPolicy", "securityContext") if key in container
        },
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "generateName": "gtm-image-check-",
            "labels": {**MANAGED_BY_LABEL, _LABEL: fleet_namespace},
        },
        "spec": {
            "restartPolicy": "Never",
            "automountServiceAccountToken": False,
            "containers": [check],
            **{key: pod_spec[key] for key in _INHERITED_FIELDS if key in pod_spec},
        },
    }


def _normalize_image_name(image: str) -> str:
    return image.removeprefix("docker.io/").removeprefix("library/")
