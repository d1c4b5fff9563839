# SPDX-License-Identifier: Apache-2.0
"""Tests whether a cluster can connect to the other sites' etcd members. It only reads."""

import json
from collections.abc import Mapping, Sequence
from importlib.resources import files

from gtm.installer.cluster import ClusterClient
from gtm.installer.etcd_members import PEER_PORT
from gtm.installer.values import ETCD_CLIENT_PORT
from gtm.installer.workloads import component_selector, is_pod_ready


async def dial_members(source: ClusterClient, host_by_member: Mapping[str, str]) -> list[str]:
    """Connect to the other members from a manager's pod, which also reaches internal load balancers."""
    probes = [
        {"member": name, "host": host, "port": port}
        for name, host in host_by_member.items()
        for port in (ETCD_CLIENT_PORT, PEER_PORT)
        if name != source.name
    ]
    if not probes:
        return []
    results = await probe_from_manager(source, probes)
    if results is None:  # The upgrade may be the fix for these managers.
        return []
    if len(results) != len(probes):
        return [f"cluster {source.name}: kubectl exec returned incomplete output"]
    return [
        f"cluster {source.name} cannot reach the etcd member of {probe['member']} at {probe['host']}, "
        f"port {probe['port']}: {result['error']}"
        for probe, result in zip(probes, results, strict=True)
        if "error" in result
    ]


async def probe_from_manager(
    source: ClusterClient, probes: Sequence[Mapping[str, object]]
) -> list[dict[str, str]] | None:
    """Return the results of `pod_probe`: None without a ready pod, and empty if the output is incomplete."""
    pods = await source.list_objects("pods", f"--selector={component_selector('manager')}")
    pod = next(filter(is_pod_ready, pods), None)
    if pod is None:
        return None
    script = files("gtm.installer").joinpath("pod_probe.py").read_text(encoding="utf-8")
    output = await source.kubectl(
        *("exec", pod["metadata"]["name"], "--container=manager", "--stdin", "--", "python", "-c", script),
        stdin=json.dumps(probes) + "\n",
    )
    try:
        return list(json.loads(output))
    except ValueError:
        return []
