# SPDX-License-Identifier: Apache-2.0
"""The checks and warnings before `gtm fleet uninstall`. They only read."""

from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager
from functools import partial

from gtm.api.client import ApiClient
from gtm.installer.access import check_each, server_version
from gtm.installer.chart_manifests import preview_manifests
from gtm.installer.cluster import ClusterClient, cluster_clients
from gtm.installer.fleet_file import FleetFile
from gtm.installer.permissions import uninstall_permission_errors
from gtm.installer.releases import AGENT
from gtm.installer.state import ClusterState, read_state
from gtm.model.errors import ConfigError, GtmError

_LISTED_SERVICES = 5


async def read_installation(fleet: FleetFile) -> dict[str, ClusterState]:
    """Return each cluster's state. Raises ConfigError or InstallError if one cannot be uninstalled."""
    return await check_each(cluster_clients(fleet), partial(_read_cluster, fleet))


async def _read_cluster(fleet: FleetFile, cluster: ClusterClient) -> ClusterState:
    await server_version(cluster)
    if errors := await uninstall_permission_errors(cluster, await preview_manifests(fleet, cluster)):
        raise ConfigError([f"cluster {cluster.name}: {error}" for error in errors])
    state = await read_state(cluster)
    installed = state.workload_values(AGENT).get("trustDomain")
    if state.record:
        installed = f"{state.record.cluster}.{state.record.domain}"
    expected = fleet.trust_domain(cluster.name)
    if installed and installed != expected:
        problem = f"its context points to the installation {installed}, not {expected}"
        raise ConfigError([f"cluster {cluster.name}: {problem}. Correct the context."])
    return state


def omitted_cluster_warnings(states: dict[str, ClusterState]) -> list[str]:
    members = {member.name for state in states.values() if state.record for member in state.record.members}
    if omitted := ", ".join(sorted(members - states.keys())):
        return [
            (
                f"the fleet also includes {omitted}, which will stay installed and may lose etcd's quorum. "
                "To remove only some clusters, use `gtm fleet apply`."
            )
        ]
    return []


async def traffic_warnings(connect: Callable[[], AbstractAsyncContextManager[ApiClient]]) -> list[str]:
    """Warn about the services with traffic, and those whose traffic is unknown."""
    try:
        async with connect() as api:
            rates = {row["service"]: row.get("requests_per_s") for row in await api.get("traffic")}
    except GtmError as error:
        return [f"cannot check whether traffic still flows: {error}"]
    return describe_traffic(rates)


def describe_traffic(rates: Mapping[str, float | None]) -> list[str]:
    """Return the warnings for each service's requests per second. None means not measured."""
    warnings = []
    if busy := [f"{service} ({rate:g} requests/s)" for service, rate in rates.items() if rate]:
        warnings.append(f"traffic still flows to {_abbreviate(busy)}. These requests will fail.")
    if unmeasured := [service for service, rate in rates.items() if rate is None]:
        warnings.append(f"traffic may still flow to {_abbreviate(unmeasured)}: there are no measurements.")
    return warnings


def _abbreviate(services: list[str]) -> str:
    listed = ", ".join(services[:_LISTED_SERVICES])
    return (
        f"{listed} and {len(services) - _LISTED_SERVICES} more"
        if len(services) > _LISTED_SERVICES
        else listed
    )
