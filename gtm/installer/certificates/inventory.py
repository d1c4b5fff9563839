# SPDX-License-Identifier: Apache-2.0
"""Lists the CA and identity Secrets that a fleet's Helm values refer to. Contacts no cluster."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import timedelta

from gtm.identity.spiffe_id import ETCD_MEMBER_NAME
from gtm.installer.addresses import FleetAddresses
from gtm.installer.fleet_file import FleetFile, HelmValues
from gtm.installer.releases import AGENT, MANAGER
from gtm.installer.values import SIDECAR_CA_SECRET, agent_values, has_managed_sidecar_ca, manager_values
from gtm.model.agent_user import AgentUser
from gtm.model.errors import ConfigError
from gtm.renewal.identity_secret import parse_lifetime

CONTROL = "control"
OPERATOR_IDENTITY = f"{MANAGER.name}-operator-identity"


@dataclass(frozen=True, slots=True)
class ClusterSecretRef:
    """A Secret in the fleet's namespace."""

    cluster: str
    name: str

    def __str__(self) -> str:
        return f"cluster {self.cluster}: Secret {self.name}"


@dataclass(frozen=True, slots=True)
class IdentitySpec:
    """The names in an identity's certificate."""

    kind: str
    """A kind of `gtm ca issue`."""
    extra_subject_alt_names: tuple[str, ...] = ()
    """Host names and IP addresses, in addition to the kind's defaults."""
    etcd_user: str = ""
    """The common name, if it is not the kind's default."""


@dataclass(slots=True, kw_only=True)
class ManagedTrustDomain:
    """The Secrets of a trust domain whose CA the installer manages."""

    name: str
    cluster_or_control: str
    """`control`, the name of a cluster, or `sidecars.<cluster>`."""
    identity_lifetime: timedelta
    ca_secrets: list[ClusterSecretRef]
    """The copies of the CA that have its key."""
    bundle_secrets: list[ClusterSecretRef] = field(default_factory=list)
    """The copies of the CA without its key."""
    identities: dict[ClusterSecretRef, IdentitySpec] = field(default_factory=dict)
    renew_only_identities: list[ClusterSecretRef] = field(default_factory=list)
    """Identities that an operator issued. The installer renews them, but never creates them."""
    signs_sidecars: bool = False
    """Whether the agent mounts the CA, and issues its certificates."""

    @property
    def mounted_secrets(self) -> list[ClusterSecretRef]:
        return self.ca_secrets if self.signs_sidecars else [*self.identities, *self.renew_only_identities]

    @property
    def secrets(self) -> list[ClusterSecretRef]:
        return [*self.ca_secrets, *self.bundle_secrets, *self.identities, *self.renew_only_identities]


def managed_trust_domains(fleet: FleetFile, addresses: FleetAddresses) -> list[ManagedTrustDomain]:
    """Return the trust domains that neither cert-manager nor SPIRE serves. Raises ConfigError."""
    managers, agents = _chart_values(fleet, addresses)
    domains = []
    if _is_control_ca_managed(managers, agents):
        domains.append(_control_domain(fleet, managers, agents))
    for cluster, values in agents.items():
        if _has_gateways(values) and values["identity"]["provider"] == "secret":
            domains.append(_cluster_domain(cluster, values))
    return domains + [
        _sidecar_domain(fleet, spec.name) for spec in fleet.clusters if has_managed_sidecar_ca(fleet, spec)
    ]


def operator_supplied_secrets(fleet: FleetFile) -> Iterator[ClusterSecretRef]:
    """Yield the identities that neither the installer nor a chart creates. Raises ConfigError."""
    managers, agents = _chart_values(fleet, {})
    if _is_control_ca_managed(managers, agents):
        return
    for cluster, values in managers.items():
        etcd = values["etcd"]
        yield ClusterSecretRef(cluster, etcd["bootstrap"]["identitySecret"])
        lacks_operator = not values["documents"]["enabled"] or values["identity"]["secrets"]["operator"]
        if lacks_operator and not values["tieBreaker"]:
            yield ClusterSecretRef(cluster, OPERATOR_IDENTITY)
        if etcd["member"]["enabled"] and etcd["member"]["identitySecret"]:
            yield ClusterSecretRef(cluster, etcd["member"]["identitySecret"])
    for cluster, values in agents.items():
        if _needs_control_secret(values):
            yield _agent_secret(cluster, values, "control")


def issued_gateway_secrets(fleet: FleetFile) -> Iterator[ClusterSecretRef]:
    """Yield the identities that cert-manager issues, and that Envoy must use or verify."""
    for cluster, values in _chart_values(fleet, {})[1].items():
        if _has_gateways(values) and values["identity"]["provider"] == "cert-manager":
            yield _agent_secret(cluster, values, "cluster")
            yield _agent_secret(cluster, values, "gateway")


def _has_gateways(agent_helm_values: HelmValues) -> bool:
    return bool(
        agent_helm_values["gateway"]["enabled"] or agent_helm_values["agent"]["settings"].get("gateways")
    )


def clusters_with_sidecars(fleet: FleetFile) -> list[str]:
    _, agents = _chart_values(fleet, {})
    return [cluster for cluster, values in agents.items() if values["agent"]["sidecarsPort"]]


def _chart_values(
    fleet: FleetFile, addresses: FleetAddresses
) -> tuple[dict[str, HelmValues], dict[str, HelmValues]]:
    """Return the complete values of the managers' and the agents' releases, by cluster."""
    managers = {
        spec.name: MANAGER.with_defaults(manager_values(fleet, spec, addresses))
        for spec in fleet.kubernetes_clusters
        if spec.control_plane
    }
    agents = {spec.name: AGENT.with_defaults(agent_values(fleet, spec, addresses)) for spec in fleet.clusters}
    return managers, agents


def _is_control_ca_managed(
    manager_values_by_cluster: dict[str, HelmValues], agent_values_by_cluster: dict[str, HelmValues]
) -> bool:
    """Raises ConfigError if the control plane's certificates would come from two CAs, or would expire."""
    is_managed = any(
        values["identity"]["provider"] == "secret" for values in manager_values_by_cluster.values()
    )
    if is_managed:
        conflicts = {
            name
            for name, values in manager_values_by_cluster.items()
            if values["identity"]["provider"] != "secret"
        }
        conflicts |= {
            name for name, values in agent_values_by_cluster.items() if not _needs_control_secret(values)
        }
    else:
        conflicts = {
            name
            for name, values in agent_values_by_cluster.items()
            if values["identity"]["renewal"]["enabled"]
        }
    if conflicts:
        error = (
            f"identity.provider: the control plane identities in {', '.join(sorted(conflicts))} would come "
            "from another CA than the managers'; set the same provider in values.manager and values.agent"
        )
        raise ConfigError([error])
    return is_managed


def _needs_control_secret(agent_helm_values: HelmValues) -> bool:
    identity = agent_helm_values["identity"]
    if identity["provider"] == "spire":
        return not identity["spire"]["controlCsiDriver"]
    return bool(identity["provider"] == "secret")


def _control_domain(
    fleet: FleetFile,
    manager_values_by_cluster: dict[str, HelmValues],
    agent_values_by_cluster: dict[str, HelmValues],
) -> ManagedTrustDomain:
    lifetime = min(_lifetime(values) for values in manager_values_by_cluster.values())
    domain = ManagedTrustDomain(
        name=fleet.control_trust_domain, cluster_or_control=CONTROL, identity_lifetime=lifetime, ca_secrets=[]
    )
    for cluster, values in manager_values_by_cluster.items():
        renewal = values["identity"]["renewal"]
        identities = _site_identities(fleet, values)
        domain.ca_secrets.append(ClusterSecretRef(cluster, renewal["caSecret"] or f"{MANAGER.name}-ca"))
        domain.identities |= {ClusterSecretRef(cluster, name): spec for name, spec in identities.items()}
        domain.renew_only_identities += [
            ClusterSecretRef(cluster, name) for name in renewal["extraSecrets"] if name not in identities
        ]
    rebuilt = {
        user.cluster: user.name
        for values in manager_values_by_cluster.values()
        for user in map(AgentUser.parse, map(str, values["etcd"]["bootstrap"]["clusters"]))
        if user.generation
    }
    for cluster, values in agent_values_by_cluster.items():
        bundle_name = values["identity"]["renewal"]["controlCaSecret"] or f"{AGENT.name}-control-ca"
        domain.bundle_secrets.append(ClusterSecretRef(cluster, bundle_name))
        agent = IdentitySpec("agent", etcd_user=rebuilt.get(cluster, ""))
        domain.identities[_agent_secret(cluster, values, "control")] = agent
    return domain


def _site_identities(fleet: FleetFile, manager_helm_values: HelmValues) -> dict[str, IdentitySpec]:
    """Return the identities of a manager's release, by Secret name."""
    identities = {
        OPERATOR_IDENTITY: IdentitySpec("operator"),
        manager_helm_values["etcd"]["bootstrap"]["identitySecret"]: IdentitySpec("root"),
    }
    kinds = (
        ["manager", "operator", "dns"] if manager_helm_values["dns"]["enabled"] else ["manager", "operator"]
    )
    if manager_helm_values["tieBreaker"]:
        kinds = ["dns"]
        del identities[OPERATOR_IDENTITY]
    for kind in kinds:
        name = manager_helm_values["identity"]["secrets"][kind] or f"{MANAGER.name}-{kind}-identity"
        identities[name] = IdentitySpec(kind)
    member = manager_helm_values["etcd"]["member"]
    if member["enabled"]:
        hosts = (
            ETCD_MEMBER_NAME,
            member["address"],
            f"{MANAGER.name}-etcd.{fleet.namespace}.svc",
            "127.0.0.1",
        )
        name = member["identitySecret"] or f"{MANAGER.name}-etcd-identity"
        identities[name] = IdentitySpec("etcd", tuple(filter(None, hosts)))
    return identities


def _cluster_domain(cluster: str, agent_helm_values: HelmValues) -> ManagedTrustDomain:
    return ManagedTrustDomain(
        name=agent_helm_values["trustDomain"],
        cluster_or_control=cluster,
        identity_lifetime=_lifetime(agent_helm_values),
        ca_secrets=[
            ClusterSecretRef(
                cluster, agent_helm_values["identity"]["renewal"]["caSecret"] or f"{AGENT.name}-ca"
            )
        ],
        identities={
            _agent_secret(cluster, agent_helm_values, "cluster"): IdentitySpec("cluster-agent"),
            _agent_secret(cluster, agent_helm_values, "gateway"): IdentitySpec("gateway"),
        },
    )


def _sidecar_domain(fleet: FleetFile, cluster: str) -> ManagedTrustDomain:
    return ManagedTrustDomain(
        name=fleet.sidecar_trust_domain(cluster),
        cluster_or_control=f"sidecars.{cluster}",
        identity_lifetime=timedelta(),
        ca_secrets=[ClusterSecretRef(cluster, SIDECAR_CA_SECRET)],
        signs_sidecars=True,
    )


def _agent_secret(cluster: str, agent_helm_values: HelmValues, identity_role: str) -> ClusterSecretRef:
    return ClusterSecretRef(
        cluster, agent_helm_values["identity"]["secrets"][identity_role] or f"{AGENT.name}-{identity_role}"
    )


def _lifetime(values: HelmValues) -> timedelta:
    try:
        return parse_lifetime(str(values["identity"]["renewal"]["lifetime"]))
    except ValueError as error:
        raise ConfigError([f"identity.renewal.lifetime: {error}"]) from error
