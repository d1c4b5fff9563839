# SPDX-License-Identifier: Apache-2.0
"""Computes the Helm values of each cluster. Without addresses, the values create only the Services."""

from collections.abc import Iterator

from gtm.identity.spiffe_id import ETCD_MEMBER_NAME
from gtm.installer.addresses import FleetAddresses, host_port
from gtm.installer.fleet_file import FleetCluster, FleetFile, HelmValues
from gtm.installer.releases import AGENT, MANAGER, ReleaseDefinition, merge_values
from gtm.model.syntax.ip_prefix import is_address
from gtm.renewal.tie_breaker_request import witness_name

ROOT_SECRET_NAME = f"{MANAGER.name}-root"
SIDECAR_CA_SECRET = f"{AGENT.name}-managed-sidecar-ca"
ETCD_CLIENT_PORT = 2379
MANAGER_API_PORT = 8080
_XDS_PORT = 18000
_SIDECARS_PORT = 18003


def release_values(
    fleet: FleetFile, spec: FleetCluster, addresses: FleetAddresses
) -> dict[ReleaseDefinition, HelmValues]:
    """Return the values of the cluster's releases, in the order of installation."""
    values = {MANAGER: manager_values(fleet, spec, addresses)} if spec.control_plane else {}
    return values if spec.is_tie_breaker else values | {AGENT: agent_values(fleet, spec, addresses)}


def manager_values(fleet: FleetFile, spec: FleetCluster, addresses: FleetAddresses) -> HelmValues:
    overrides = _manager_overrides(fleet, spec)
    provider = _identity_provider(overrides)
    values: HelmValues = {
        "site": spec.name,
        "onlyServices": not addresses,
        "image": {"repository": fleet.images.manager, "tag": fleet.images.tag},
        "dns": {"zones": [fleet.zone_origin]},
        "identity": {"trustDomain": fleet.control_trust_domain},
        "etcd": {
            **_etcd_connection(fleet, addresses),
            "bootstrap": {
                "enabled": spec == fleet.control_plane_clusters[0],
                "identitySecret": ROOT_SECRET_NAME,
                "clusters": sorted(cluster.name for cluster in fleet.clusters),
                "dnsNodes": sorted(_dns_identity_users(fleet)),
            },
        },
    }
    if spec.is_tie_breaker:
        values |= {"tieBreaker": True, "manager": {"replicas": 1}, "dns": {"enabled": False}}
    if provider == "secret":
        values["identity"]["renewal"] = _renewal_values(fleet, spec)
    if spec in fleet.etcd_clusters:
        members = _etcd_members(fleet, addresses)
        values["etcd"]["member"] = {
            "enabled": True,
            "name": spec.name,
            "address": members.get(spec.name, ""),
            "members": members,
            "state": "new",
            "identitySecret": "" if provider == "cert-manager" else "gtm-etcd-identity",
            "service": {"type": "LoadBalancer"},
            "peerName": _shared_peer_name(fleet),
        }
        # Some load balancers drop connections from their own nodes. A user's certificate may lack this name.
        if provider != "spire" and not _has_own_etcd_secret(overrides):
            local_host = f"{MANAGER.name}-etcd.{fleet.namespace}.svc"
            values["etcd"]["bootstrap"]["endpoint"] = host_port(local_host, ETCD_CLIENT_PORT)
    return merge_values(values, overrides)


def _has_own_etcd_secret(overrides: HelmValues) -> bool:
    return bool(((overrides.get("etcd") or {}).get("member") or {}).get("identitySecret"))


def _shared_peer_name(fleet: FleetFile) -> str:
    """Return a DNS name that all members' certificates have before any member restarts, or else `*`."""
    names = set()
    for spec in fleet.etcd_clusters:
        overrides = _manager_overrides(fleet, spec)
        if _has_own_etcd_secret(overrides):
            names.add("")  # The chart inspects the user's Secret.
        elif _identity_provider(overrides) == "cert-manager":
            # The members' Certificates of every release have this name, so an upgrade awaits no reissue.
            names.add(f"{MANAGER.name}-etcd.{fleet.namespace}.svc")
        else:
            names.add(ETCD_MEMBER_NAME)
    return names.pop() if len(names) == 1 else "*"


def _manager_overrides(fleet: FleetFile, spec: FleetCluster) -> HelmValues:
    """A tie-breaker does not inherit the values for tasks that it lacks, or for their files."""
    shared = merge_values(fleet.values.manager)
    if spec.is_tie_breaker:
        for section in ("dns", "documents", "dnsEndpoints"):
            shared.pop(section, None)
        if isinstance(shared.get("manager"), dict):
            for key in ("replicas", "settings", "ports", "volumes", "volumeMounts"):
                shared["manager"].pop(key, None)
    return merge_values(shared, spec.values.manager)


def _dns_identity_users(fleet: FleetFile) -> Iterator[str]:
    for site in fleet.control_plane_clusters:
        yield from process_names(fleet, site, "dns")
    if fleet.tie_breaker:
        yield witness_name(fleet.tie_breaker.name)


def _renewal_values(fleet: FleetFile, spec: FleetCluster) -> HelmValues:
    values: HelmValues = {"enabled": True}
    if not spec.is_tie_breaker:
        values["extraSecrets"] = ["gtm-operator-identity"]
        agent = merge_values(fleet.values.agent, spec.values.agent)
        if _needs_agent_renewal(fleet, agent):
            secrets = (agent.get("identity") or {}).get("secrets") or {}
            values["agentSecret"] = secrets.get("control") or f"{AGENT.name}-control"
    if fleet.tie_breaker and fleet.tie_breaker.address:
        values["tieBreaker"] = f"{fleet.tie_breaker.name}={fleet.tie_breaker.address}"
    return values


def agent_values(fleet: FleetFile, spec: FleetCluster, addresses: FleetAddresses) -> HelmValues:
    overrides = merge_values(fleet.values.agent, spec.values.agent)
    values: HelmValues = {
        "cluster": spec.name,
        "region": spec.region,
        "trustDomain": fleet.trust_domain(spec.name),
        "onlyServices": not addresses,
        "image": {"repository": fleet.images.agent, "tag": fleet.images.tag},
        "etcd": _etcd_connection(fleet, addresses),
        "identity": {
            "renewal": {"enabled": _needs_agent_renewal(fleet, overrides)},
            "certManager": {"controlTrustDomain": fleet.control_trust_domain},
        },
    }
    if fleet.sidecars and _has_gateways(overrides):
        values["agent"] = {"sidecarsPort": _SIDECARS_PORT, "sidecarsCaSecret": SIDECAR_CA_SECRET}
        values["injection"] = {"enabled": True}
    if spec.control_plane:
        values = merge_values(values, {"agent": {"settings": {"site_nodes": _site_nodes(fleet, spec)}}})
    if fleet.changes_cluster_dns(spec):
        values["resolver"] = {"enabled": True}
    if addresses:
        sites = sorted(site.name for site in fleet.control_plane_clusters)
        values["managers"] = [
            host_port(host, _XDS_PORT)
            for site in sites
            for host in (addresses[site].manager, *addresses[site].other_managers)
        ]
        # Without an address, the agent watches all addresses of the Service, and resolves a host name.
        gateway = addresses[spec.name].gateway
        is_fixed = is_address(gateway) and not addresses[spec.name].other_gateways
        values["gateway"] = {"address": gateway if is_fixed else ""}
    return merge_values(values, overrides)


def _site_nodes(fleet: FleetFile, spec: FleetCluster) -> list[str]:
    """Name the headless Services. A load balancer reaches one replica, and may block its own cluster."""
    return [
        host_port(f"{MANAGER.name}-{role}-pods.{fleet.namespace}.svc", MANAGER_API_PORT)
        for role in ("manager", "dns")
        if process_names(fleet, spec, role)
    ]


def has_managed_sidecar_ca(fleet: FleetFile, spec: FleetCluster) -> bool:
    """Return whether the cluster has sidecars, and its Helm values name no CA of the operator's."""
    agent = agent_values(fleet, spec, {}).get("agent") or {}
    return not spec.is_tie_breaker and agent.get("sidecarsCaSecret") == SIDECAR_CA_SECRET


def _has_gateways(overrides: HelmValues) -> bool:
    gateway = overrides.get("gateway")
    return not isinstance(gateway, dict) or bool(gateway.get("enabled", True))


def _has_resolver(fleet: FleetFile, spec: FleetCluster) -> bool:
    return bool((agent_values(fleet, spec, {})["resolver"] or {}).get("enabled"))


def section_errors(fleet: FleetFile) -> Iterator[str]:
    """Yield an error for each Helm value that replaces one of a chart's mappings with another type.

    The charts' schemas reject these too, but the installer reads the values before Helm does.
    """
    values_by_path = {"values": fleet.values} | {
        f"cluster {spec.name}: values": spec.values for spec in fleet.kubernetes_clusters
    }
    for path, values in values_by_path.items():
        yield from _section_errors(f"{path}.manager", values.manager, MANAGER.with_defaults({}))
        yield from _section_errors(f"{path}.agent", values.agent, AGENT.with_defaults({}))


def _section_errors(path: str, values: HelmValues, defaults: HelmValues) -> Iterator[str]:
    for key, value in values.items():
        default = defaults.get(key)
        if not isinstance(default, dict) or value is None:
            continue
        if isinstance(value, dict):
            yield from _section_errors(f"{path}.{key}", value, default)
        else:
            hint = " (did you mean `{enabled: true}` or `{enabled: false}`?)" if "enabled" in default else ""
            yield f"{path}.{key}: must be a mapping{hint}"


def override_errors(fleet: FleetFile) -> Iterator[str]:
    """Yield an error for each Helm value that would add or delete pods without the etcd safety checks."""
    for spec in fleet.kubernetes_clusters:
        prefix = f"cluster {spec.name}: remove the Helm value"
        manager = merge_values(fleet.values.manager, spec.values.manager) if spec.control_plane else {}
        if "onlyServices" in merge_values(manager, fleet.values.agent, spec.values.agent):
            yield f"{prefix} onlyServices. To create only the Services, pass `--stop-after services`."
        if fleet.changes_cluster_dns(spec) and not _has_resolver(fleet, spec):
            yield f"{prefix} resolver.enabled, or set `cluster_dns: false`."
        if "tieBreaker" in manager:
            yield f"{prefix} tieBreaker. The file's `tie_breaker` selects the site."
        if fleet.tie_breaker and fleet.tie_breaker.address and _identity_provider(manager) != "secret":
            yield (
                f"cluster {spec.name}: {_identity_provider(manager)} cannot renew the certificates of a VM. "
                "Run the tie-breaker in a Kubernetes cluster."
            )
        member = (manager.get("etcd") or {}).get("member") or {}
        has_member = spec in fleet.etcd_clusters
        if member.get("enabled", has_member) != has_member:
            yield f"{prefix} etcd.member.enabled. The file's `etcd_member` and `etcd` select the members."
        if has_member and member.get("name", spec.name) != spec.name:
            yield f"{prefix} etcd.member.name. An etcd member has the name of its cluster."


def with_initial_cluster(
    values: HelmValues, host_by_member: dict[str, str], initial_cluster_state: str
) -> HelmValues:
    """Return the values with another initial etcd cluster, which etcd reads only at its first start."""
    changed = merge_values(values)
    changed["etcd"]["member"].update(members=host_by_member, state=initial_cluster_state)
    return changed


def process_names(fleet: FleetFile, spec: FleetCluster, control_plane_role: str) -> list[str]:
    """Return the names of a control plane cluster's processes with the role `manager` or `dns`."""
    return release_process_names(
        spec.name, merge_values(fleet.values.manager, spec.values.manager), control_plane_role
    )


def release_process_names(cluster_name: str, values: HelmValues, control_plane_role: str) -> list[str]:
    if values.get("tieBreaker"):  # Its witness has a DNS node's identity.
        return [witness_name(cluster_name)] if control_plane_role == "dns" else []
    section = MANAGER.with_defaults(values)[control_plane_role]
    # The chart's schema rejects values of other types, with a better message than a failure here.
    if not isinstance(section, dict) or not isinstance(section["replicas"], int):
        return []
    replicas = section["replicas"] if section.get("enabled", True) else 0
    return [f"{cluster_name}-{MANAGER.name}-{control_plane_role}-{ordinal}" for ordinal in range(replicas)]


def _identity_provider(overrides: HelmValues) -> str:
    identity = overrides.get("identity")
    return str(identity.get("provider", "secret")) if isinstance(identity, dict) else "secret"


def _needs_agent_renewal(fleet: FleetFile, overrides: HelmValues) -> bool:
    """With SPIRE, the agent's control plane identity may still come from the installer."""
    if _identity_provider(overrides) != "spire":
        return _identity_provider(overrides) == "secret"
    control_driver = (overrides["identity"].get("spire") or {}).get("controlCsiDriver")
    return not control_driver and _identity_provider(fleet.values.manager) == "secret"


def _etcd_members(fleet: FleetFile, addresses: FleetAddresses) -> dict[str, str]:
    names = sorted(cluster.name for cluster in fleet.etcd_clusters)
    return {name: addresses[name].etcd for name in names} if addresses else {}


def _etcd_connection(fleet: FleetFile, addresses: FleetAddresses) -> HelmValues:
    if fleet.etcd:
        return {"endpoints": [str(endpoint) for endpoint in fleet.etcd.endpoints], "ca": fleet.etcd.ca_pem}
    hosts = list(_etcd_members(fleet, addresses).values())
    if fleet.tie_breaker and fleet.tie_breaker.address and fleet.tie_breaker.name in addresses:
        hosts.append(fleet.tie_breaker.address)
    return {"endpoints": [host_port(host, ETCD_CLIENT_PORT) for host in hosts]}
