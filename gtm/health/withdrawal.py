# SPDX-License-Identifier: Apache-2.0
"""Turns witness votes into proposed cluster ledger writes: withdrawals, recoveries and LOST.

A proposal has no effect until it is recorded. A withdrawal ends only on valid votes that its subject is
reachable, never because the voters fell silent.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from immutables import Map
from msgspec.structs import replace

from gtm.health.fleet import ClusterView, gateways_with_listener, reachable
from gtm.health.quorum import Electorate, Tally, counted_witnesses, electorate, tally
from gtm.model.ids import Side
from gtm.model.ledger import LedgerWrite, Withdrawal
from gtm.model.plan import Liveness
from gtm.model.report import ClusterProfile
from gtm.model.vote import Vantage
from gtm.model.world import RegisteredWitness, World
from gtm.store import keys

MAX_LINKS_PER_WRITE = 40
"""The most links changed in one write, to stay within etcd's 128 operations per transaction."""


UnreachableReports = Mapping[str, tuple[Map[str, Vantage], frozenset[str]]]
"""Each witness's probe results, and the clusters in which it cannot reach some gateway."""


def unreachable_reports(world: World, previous: UnreachableReports | None = None) -> UnreachableReports:
    """Return the clusters that each witness reports unreachable, reusing unchanged entries of `previous`."""
    known = previous or {}
    reports = {}
    for witness, vantages in world.vantages.items():
        report = known.get(witness)
        if report is None or report[0] is not vantages:
            report = (vantages, _unreachable_clusters(vantages))
        reports[witness] = report
    return reports


def cluster_writes(
    world: World, view_by_cluster: Mapping[str, ClusterView], reports: UnreachableReports | None = None
) -> tuple[LedgerWrite, ...]:
    """Return one write for each active cluster whose ledger needs to change.

    Only reports from witnesses that may vote trigger a count, because an isolated witness reports every
    cluster as unreachable.
    """
    current_reports = reports if reports is not None else unreachable_reports(world)
    unreachable_by_witness = {
        witness: clusters for witness, (_, clusters) in current_reports.items() if clusters
    }
    if not unreachable_by_witness and not any(map(_has_record, view_by_cluster.values())):
        return ()
    witnesses = electorate(world)
    reporters: dict[str, set[str]] = {}
    for witness in unreachable_by_witness.keys() & witnesses.completed_round_by_voter.keys():
        for cluster in unreachable_by_witness[witness]:
            reporters.setdefault(cluster, set()).add(witness)
    writes = [
        _cluster_write(world, view_by_cluster, view, witnesses, reporters.get(view.name, ()))
        for view in view_by_cluster.values()
        if view.active and (view.name in reporters or _has_record(view))
    ]
    return tuple(write for write in writes if write is not None)


def _unreachable_clusters(vantage_by_cluster: Map[str, Vantage]) -> frozenset[str]:
    return frozenset(
        cluster
        for cluster, vantage in vantage_by_cluster.items()
        if any(probe.ingress is False or probe.public is False for probe in vantage.gateways.values())
    )


def _has_record(view: ClusterView) -> bool:
    ledger = view.ledger
    return bool(ledger.sides or ledger.gateways or ledger.links or ledger.lost)


@dataclass(slots=True)
class _ClusterVote:
    """Counts the votes on one cluster, and collects the reasons and voters behind its ledger changes."""

    world: World
    view: ClusterView
    electorate: Electorate
    counted_witnesses: tuple[RegisteredWitness, ...]
    profile: ClusterProfile
    change_reasons: list[str] = field(default_factory=list)
    voters: set[str] = field(default_factory=set)

    @property
    def is_stale(self) -> bool:
        return self.view.verdict.liveness is not Liveness.FRESH

    def probe_result(self, witness: str, gateway_names: tuple[str, ...], side: Side) -> bool | None:
        vantages = self.world.vantages.get(witness)
        return reachable(vantages.get(self.view.name), gateway_names, side) if vantages is not None else None

    def count(self, gateway_names: tuple[str, ...], side: Side) -> Tally:
        return tally(
            self.electorate,
            self.counted_witnesses,
            lambda witness: self.probe_result(witness, gateway_names, side),
            is_cluster_stale=self.is_stale,
            heartbeat_loss=self.view.ledger.silent,
        )

    def withdraw(self, subject: str, voters: tuple[str, ...]) -> Withdrawal:
        self.change_reasons.append(f"{self.view.name} {subject}: unreachable for {', '.join(voters)}")
        self.voters.update(voters)
        return Withdrawal(at=self.world.clock, voters=voters)

    def end(self, subject: str, voters: tuple[str, ...], reason: str = "reachable again") -> None:
        self.change_reasons.append(f"{self.view.name} {subject}: {reason}")
        self.voters.update(voters)


def _cluster_write(
    world: World,
    view_by_cluster: Mapping[str, ClusterView],
    view: ClusterView,
    witnesses: Electorate,
    reporting_witnesses: Collection[str],
) -> LedgerWrite | None:
    vote = _ClusterVote(
        world=world,
        view=view,
        electorate=witnesses,
        counted_witnesses=counted_witnesses(witnesses, view.name, view.site, view.region),
        profile=world.profiles.get(view.name, ClusterProfile()),
    )
    tallies = {
        side: vote.count(names, side)
        for side in Side
        if (names := gateways_with_listener(vote.profile.gateways, side))
    }
    record = replace(
        view.ledger,
        sides=_listener_withdrawals(vote, tallies),
        gateways=_gateway_withdrawals(vote),
        links=_link_withdrawals(vote, view_by_cluster, reporting_witnesses),
        lost=_lost_withdrawal(vote, tallies),
    )
    if record == view.ledger:
        return None
    return LedgerWrite(
        key=keys.cluster_ledger(view.name),
        record=record,
        compares=_revisions_to_compare(vote),
        reason="; ".join(vote.change_reasons),
    )


def _listener_withdrawals(vote: _ClusterVote, tallies: Mapping[Side, Tally]) -> dict[str, Withdrawal]:
    return _update_withdrawals(
        vote, vote.view.ledger.sides, {side.value: count for side, count in tallies.items()}
    )


def _gateway_withdrawals(vote: _ClusterVote) -> dict[str, Withdrawal]:
    before = vote.view.ledger.gateways
    tallies = {
        f"{name}/{side.value}": vote.count((name,), side)
        for side in Side
        for name in gateways_with_listener(vote.profile.gateways, side)
    }
    return _update_withdrawals(vote, before, tallies)


def _update_withdrawals(
    vote: _ClusterVote, previous_withdrawals: dict[str, Withdrawal], tallies: Mapping[str, Tally]
) -> dict[str, Withdrawal]:
    """Return the withdrawals after the vote, dropping those whose subject does not exist any more."""
    after = {}
    for subject, count in tallies.items():
        withdrawal = previous_withdrawals.get(subject)
        if withdrawal is None and count.has_quorum:
            after[subject] = vote.withdraw(subject, count.voted_unreachable)
        elif withdrawal is not None and count.ends_withdrawal:
            vote.end(subject, count.voted_reachable)
        elif withdrawal is not None:
            after[subject] = withdrawal
    for subject in sorted(previous_withdrawals.keys() - tallies.keys()):
        vote.end(subject, (), "no longer offered")
    return after


def _link_withdrawals(
    vote: _ClusterVote, view_by_cluster: Mapping[str, ClusterView], reporting_witnesses: Collection[str]
) -> dict[str, Withdrawal]:
    """Return the sources that cannot reach any ingress gateway, by a valid vote of their own agent."""
    view = vote.view
    names = gateways_with_listener(vote.profile.gateways, Side.INGRESS)
    after = dict(view.ledger.links)
    changed = 0
    for source in sorted({*after, *reporting_witnesses}):
        is_reachable = (
            vote.probe_result(source, names, Side.INGRESS)
            if source in vote.electorate.completed_round_by_voter
            else None
        )
        is_active_peer = source in view_by_cluster and view_by_cluster[source].active and source != view.name
        if source in after and (is_reachable or not is_active_peer or not names):
            del after[source]
            vote.end(f"link from {source}", (source,) if is_reachable else ())
        elif source not in after and is_reachable is False and is_active_peer:
            after[source] = vote.withdraw(f"link from {source}", (source,))
        else:
            continue
        changed += 1
        if changed >= MAX_LINKS_PER_WRITE:
            break
    return after


def _lost_withdrawal(vote: _ClusterVote, tallies: Mapping[Side, Tally]) -> Withdrawal | None:
    view = vote.view
    if view.ledger.lost is not None:
        if view.ledger.silent is None and view.name in vote.world.heartbeats:
            vote.end("LOST", (), "heartbeat resumed")
            return None
        return view.ledger.lost
    if view.ledger.silent is None or not tallies or not all(count.has_quorum for count in tallies.values()):
        return None
    voters = tuple(sorted({name for count in tallies.values() for name in count.voted_unreachable}))
    return vote.withdraw("LOST", voters)


def _revisions_to_compare(vote: _ClusterVote) -> tuple[tuple[str, int], ...]:
    """Return the revisions to compare: the ledger, the votes and, if the cluster is silent, its heartbeat."""
    name, revisions = vote.view.name, vote.world.revisions
    input_keys = [keys.cluster_ledger(name)]
    if vote.is_stale:
        input_keys.append(keys.heartbeat(name))
    input_keys += [keys.vantage(voter, name) for voter in sorted(vote.voters)]
    return tuple((key, revisions.get(key, 0)) for key in input_keys)
