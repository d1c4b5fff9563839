# SPDX-License-Identifier: Apache-2.0
"""Selects the witnesses for a cluster and decides whether their votes form a quorum.

Invariant: a quorum means that more than half of the counted witnesses have seen the cluster fail, from at
least two regions (two sites if all surviving witnesses are in one region). Missing votes never form a quorum.

It holds because the majority is taken over the counted witnesses, whether or not they vote. A witness that
cannot vote therefore counts as "reachable". For any one cluster, at most one side of a partition can hold
that majority, and only the side with etcd's quorum can record it.
Two more rules reject votes that say nothing about the cluster. A witness that reached no other site may be
cut off itself, so it has no vote. For a silent cluster, a probe round must have begun after the silence.

Up to 15 witnesses at other sites are counted. Only recorded facts reduce their number: witnesses at LOST
sites do not count, so a second site can fail over after the first. With three or more regions, neither do
silent witnesses in the cluster's own region, so a large region cannot block its own failover.

This module reads only heartbeats, probe results and the cluster ledger. `gtm.health.withdrawal` proposes the
writes.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import chain, islice, zip_longest

from gtm.health.write_order import rank_by_affinity
from gtm.model.document import Cluster
from gtm.model.ledger import HeartbeatLoss
from gtm.model.world import RegisteredWitness, World

MAX_COUNTED_WITNESSES = 15
ROUNDS_AFTER_SILENCE = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class WitnessRoster:
    """The witnesses of the fleet.

    `surviving_witness_by_name` omits those at LOST sites, and `witnesses_by_region` groups their names by
    region. `completed_round_by_voter` holds the last completed probe round of each witness that may vote: it
    has a heartbeat, is not silent, and reached another site in that round.
    """

    surviving_witness_by_name: Mapping[str, RegisteredWitness]
    witnesses_by_region: Mapping[str, frozenset[str]]
    silent_witnesses: frozenset[str]
    completed_round_by_voter: Mapping[str, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class VoteTally:
    """The result of one vote. `has_unreachable_quorum` means that a quorum voted unreachable."""

    voted_unreachable: tuple[str, ...]
    voted_reachable: tuple[str, ...]
    counted_witness_count: int
    has_unreachable_quorum: bool

    @property
    def ends_withdrawal(self) -> bool:
        """Return whether valid votes, not just missing ones, show that the subject is reachable again."""
        return (
            not self.has_unreachable_quorum
            and bool(self.voted_reachable)
            and len(self.voted_reachable) >= len(self.voted_unreachable)
        )


def electorate(world: World) -> WitnessRoster:
    """Return the witnesses that may be counted and those that may vote."""
    lost = lost_sites(world, world.clusters())
    registered = tuple(witness for witness in world.witnesses().values() if witness.site not in lost)
    silent = frozenset(
        witness.name
        for witness in registered
        if (ledger := world.cluster_ledgers.get(witness.name)) is not None and ledger.silent is not None
    )
    rounds = {
        witness.name: heartbeat.round
        for witness in registered
        if witness.name not in silent
        and (heartbeat := world.heartbeats.get(witness.name)) is not None
        and heartbeat.round > 0
        and heartbeat.connected_round == heartbeat.round
    }
    regions: dict[str, list[str]] = {}
    for witness in registered:
        regions.setdefault(witness.region, []).append(witness.name)
    return WitnessRoster(
        surviving_witness_by_name={witness.name: witness for witness in registered},
        witnesses_by_region={region: frozenset(names) for region, names in regions.items()},
        silent_witnesses=silent,
        completed_round_by_voter=rounds,
    )


def lost_sites(world: World, declared_clusters: Mapping[str, Cluster]) -> frozenset[str]:
    """Return the sites whose active clusters are all recorded as LOST."""
    lost: set[str] = set()
    alive: set[str] = set()
    for name, cluster in declared_clusters.items():
        if cluster.spec.state == "active":
            ledger = world.cluster_ledgers.get(name)
            if ledger is not None and ledger.lost is not None:
                lost.add(cluster.site)
            else:
                alive.add(cluster.site)
    return frozenset(lost - alive)


def witnesses_isolated_by(world: World, assumed_lost_sites: Collection[str]) -> frozenset[str]:
    """Return the witnesses that would reach no other site, and so could not vote, if these sites were lost.

    A site can be reached at an active cluster's gateways, or at a Witness's `ready` address.
    """
    witnesses, agentless = world.witnesses().values(), world.agentless_clusters()
    reachable = {witness.site for witness in witnesses if witness.ready}
    reachable |= {
        cluster.site
        for name, cluster in world.clusters().items()
        if cluster.spec.state == "active" and name not in agentless
    }
    reachable.difference_update(assumed_lost_sites)
    return frozenset(witness.name for witness in witnesses if reachable <= {witness.site})


def probers(
    electorate: WitnessRoster, cluster_or_service: str, excluded_site: str
) -> tuple[RegisteredWitness, ...]:
    """Return up to 15 witnesses at other sites to probe a cluster, by rendezvous hash across regions."""
    registered = electorate.surviving_witness_by_name
    queues = [
        (
            name
            for name in _rank_witnesses(electorate.witnesses_by_region[region], cluster_or_service)
            if registered[name].site != excluded_site
        )
        for region in _rank_witnesses(frozenset(electorate.witnesses_by_region), cluster_or_service)
    ]
    interleaved = filter(None, chain.from_iterable(zip_longest(*queues)))
    return tuple(registered[name] for name in sorted(islice(interleaved, MAX_COUNTED_WITNESSES)))


def clusters_probed_by(world: World, witness: str) -> tuple[str, ...]:
    """Return the active clusters that a witness must probe, sorted. It has no vote on its own site."""
    witnesses = electorate(world)
    return tuple(
        name
        for name, cluster in world.clusters().items()
        if cluster.spec.state == "active"
        and any(prober.name == witness for prober in probers(witnesses, name, cluster.site))
    )


def counted_witnesses(
    electorate: WitnessRoster, cluster: str, cluster_site: str, cluster_region: str
) -> tuple[RegisteredWitness, ...]:
    """Return the witnesses whose votes on a cluster are counted."""
    chosen = probers(electorate, cluster, cluster_site)
    if len(electorate.witnesses_by_region) < 3:
        return chosen
    return tuple(
        witness
        for witness in chosen
        if not (witness.region == cluster_region and witness.name in electorate.silent_witnesses)
    )


def tally(
    electorate: WitnessRoster,
    witnesses: Sequence[RegisteredWitness],
    probe_result_of: Callable[[str], bool | None],
    *,
    is_agent_silent: bool,
    heartbeat_loss: HeartbeatLoss | None,
) -> VoteTally:
    """Count one vote. `probe_result_of` returns a witness's probe result, or None if it has none.

    For a silent cluster, only probe rounds that began after the silence was recorded count.
    """
    unreachable: list[RegisteredWitness] = []
    reachable: list[str] = []
    for witness in witnesses:
        completed_round = electorate.completed_round_by_voter.get(witness.name)
        if completed_round is None or (
            is_agent_silent and not _round_began_after_loss(heartbeat_loss, witness.name, completed_round)
        ):
            continue
        is_reachable = probe_result_of(witness.name)
        if is_reachable is False:
            unreachable.append(witness)
        elif is_reachable:
            reachable.append(witness.name)
    return VoteTally(
        voted_unreachable=tuple(witness.name for witness in unreachable),
        voted_reachable=tuple(reachable),
        counted_witness_count=len(witnesses),
        has_unreachable_quorum=2 * len(unreachable) > len(witnesses)
        and _spans_failure_domains(electorate, unreachable),
    )


def _spans_failure_domains(
    electorate: WitnessRoster, agreeing_witnesses: Sequence[RegisteredWitness]
) -> bool:
    if len(electorate.witnesses_by_region) > 1:
        return len({witness.region for witness in agreeing_witnesses}) > 1
    return len({witness.site for witness in agreeing_witnesses}) > 1


def _round_began_after_loss(heartbeat_loss: HeartbeatLoss | None, witness: str, completed_round: int) -> bool:
    if heartbeat_loss is None:
        return False
    round_at_loss = heartbeat_loss.rounds.get(witness, 0)
    if completed_round < round_at_loss:  # the witness restarted, which reset its round counter
        round_at_loss = 0
    return completed_round >= round_at_loss + ROUNDS_AFTER_SILENCE


@lru_cache(maxsize=1 << 15)
def _rank_witnesses(witness_or_region_names: frozenset[str], cluster_or_service: str) -> tuple[str, ...]:
    """Rank members for a cluster by rendezvous hash. A new or removed witness re-ranks only its region."""
    return rank_by_affinity(witness_or_region_names, cluster_or_service)
