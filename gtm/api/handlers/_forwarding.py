# SPDX-License-Identifier: Apache-2.0
"""Repeats this node's changes of overrides on the peers of `gtm up`, and limits its verdicts by them."""

from collections.abc import Awaitable, Sequence

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from gtm.control.api_backend import ApiBackend
from gtm.control.safety.change import Change
from gtm.control.writes.transactions import Actor
from gtm.incidents.peer_nodes import peer_problems
from gtm.model.errors import NotSaved
from gtm.model.forecast_verdict import ForecastResult, ForecastVerdict
from gtm.model.forwarded_changes import OverrideSelector, PeerOutcome


async def dry_run_on_peers(
    manager: ApiBackend,
    change: Change,
    removed_ids: Sequence[str] = (),
    selectors: Sequence[OverrideSelector] = (),
) -> tuple[PeerOutcome, ...] | UnsetType:
    """Return the `peers` field of a dry run's response, if there are peers."""
    peers = manager.peers()
    return tuple(await peers.change_overrides(None, change, removed_ids, selectors)) if peers else UNSET


async def current_peer_problems(manager: ApiBackend) -> tuple[str, ...]:
    """Ask the peers, unless one is known not to respond, because that one would delay every verdict."""
    if (peers := manager.peers()) is None:
        return ()
    nodes = manager.quorum_facts().nodes
    if not any(node.error for node in nodes):
        nodes = await peers.compare_now()
    return tuple(problem.message for problem in peer_problems(nodes))


def unreachable_peers(manager: ApiBackend) -> list[PeerOutcome]:
    """Return the outcome of a change on each peer whose latest request failed."""
    nodes = manager.quorum_facts().nodes if manager.peers() else ()
    return [PeerOutcome(node.address, node.error) for node in nodes if node.error]


def with_missed_peers(verdict: ForecastVerdict, outcomes: Sequence[PeerOutcome]) -> ForecastVerdict:
    """Return this node's verdict, which is at best a caveat if a peer would not make the change."""
    if not (missed := [f"peer {outcome.peer}" for outcome in outcomes if outcome.error]):
        return verdict
    if verdict.result not in (ForecastResult.OK, ForecastResult.CAPACITY_UNKNOWN):
        return verdict
    summary = f"the change would miss {' and '.join(missed)}; on this node, {verdict.summary}"
    return replace(verdict, result=ForecastResult.CAVEAT, summary=summary)


async def write_and_forward(
    manager: ApiBackend,
    local_write: Awaitable[None],
    actor: Actor,
    change: Change,
    removed_ids: Sequence[str] = (),
    selectors: Sequence[OverrideSelector] = (),
) -> tuple[PeerOutcome, ...] | UnsetType:
    """Return the response's `peers` field, if there are peers. They get no change that this node rejects."""
    peers = manager.peers()
    try:
        await local_write
    except NotSaved as error:  # The change is in effect, although this node's disk is full.
        outcomes = await peers.change_overrides(actor, change, removed_ids, selectors) if peers else []
        missed = (f"peer {outcome.peer} {outcome.error}" for outcome in outcomes if outcome.error)
        raise NotSaved(". ".join([str(error), *missed])) from error
    return tuple(await peers.change_overrides(actor, change, removed_ids, selectors)) if peers else UNSET
