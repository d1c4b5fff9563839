# SPDX-License-Identifier: Apache-2.0
"""Converts the results of one witness's HTTP checks of ingresses to and from its stored votes."""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from gtm.health.ingress_hosts import Ingress
from gtm.health.ingress_rule import NO_RESPONSE, Grade, HostReply, PortResult
from gtm.health.target_quorum import INGRESS_KEY_SUFFIX
from gtm.model.vote import AddressVote, PortEvidence, Reply, TargetVotes
from gtm.model.world import World


class History(NamedTuple):
    """What a host has shown on one port in one cluster, over one IP version."""

    path: str = "/"
    best: Grade | None = None
    had_valid_certificate: bool = False

    def at(self, path: str) -> History:
        """Of another path, only the fact that the host has given no 5xx carries over."""
        return self._replace(path=path, best=self.best and min(self.best, Grade.NOT_FOUND))


class StoredPort(NamedTuple):
    """One entry of `TargetVotes.hosts`."""

    address: str
    host: str
    port: int
    cluster: str
    reply: HostReply | None
    history: History


def port_vote(
    cluster: str, reply: HostReply | None, history: History, *, is_down: bool, has_new_rejection: bool
) -> AddressVote:
    """Return an entry of `TargetVotes.hosts`."""
    evidence = PortEvidence(
        cluster=cluster,
        reply=reply and _kind(reply),
        path=history.path,
        has_responded=bool(history.best),
        was_up=history.best is Grade.SUCCESS,
        grade=reply.grade.value if reply else None,
        status=reply.status if reply else 0,
        best_grade=None if history.best is None else history.best.value,
        had_valid_certificate=history.had_valid_certificate,
        has_new_rejection=has_new_rejection,
    )
    return AddressVote(not is_down, reply.reason if reply and is_down else "", not reply, evidence=evidence)


def stored_ports(ingresses: Mapping[str, Ingress], votes: Iterable[TargetVotes]) -> Iterator[StoredPort]:
    """Yield every entry, including those of addresses that are no longer among the `ingresses`."""
    for vote in votes:
        for name, ports in (vote.hosts or {}).items():
            host, _, address = name.partition(" ")
            service_vote = vote.targets.get(address + INGRESS_KEY_SUFFIX, {}).get(address)
            has_left = service_vote is not None and not service_vote.healthy
            for port, entry in ports.items():
                if evidence := entry.evidence or _assumed_evidence(entry, ingresses.get(address)):
                    graded = _graded(entry, evidence) or _ungraded(entry, evidence, has_left=has_left)
                    yield StoredPort(address, host, port, evidence.cluster, *graded)


def stored_results(
    ingresses: Mapping[str, Ingress], votes: Iterable[TargetVotes]
) -> dict[str, dict[str, dict[int, PortResult]]]:
    """Return the input of `gtm.health.ingress_rule.apply_rule`, from one witness's votes on all services."""
    results: dict[str, dict[str, dict[int, PortResult]]] = {}
    for each in stored_ports(ingresses, votes):
        result = PortResult(each.reply or NO_RESPONSE, each.history.best, is_recent=each.reply is not None)
        results.setdefault(each.host, {}).setdefault(each.address, {})[each.port] = result
    return results


def newly_rejecting_clusters(world: World) -> set[str]:
    """Return the clusters that have just started to reject a check. Their other checks may follow."""
    return {
        entry.evidence.cluster
        for by_witness in world.target_votes.values()
        for vote in by_witness.values()
        for ports in (vote.hosts or {}).values()
        for entry in ports.values()
        if entry.evidence and entry.evidence.has_new_rejection
    }


def _kind(reply: HostReply) -> Reply:
    if reply.responds:
        return Reply.SUCCESS if reply.is_up else Reply.OTHER
    return Reply.GATEWAY_ERROR if reply.status else Reply.NO_RESPONSE


def _graded(entry: AddressVote, evidence: PortEvidence) -> tuple[HostReply | None, History] | None:
    if evidence.best_grade is None:
        return None
    history = History(evidence.path, Grade(evidence.best_grade), evidence.had_valid_certificate)
    if evidence.grade is None:
        return None, history
    reason = entry.reason or (f"HTTP {evidence.status}" if evidence.status else "no response")
    is_cached = evidence.reply is Reply.OTHER
    return HostReply(Grade(evidence.grade), evidence.status, reason, is_cached), history


def _ungraded(
    entry: AddressVote, evidence: PortEvidence, *, has_left: bool
) -> tuple[HostReply | None, History]:
    """Assume the lowest best grade that fits, and keep only the failures that have moved the service."""
    history = History(evidence.path, Grade.ERROR if evidence.has_responded else Grade.UNAVAILABLE)
    if evidence.reply is Reply.SUCCESS:
        return HostReply(Grade.SUCCESS), history._replace(best=Grade.SUCCESS)
    if evidence.reply is Reply.OTHER:
        return HostReply(Grade.REJECTED), history
    if has_left and not entry.healthy:
        status = 503 if evidence.reply is Reply.GATEWAY_ERROR else 0
        return HostReply(Grade.UNAVAILABLE, status, entry.reason), history
    is_ignored = evidence.reply in (Reply.NO_RESPONSE, Reply.TIMEOUT)
    return None, History(evidence.path) if is_ignored else history


def _assumed_evidence(entry: AddressVote, ingress: Ingress | None) -> PortEvidence | None:
    """A stored entry may say only whether a port passed."""
    reply = Reply.NO_RESPONSE if not entry.healthy else None if entry.provisional else Reply.OTHER
    return PortEvidence(cluster=min(ingress.clusters), reply=reply) if ingress else None
