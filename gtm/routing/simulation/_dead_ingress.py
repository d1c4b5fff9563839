# SPDX-License-Identifier: Apache-2.0
"""Predicts each witness's votes on the ingresses of dead clusters, by running the ingress rule.

It assumes that their load balancers stop responding or give errors. One that rejects the checks by itself
keeps doing so, and its hosts then leave only in some circumstances, on which no promise can rest.
"""

from collections.abc import Collection

from gtm.health.ingress_evidence import newly_rejecting_clusters, stored_results
from gtm.health.ingress_hosts import find_ingresses
from gtm.health.ingress_rule import NO_RESPONSE, Grade, PortResult, apply_rule
from gtm.health.target_quorum import INGRESS_KEY_SUFFIX
from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.vote import AddressVote, TargetKey, TargetVotes
from gtm.model.world import World

LOST = AddressVote(healthy=False, reason="the site is lost")

ResultsByTarget = dict[TargetKey, dict[str, AddressVote]]


def ingress_votes_after_loss(
    world: World, lost_clusters: Collection[ClusterName], witnesses: Collection[str]
) -> dict[ServiceKey, dict[str, ResultsByTarget]]:
    """Return the failing results by service and witness."""
    declared = world.clusters().keys() & set(world.profiles)
    external = {name for name in declared if any(each.is_foreign for each in world.profiles[name].gateways)}
    if external.isdisjoint(lost_clusters):
        return {}
    ingresses = find_ingresses(world, external)
    predictable = set(lost_clusters) - newly_rejecting_clusters(world)
    dead = {address for address, ingress in ingresses.items() if ingress.clusters <= predictable}
    stored: dict[str, list[TargetVotes]] = {name: [] for name in witnesses}
    for by_witness in world.target_votes.values():
        for name in stored.keys() & set(by_witness):
            stored[name].append(by_witness[name])
    votes: dict[ServiceKey, dict[str, ResultsByTarget]] = {}
    for witness, own_votes in stored.items():
        results = stored_results(ingresses, own_votes)
        for by_address in results.values():
            for address in dead.intersection(by_address):
                ports = by_address[address].items()
                by_address[address] = {
                    port: PortResult(each.reply, each.reply.grade)
                    if each.reply.grade is Grade.REJECTED
                    else PortResult(NO_RESPONSE, each.best)
                    for port, each in ports
                }
        for service, address in apply_rule(ingresses, results, lost_clusters).causes:
            if address in dead:
                own = votes.setdefault(service, {}).setdefault(witness, {})
                own[address + INGRESS_KEY_SUFFIX] = {address: LOST}
    return votes
