# SPDX-License-Identifier: Apache-2.0
"""Prepares the saved state for a start. A target that was healthy when it was saved may have died since.

Until the first checks have ended, answers must therefore have the shortest TTL. That applies to the first
plan, and to the saved answer table that the DNS workers serve before it.
"""

from collections.abc import Mapping
from contextlib import suppress

from msgspec.structs import replace

from gtm.dns.answer_table.table import AnswerTable, Node, encode_families
from gtm.health.target_quorum import with_provisional_passes
from gtm.model.document import GlobalService
from gtm.model.errors import NotSaved
from gtm.model.vote import TargetVotes
from gtm.monitor.witness.registry import target_votes_prefix
from gtm.store import codec
from gtm.store.plan_time import mark_plan_time
from gtm.store.protocol import Put, Store

_SERVICES_PREFIX = "config/globalservice/"
_VOTES_PER_COMMIT = 100


async def catch_up_plan_time(store: Store, wall_time: float) -> None:
    """Record the downtime in the calendar, so that the first checks get the right date."""
    await mark_plan_time(store, wall_time)


async def mark_passes_provisional(store: Store, witness_name: str) -> None:
    """Mark the passes in a witness's saved votes as provisional."""
    puts = [
        Put(entry.key, codec.encode(with_provisional_passes(votes)))
        for entry in (await store.list(target_votes_prefix(witness_name))).entries
        if (votes := codec.decode_if_valid(entry, TargetVotes)) is not None
    ]
    with suppress(NotSaved):  # `gtm status` reports it
        for start in range(0, len(puts), _VOTES_PER_COMMIT):
            await store.commit((), puts[start : start + _VOTES_PER_COMMIT])


async def shortest_ttls(store: Store) -> dict[str, int]:
    """Return `dns.ttl.min` of each stored service that has a health check, by `namespace/name`."""
    return {
        str(service.service): round(service.spec.dns.ttl.min)
        for entry in (await store.list(_SERVICES_PREFIX)).entries
        if (service := codec.decode_if_valid(entry, GlobalService)) and service.spec.health_check
    }


def with_ttl_limits(max_ttl_s_by_service: Mapping[str, int], table: AnswerTable) -> AnswerTable:
    """Return the table with the TTL of each service's answers capped at its limit."""

    def capped(node: Node) -> Node:
        record_sets = {rtype: steered for rtype in node.steered if (steered := table.steered(node, rtype))}
        limit = next((max_ttl_s_by_service.get(steered.service) for steered in record_sets.values()), None)
        if limit is None or node.steered_ttl is None or node.steered_ttl <= limit:
            return node
        shortened = {rtype: replace(steered, ttl=limit) for rtype, steered in record_sets.items()}
        return replace(node, steered=encode_families(shortened), steered_ttl=limit)

    if not max_ttl_s_by_service or table.not_ready:
        return table
    zones = {
        origin: replace(zone, nodes={name: capped(zone.nodes[name]) for name in zone.nodes})
        for origin, zone in table.zones.items()
    }
    return table.with_zones(zones, None)
