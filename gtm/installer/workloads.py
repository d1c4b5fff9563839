# SPDX-License-Identifier: Apache-2.0
"""Waits until a release's pods are up to date and ready, and explains why they are not."""

from collections.abc import Iterator, Sequence

from gtm.installer._gateway_rollout import is_paused_by_installer, resume_command, set_gateways_paused
from gtm.installer.cluster import ClusterClient, Manifest, Progress
from gtm.installer.platforms.events import warning_events
from gtm.installer.polling import wait_until_clear
from gtm.installer.releases import MANAGER


def component_selector(component: str) -> str:
    """Return the label selector of a control plane component, such as `etcd`."""
    return f"app.kubernetes.io/instance={MANAGER.name},app.kubernetes.io/component={component}"


def is_pod_ready(pod: Manifest) -> bool:
    conditions = {entry["type"]: entry["status"] for entry in pod.get("status", {}).get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


async def wait_for_workloads(
    cluster: ClusterClient, label_selector: str, timeout_s: float, progress: Progress
) -> None:
    """Wait for the StatefulSets and Deployments that match a label selector. Raises InstallError.

    Gateways that this or an earlier run has paused resume their rollout once the agents are ready.
    """

    async def find_obstacle() -> str:
        objects = await cluster.list_objects("statefulsets,deployments,pods", f"--selector={label_selector}")
        pods = [manifest for manifest in objects if manifest["kind"] == "Pod"]
        pending = [
            manifest for manifest in objects if manifest["kind"] != "Pod" and not is_rolled_out(manifest)
        ]
        are_agents_ready = all(workload["kind"] != "StatefulSet" for workload in pending)
        if are_agents_ready and any(map(is_paused_by_installer, objects)):
            await set_gateways_paused(cluster, paused=False)
        if not pending:
            return ""
        if stuck := [name for workload in pending for name in superseded_stateful_set_pods(workload, pods)]:
            await cluster.kubectl("delete", "pods", *stuck, "--ignore-not-found", "--wait=false")
        names = ", ".join(workload["metadata"]["name"] for workload in pending)
        events = await warning_events(cluster, [*pending, *(pod for pod in pods if not is_pod_ready(pod))])
        pauses = [
            f"a rollout is paused: run `{resume_command(cluster, workload['metadata']['name'])}`"
            for workload in pending
            if workload["spec"].get("paused") and not is_paused_by_installer(workload)
        ]
        return "; ".join(
            [f"cluster {cluster.name}: not ready: {names}", *pauses, *pod_problems(pods), *events]
        )

    fix = f"See `kubectl describe pods -n {cluster.namespace}`, fix the cause, and run the command again."
    await wait_until_clear(find_obstacle, timeout_s, progress, fix)


def is_rolled_out(workload: Manifest) -> bool:
    """Return whether all pods of a StatefulSet or Deployment have its current template and are available."""
    status = workload.get("status", {})
    if status.get("observedGeneration", 0) < workload["metadata"]["generation"]:
        return False
    counts = {status.get(field, 0) for field in ("replicas", "updatedReplicas", "availableReplicas")}
    return counts == {workload["spec"]["replicas"]}


def superseded_stateful_set_pods(workload: Manifest, pods: Sequence[Manifest]) -> Iterator[str]:
    """Yield the unready pods of a failed upgrade that was corrected. A StatefulSet waits for them forever."""
    status = workload.get("status", {})
    if (
        status.get("observedGeneration") != workload["metadata"]["generation"]
        or "updateRevision" not in status
    ):
        return
    for pod in pods:
        metadata = pod["metadata"]
        if (
            metadata.get("generateName") != f"{workload['metadata']['name']}-"
            or "deletionTimestamp" in metadata
        ):
            continue
        containers = pod.get("status", {}).get("containerStatuses", ())
        is_running = any("running" in container["state"] for container in containers)
        # An etcd member without a quorum runs, but serves no traffic and never becomes ready.
        is_etcd = metadata["labels"].get("app.kubernetes.io/component") == "etcd"
        is_serving = is_pod_ready(pod) if is_etcd else is_running
        if not is_serving and metadata["labels"]["controller-revision-hash"] != status["updateRevision"]:
            yield metadata["name"]


def pod_problems(pods: Sequence[Manifest]) -> Iterator[str]:
    """Yield the reasons why pods are unscheduled or their containers do not run."""
    for pod in pods:
        status = pod.get("status", {})
        containers = [*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ())]
        causes = [container["state"].get("waiting") for container in containers]
        causes += [
            condition
            for condition in status.get("conditions", ())
            if condition.get("reason") == "Unschedulable"
        ]
        for cause in filter(None, causes):
            details = ": ".join(cause[field] for field in ("reason", "message") if field in cause)
            yield f"pod {pod['metadata']['name']}: {details}"
