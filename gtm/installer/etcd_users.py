# SPDX-License-Identifier: Apache-2.0
"""Runs the chart's bootstrap Job, which manages etcd's users from inside a cluster.

Helm would run it as a hook, and keep the release locked until etcd has a quorum.
"""

import json
from collections.abc import Collection
from contextlib import suppress

import yaml

from gtm.installer.cluster import (
    MANAGED_BY_LABEL,
    ClusterClient,
    CommandFailed,
    InstallError,
    Manifest,
    Progress,
)
from gtm.installer.fleet_file import FleetFile, HelmValues
from gtm.installer.platforms.events import warning_events
from gtm.installer.polling import wait_until_clear
from gtm.installer.releases import MANAGER, merge_values
from gtm.installer.workloads import is_pod_ready, pod_problems

_JOB_NAME = f"{MANAGER.name}-bootstrap"
_JOB_AND_ETCD = "--selector=app.kubernetes.io/component in (bootstrap,etcd)"
_CONNECTION_FLAGS = ("--endpoint=", "--identity=", "--etcd-ca=")
_OWN_ETCD_FIX = "Check that the clusters can reach etcd's ports 2379 and 2380, and run the command again."
_EXISTING_ETCD_FIX = (
    "Check that the first of `etcd.endpoints` is reachable, that its certificate matches `etcd.ca`, and that "
    "it trusts the control plane's CA (see docs/operations/etcd.md). Then run the command again."
)


async def bootstrap_job(
    cluster: ClusterClient, values: HelmValues, running_dns_nodes: Collection[str] = ()
) -> Manifest:
    """Return the Job that creates the users. It revokes the access of DNS nodes that it does not list."""
    dns_nodes = sorted({*values["etcd"]["bootstrap"]["dnsNodes"], *running_dns_nodes})
    values = merge_values(values, {"etcd": {"bootstrap": {"enabled": True, "dnsNodes": dns_nodes}}})
    output = await cluster.helm(
        *("template", MANAGER.name, str(MANAGER.chart_path), "--show-only=templates/etcd.yaml", "--values=-"),
        "--kube-version=1.24.0",  # Some builds of Helm assume a version that the chart rejects.
        stdin=json.dumps(values),
    )
    job = next(manifest for manifest in yaml.safe_load_all(output) if manifest and manifest["kind"] == "Job")
    del job["metadata"]["annotations"]
    return merge_values(job, {"metadata": {"labels": MANAGED_BY_LABEL}})


async def remove_agent_job(
    cluster: ClusterClient, values: HelmValues, removed_cluster: str, next_generation: int = 0
) -> Manifest:
    """Return a Job that deletes the etcd user of a cluster's agent."""
    job = await bootstrap_job(cluster, values)
    (container,) = job["spec"]["template"]["spec"]["containers"]
    flags = [flag for flag in container["args"] if flag.startswith(_CONNECTION_FLAGS)]
    if next_generation:
        flags.append(f"--next-generation={next_generation}")
    container["args"] = ["bootstrap", "remove-agent", removed_cluster, *flags]
    return job


async def start_job(cluster: ClusterClient, job: Manifest) -> None:
    await _delete_job(cluster)
    await cluster.apply(job)


async def finish_job(fleet: FleetFile, cluster: ClusterClient, timeout_s: float, progress: Progress) -> None:
    """Wait until the Job has succeeded, and delete it. Raises InstallError with the end of its log."""
    fix = _EXISTING_ETCD_FIX if fleet.etcd else _OWN_ETCD_FIX

    async def find_obstacle() -> str:
        status = (await cluster.get("job", _JOB_NAME) or {}).get("status", {})
        if status.get("succeeded"):
            return ""
        for condition in status.get("conditions", ()):
            if (condition["type"], condition["status"]) == ("Failed", "True"):
                raise InstallError(f"cluster {cluster.name}: Job {_JOB_NAME}: {condition['message']}. {fix}")
        obstacle = f"cluster {cluster.name}: Job {_JOB_NAME} has not updated etcd's users"
        obstacle += f" (`kubectl logs -n {cluster.namespace} job/{_JOB_NAME}` shows why)"
        # The Job is the first wait of an install, so it also has to explain why etcd does not start.
        objects = await cluster.list_objects("jobs,statefulsets,pods", _JOB_AND_ETCD)
        pending = [
            item for item in objects if not (is_pod_ready(item) or item["status"].get("readyReplicas"))
        ]
        return "; ".join([obstacle, *await warning_events(cluster, pending)])

    try:
        await wait_until_clear(find_obstacle, timeout_s, progress, fix)
    except InstallError as error:
        lines = [str(error)]
        with suppress(CommandFailed):
            selector = f"--selector=job-name={_JOB_NAME}"
            lines += pod_problems(await cluster.list_objects("pods", selector))
            lines += (await cluster.kubectl("logs", selector, "--tail=5")).splitlines()
        raise InstallError("\n".join(lines)) from None
    await _delete_job(cluster)


async def _delete_job(cluster: ClusterClient) -> None:
    await cluster.kubectl("delete", "job", _JOB_NAME, "--ignore-not-found")
