# SPDX-License-Identifier: Apache-2.0
"""Builds the saved fleet from one context, and from the other contexts that point to the same fleet."""

import asyncio
from pathlib import Path

from gtm.installer.access import server_version
from gtm.installer.cluster import ClusterClient, CommandFailed, InstallError
from gtm.installer.discovery.records import MANAGER_NAME, find_record, is_cluster_of
from gtm.installer.fleet_file import FleetCluster, FleetFile, TieBreaker
from gtm.installer.saved_fleet import with_kubeconfig_path
from gtm.installer.state import RECORD_NAME, FleetRecord, RecordedFleetMember
from gtm.model.errors import ConfigError
from gtm.renewal.tie_breaker_request import witness_name

_OTHER_SITE_TIMEOUT_S = 5.0
"""The other sites may be lost, and must not delay a recovery."""


class _ContextClient(ClusterClient):
    """A cluster whose name in the fleet is not known yet."""

    @property
    def name(self) -> str:
        return str(self.spec.context)


async def discover_fleet(
    context: str, kubeconfig: Path | None, namespace: str | None, saved: FleetFile | None
) -> tuple[FleetFile, FleetRecord]:
    """Return the sites that have a context, and this cluster's record. Raises ConfigError or InstallError."""
    spec = FleetCluster(name="unknown", region="unknown", context=context, kubeconfig=kubeconfig)
    await server_version(_ContextClient(spec, "default"))
    namespace, record = await _find_installation(spec, namespace)
    members = {member.name: member for member in record.members if member.control_plane}
    if record.cluster not in members:
        raise _no_managers(record)
    own = members.pop(record.cluster)
    spec = with_kubeconfig_path(spec.model_copy(update={"name": own.name, "region": own.region}))
    if saved and (saved.domain, saved.namespace) != (record.domain, namespace):
        saved = None
    previous = {site.name: site for site in saved.kubernetes_clusters} if saved else {}
    others = await asyncio.gather(
        *(
            _other_site(member, previous.get(name), kubeconfig, namespace, record.domain)
            for name, member in members.items()
        )
    )
    sites = [await _with_role(ClusterClient(spec, namespace)), *others]
    clusters = tuple(site for site in sites if isinstance(site, FleetCluster))
    if not clusters:
        raise _no_managers(record)
    tie_breaker = next((site for site in sites if isinstance(site, TieBreaker)), None)
    fleet = FleetFile(domain=record.domain, namespace=namespace, clusters=clusters, tie_breaker=tie_breaker)
    return fleet, record


def _no_managers(record: FleetRecord) -> ConfigError:
    problem = f"cluster {record.cluster} of the fleet {record.domain} runs no managers"
    return ConfigError([f"{problem}. Pass the context of a control plane cluster."])


async def _find_installation(spec: FleetCluster, namespace: str | None) -> tuple[str, FleetRecord]:
    records = {
        name: record
        for name in ([namespace] if namespace else await _candidate_namespaces(spec))
        if (record := await find_record(_ContextClient(spec, name)))
    }
    if not records:
        place = f"namespace {namespace}" if namespace else "its cluster"
        problem = f"context {spec.context}: {place} has no fleet that `gtm fleet apply` installed or rendered"
        raise ConfigError(
            [f"{problem}. Check the context. For any other fleet, set GTM_API and GTM_IDENTITY."]
        )
    if len(records) > 1:
        choices = ", ".join(f"{name} ({record.domain})" for name, record in records.items())
        raise ConfigError(
            [f"context {spec.context} has several fleets. Pass --namespace with one of: {choices}"]
        )
    return records.popitem()


async def _candidate_namespaces(spec: FleetCluster) -> list[str]:
    cluster = _ContextClient(spec, "default")
    try:
        config_maps = [
            config_map
            for name in (RECORD_NAME, MANAGER_NAME)
            for config_map in await cluster.list_objects(
                "configmaps", "--all-namespaces", f"--field-selector=metadata.name={name}"
            )
        ]
    except CommandFailed as error:
        if "forbidden" not in error.stderr:
            raise
        raise ConfigError(
            [f"context {spec.context} may not search all namespaces. Pass --namespace."]
        ) from None
    return sorted({config_map["metadata"]["namespace"] for config_map in config_maps})


async def _other_site(
    member: RecordedFleetMember,
    saved: FleetCluster | None,
    kubeconfig: Path | None,
    namespace: str,
    domain: str,
) -> FleetCluster | TieBreaker | None:
    """Keep a saved context unless it proves wrong. Use the installer's context only if it proves right."""
    if not saved and not member.context:
        return None
    context, kubeconfig = (saved.context, saved.kubeconfig) if saved else (member.context, kubeconfig)
    spec = FleetCluster(name=member.name, region=member.region, context=context, kubeconfig=kubeconfig)
    cluster = ClusterClient(with_kubeconfig_path(spec, search_default=saved is not None), namespace)
    try:
        async with asyncio.timeout(_OTHER_SITE_TIMEOUT_S):
            return await _with_role(cluster) if await is_cluster_of(cluster, member, domain) else None
    except InstallError, TimeoutError:
        if saved is None:
            return None
        return _as_tie_breaker(cluster.spec) if saved.is_tie_breaker else cluster.spec


async def _with_role(cluster: ClusterClient) -> FleetCluster | TieBreaker:
    """A tie-breaker runs its witness in the managers' StatefulSet."""
    managers = await cluster.get("statefulset", MANAGER_NAME)
    variables = managers["spec"]["template"]["spec"]["containers"][0].get("env", ()) if managers else ()
    is_witness = any(variable.get("value") == witness_name(cluster.name) for variable in variables)
    return _as_tie_breaker(cluster.spec) if is_witness else cluster.spec


def _as_tie_breaker(spec: FleetCluster) -> TieBreaker:
    return TieBreaker(name=spec.name, region=spec.region, context=spec.context, kubeconfig=spec.kubeconfig)
