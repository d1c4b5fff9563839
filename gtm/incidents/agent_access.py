# SPDX-License-Identifier: Apache-2.0
"""The incidents of agents whose access to etcd does not match their cluster's membership."""

from collections.abc import Iterator

from gtm.model.agent_access import AccessState
from gtm.model.document import Cluster
from gtm.model.ids import ClusterName, DocumentKey
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.world import World


def mismatched_access(world: World) -> Iterator[tuple[ClusterName, AccessState]]:
    """Yield the deleted clusters that have access, and the existing clusters that have lost it.

    A Cluster whose deletion is pending still exists. A Witness with a cluster's name uses the same etcd user.
    """
    for name, record in sorted(world.agent_access.items()):
        cluster = world.documents.get(DocumentKey("Cluster", "", name))
        if record.state is AccessState.GRANTED:
            if cluster is None and DocumentKey("Witness", "", name) not in world.documents:
                yield name, record.state
        elif isinstance(cluster, Cluster) and cluster.spec.trust_domain:
            yield name, record.state


def agent_access_incidents(world: World, etcd_endpoint: str) -> Iterator[Incident]:
    for cluster, state in mismatched_access(world):
        yield access_incident(cluster, state, etcd_endpoint)
    yield from map(open_watches_incident, sorted(world.open_watches))


def open_watches_incident(cluster: ClusterName) -> Incident:
    return Incident(
        id=f"agent-watches-open/{cluster}",
        kind="agent-watches-open",
        severity=IncidentSeverity.WARNING,
        summary=f"The etcd user of {cluster}'s agent is removed, but etcd still serves its open watches",
        clusters=(cluster,),
        effect="Whoever holds such a watch receives every change of resources, reports and audit records, "
        "including the secrets that are written into resources. etcd rejects the agent's reads, writes "
        "and new watches.",
        next_step="Stop the removed agent. If you cannot, or if its key may have leaked, restart etcd's "
        "members one at a time (`systemctl restart gtm-etcd`, or `kubectl -n gtm delete pod gtm-etcd-0`). "
        f"Then run `gtm confirm --watches-ended {cluster} --reason TEXT`.",
    )


def access_incident(cluster: ClusterName, state: AccessState, etcd_endpoint: str) -> Incident:
    arguments = f"{cluster} --endpoint {etcd_endpoint or 'HOST:PORT'} --identity ROOT_IDENTITY"
    if state is AccessState.GRANTED:
        return Incident(
            id=f"agent-not-revoked/{cluster}",
            kind="agent-not-revoked",
            severity=IncidentSeverity.WARNING,
            summary=f"Cluster {cluster} is deleted, but its agent's access to etcd has not been revoked",
            clusters=(cluster,),
            effect="Whoever has that agent's key can read all resources and reports.",
            next_step=f"Run `gtm bootstrap remove-agent {arguments}`.",
        )
    condition = "" if state is AccessState.SUSPENDED else " if no leaked certificate of that agent is valid"
    return Incident(
        id=f"agent-revoked/{cluster}",
        kind="agent-revoked",
        severity=IncidentSeverity.WARNING,
        summary=f"Cluster {cluster} exists again, but its agent has no access to etcd",
        clusters=(cluster,),
        effect="The agent can neither report nor vote.",
        next_step=f"Run `gtm bootstrap add-agent {arguments}`{condition}.",
    )
