# SPDX-License-Identifier: Apache-2.0
"""Decides which check results still count.

A result's age includes any time for which gtm was down.

A result expires after two intervals plus one minute. A switchover, run, takeover, restore or edit of the plan
discards it.
"""

import hashlib
from dataclasses import dataclass

from gtm.model.document import RecoveryPlan
from gtm.model.ids import UnixTime
from gtm.model.readiness import CheckEvidence, CheckOrder, ReadinessRecord
from gtm.model.world import World

_CHECK_ALLOWANCE_S = 60.0


@dataclass(frozen=True, slots=True)
class Observer:
    """The process that evaluates the evidence."""

    name: str = ""
    unix_time_s: UnixTime | None = None
    is_current: bool = True
    """Whether its state follows etcd."""
    failing_clusters: frozenset[str] = frozenset()
    """The clusters that fail its own health checks while etcd is unreachable."""
    peer_problems: tuple[str, ...] = ()
    """Why the peers of `gtm up` might not answer or fail over as it does."""


ANY_OBSERVER = Observer()


def basis_of(world: World, plan: RecoveryPlan) -> str:
    """Return an ID that changes with the plan, and with each switchover, run, takeover or restore."""
    records = [world.active.get(plan.service_key(step.service)) for step in plan.spec.switchovers]
    run = world.recovery_runs.get(plan.plan_key)
    parts = (
        plan.spec.model_dump_json(exclude_defaults=True),
        [(record.cluster, record.change_id) for record in records if record],
        (run.id, run.state.value) if run else None,
        world.position.epoch,
        world.lineage.id,
    )
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:16]


def wall_clocks(world: World, standby: str, observer: Observer) -> dict[str, UnixTime]:
    """Return the latest known clock of each manager and DNS node, and of the standby's agent."""
    clocks = {
        name: heartbeat.wall_time_s
        for name, heartbeat in world.heartbeats.items()
        if heartbeat.wall_time_s and (heartbeat.roles or name == standby)
    }
    if observer.name and observer.unix_time_s is not None:
        clocks[observer.name] = observer.unix_time_s
    return clocks


def age_s(world: World, order: CheckOrder, observer: Observer) -> float:
    """Return the longest time that any clock has measured. Each clock is compared only with itself."""
    clocks = wall_clocks(world, order.cluster, observer)
    elapsed = [clocks[name] - then for name, then in order.wall_clocks.items() if name in clocks]
    return max([abs(world.clock - order.ordered_at), *elapsed])


def max_age_s(plan: RecoveryPlan) -> float:
    """Evidence outlasts one missed check."""
    return 2 * plan.spec.check_interval + _CHECK_ALLOWANCE_S


def applicable_evidence(world: World, plan: RecoveryPlan) -> dict[str, CheckEvidence]:
    """Return the results, however old, that were ordered for the present plan and direction."""
    record, basis = world.readiness.get(plan.plan_key, ReadinessRecord()), basis_of(world, plan)
    return {name: result for name, result in record.evidence.items() if result.order.basis == basis}
