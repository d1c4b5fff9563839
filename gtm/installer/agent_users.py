# SPDX-License-Identifier: Apache-2.0
"""Gives a rebuilt cluster's agent a new etcd user, because etcd cannot revoke the old agent's certificate.

The installer's records count how often each name was retired. That generation reaches the certificates and
the bootstrap Job through the Helm values.
"""

from collections.abc import Iterable, Mapping

from gtm.installer.fleet_file import ChartValues, FleetCluster, FleetFile, HelmValues, TieBreaker
from gtm.installer.releases import AGENT, merge_values
from gtm.installer.state import FleetRecord
from gtm.installer.values import agent_values, manager_values
from gtm.model.agent_user import AgentUser


def recorded_generations(records: Iterable[FleetRecord | None]) -> dict[str, int]:
    """Return each name's highest generation. A cluster that was down has a lower one."""
    return dict(sorted(entry for record in records if record for entry in record.agent_generations.items()))


def can_rename_agents(fleet: FleetFile) -> bool:
    """Return whether gtm chooses the common names of the agents' certificates. With SPIRE, it may not."""
    return all(_provider(fleet, spec) != "spire" for spec in fleet.clusters)


def with_generations(fleet: FleetFile, generation_by_cluster: Mapping[str, int]) -> FleetFile:
    """Return the fleet with the Helm values that its rebuilt clusters need."""
    rebuilt = {spec.name for spec in fleet.kubernetes_clusters} & generation_by_cluster.keys()
    if not rebuilt:
        return fleet
    users = {
        name: AgentUser(name, generation_by_cluster[name]) for name in rebuilt if can_rename_agents(fleet)
    }
    joining: HelmValues = {"etcd": {"member": {"state": "existing"}}}
    clusters = []
    for spec in fleet.clusters:
        agent: HelmValues = {}
        if spec.name in users and _provider(fleet, spec) == "cert-manager":
            agent = {"identity": {"certManager": {"etcdUser": users[spec.name].name}}}
        manager = joining if spec.name in rebuilt and spec in fleet.etcd_clusters else {}
        clusters.append(_with_values(spec, manager, agent))
    names = manager_values(fleet, fleet.control_plane_clusters[0], {})["etcd"]["bootstrap"]["clusters"]
    bootstrap = {"clusters": [str(users.get(name, name)) for name in names]}
    fleet = _with_values(fleet, {"etcd": {"bootstrap": bootstrap}}, {})
    return fleet.model_copy(update={"clusters": tuple(clusters)})


def _with_values[Site: (FleetFile, FleetCluster, TieBreaker)](
    site: Site, manager: HelmValues, agent: HelmValues
) -> Site:
    values = ChartValues(
        manager=merge_values(site.values.manager, manager), agent=merge_values(site.values.agent, agent)
    )
    return site.model_copy(update={"values": values})


def _provider(fleet: FleetFile, spec: FleetCluster) -> str:
    return str(AGENT.with_defaults(agent_values(fleet, spec, {}))["identity"]["provider"])
