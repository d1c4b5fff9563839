# SPDX-License-Identifier: Apache-2.0
"""Marks the incidents of ingresses whose failing hosts have never responded in that cluster.

A release that checks more hosts finds such failures, but has not caused them.
"""

from msgspec.structs import replace

from gtm.health.target_quorum import INGRESS_KEY_SUFFIX
from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.incident import Incident
from gtm.model.plan import RoutingPlan
from gtm.model.reason import Reason
from gtm.model.vote import IngressCause
from gtm.model.world import World

_INGRESS_CHECK_KINDS = frozenset({"cluster-out", "failover-held", "local-answers"})


def with_never_worked(incident: Incident, world: World, plan: RoutingPlan) -> Incident:
    """Set `has_never_worked` if it holds for all of the incident's services and clusters."""
    if incident.kind not in _INGRESS_CHECK_KINDS:
        return incident
    results = [
        _has_never_worked(world, plan, key, cluster)
        for key in map(ServiceKey.parse, incident.services)
        for cluster in incident.clusters
        if not _follows_its_group(world, key, cluster)
    ]
    return replace(incident, has_never_worked=True) if results and all(results) else incident


def _follows_its_group(world: World, key: ServiceKey, cluster: ClusterName) -> bool:
    ledger = world.service_ledgers.get(key)
    out = ledger.out if ledger else {}
    reasons = {record.reason for path, record in out.items() if path.partition("/")[0] == cluster}
    return reasons == {Reason.GROUPED}


def _has_never_worked(world: World, plan: RoutingPlan, key: ServiceKey, cluster: ClusterName) -> bool:
    """Return whether a service with ready pods fails the default HTTP check only where it never passed."""
    service = plan.services.get(str(key))
    counts = service.clusters.get(cluster) if service else None
    if not (counts and (counts.healthy or counts.degraded) and cluster in world.profiles):
        return False
    addresses = {address for gateway in world.profiles[cluster].gateways for address in gateway.addresses}
    causes: set[IngressCause] = set()
    failing, responded = set(), set()
    for votes in world.target_votes.get(key, {}).values():
        for address in addresses:
            for vote in votes.targets.get(address + INGRESS_KEY_SUFFIX, {}).values():
                causes.update(vote.causes)
        for name, ports in (votes.hosts or {}).items():
            host, _, address = name.partition(" ")
            for port, entry in ports.items() if address in addresses else ():
                # A load balancer's redirect on port 80 does not show that the host has worked on port 443.
                if not entry.healthy:
                    failing.add((host, port))
                # A stored vote may have no evidence, and only the ports that have responded.
                if entry.evidence is None or entry.evidence.has_responded:
                    responded.add((host, port))
    return bool(causes) and IngressCause.CLUSTER not in causes and failing.isdisjoint(responded)
