# SPDX-License-Identifier: Apache-2.0
"""Reads the addresses or host names of a cluster's load balancers."""

from collections.abc import Mapping
from dataclasses import dataclass

from gtm.installer.cluster import ClusterClient, Manifest, Progress
from gtm.installer.polling import wait_until_clear
from gtm.model.ids import HostOrIp

_SERVICE_FIELDS = {"gtm-etcd": "etcd", "gtm-manager": "manager", "gtm-dns": "dns", "edge-gateway": "gateway"}


@dataclass(frozen=True, slots=True)
class ClusterAddresses:
    """The IP address or host name of each Service, or '' if the cluster has none."""

    etcd: HostOrIp = ""
    manager: HostOrIp = ""
    dns: HostOrIp = ""
    gateway: HostOrIp = ""


FleetAddresses = Mapping[str, ClusterAddresses]
"""Addresses by cluster name."""


def host_port(unbracketed_host: str, port: int) -> str:
    return f"[{unbracketed_host}]:{port}" if ":" in unbracketed_host else f"{unbracketed_host}:{port}"


async def read_addresses(cluster: ClusterClient) -> ClusterAddresses:
    return _to_addresses(await _service_hosts(cluster))


async def wait_for_addresses(
    cluster: ClusterClient, timeout_s: float, progress: Progress
) -> ClusterAddresses:
    """Return the addresses once every Service has one. Raises InstallError after `timeout_s`."""
    hosts: dict[str, str] = {}

    async def find_obstacle() -> str:
        hosts.update(await _service_hosts(cluster))
        pending = ", ".join(service for service, host in hosts.items() if not host)
        return f"cluster {cluster.name}: Service {pending} got no load balancer address" if pending else ""

    fix = (
        "The cluster needs a load balancer controller with free addresses. "
        f"See `kubectl describe services -n {cluster.namespace}`, and run the command again."
    )
    await wait_until_clear(find_obstacle, timeout_s, progress, fix)
    return _to_addresses(hosts)


def _to_addresses(host_by_service: Mapping[str, str]) -> ClusterAddresses:
    return ClusterAddresses(**{_SERVICE_FIELDS[service]: host for service, host in host_by_service.items()})


async def _service_hosts(cluster: ClusterClient) -> dict[str, str]:
    return {
        service["metadata"]["name"]: _load_balancer_host(service)
        for service in await cluster.list_objects("services")
        if service["metadata"]["name"] in _SERVICE_FIELDS
    }


def _load_balancer_host(service: Manifest) -> str:
    if service["spec"]["type"] != "LoadBalancer":
        return str(service["spec"]["clusterIP"])
    entries = service.get("status", {}).get("loadBalancer", {}).get("ingress", [])
    hosts = [entry[field] for field in ("ip", "hostname") for entry in entries if entry.get(field)]
    return str(hosts[0]) if hosts else ""
