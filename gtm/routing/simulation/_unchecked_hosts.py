# SPDX-License-Identifier: Apache-2.0
"""Names the hosts of a lost cluster whose own responses tell the witnesses nothing."""

from collections.abc import Collection, Iterator

from gtm.health.ingress_evidence import stored_ports
from gtm.health.ingress_hosts import exposed_services
from gtm.health.ingress_rule import Grade
from gtm.model.ids import ClusterName, GatewayName, Sentence, ServiceName
from gtm.model.world import World


def describe_unchecked_hosts(
    world: World,
    http_balancers: Collection[tuple[ClusterName, GatewayName]],
    staying: Collection[tuple[ServiceName, ClusterName]],
) -> Iterator[Sentence]:
    """Yield a sentence for each host that gets no HTTP check at these load balancers, or rejects it.

    `staying` holds the services that would not leave a cluster.
    """
    for cluster in sorted({cluster for cluster, _ in http_balancers}):
        exposed = [
            each
            for each in exposed_services(world, cluster)
            if (cluster, each.gateway.name) in http_balancers
        ]
        checked: set[str] = set()
        if world.clusters()[cluster].spec.ingress_check != "TCP":
            checked = {host.host for each in exposed for host in each.ready_hosts} - _rejecting(
                world, cluster
            )
        hosts = {host for each in exposed for host in each.exposure.hosts} - checked
        kept = {
            host for each in exposed if (str(each.key), cluster) in staying for host in each.exposure.hosts
        }
        for host in sorted(hosts):
            effect = (
                "it would stay there" if host in kept else "it would leave only with the other hosts there"
            )
            yield f"gtm cannot check {host} in {cluster}, so {effect}"


def _rejecting(world: World, cluster: ClusterName) -> set[str]:
    votes = (vote for by_witness in world.target_votes.values() for vote in by_witness.values())
    ports = (each for each in stored_ports({}, votes) if each.cluster == cluster)
    grades = {(each.host, each.reply.grade) for each in ports if each.reply and each.reply.responds}
    reached = {host for host, grade in grades if grade is not Grade.REJECTED}
    return {host for host, _ in grades} - reached
