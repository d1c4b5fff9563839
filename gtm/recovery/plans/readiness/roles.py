# SPDX-License-Identifier: Apache-2.0
"""The roles that a plan's databases have reported to their periodic checks."""

from collections.abc import Iterator
from dataclasses import dataclass

from gtm.model.document import RecoveryPlan
from gtm.model.hook import DatabaseRole
from gtm.model.readiness import CheckEvidence, CheckStatus, ReadinessRecord
from gtm.model.world import World
from gtm.recovery.plans.readiness.evidence import Observer, age_s, basis_of, max_age_s


@dataclass(frozen=True, slots=True)
class Roles:
    """The last checks of one database at both sites."""

    at_active: CheckEvidence | None
    at_standby: CheckEvidence | None

    @property
    def is_active_a_standby(self) -> bool:
        return self.at_active is not None and self.at_active.role is DatabaseRole.STANDBY

    @property
    def is_standby_a_primary(self) -> bool:
        return self.at_standby is not None and self.at_standby.role is DatabaseRole.PRIMARY

    @property
    def has_wrong_role(self) -> bool:
        return self.is_active_a_standby or self.is_standby_a_primary

    @property
    def are_simultaneous(self) -> bool:
        """Whether both had these roles at the same time. Otherwise, they may have swapped between checks."""
        first, second = self.at_active, self.at_standby
        return bool(first and second and first.follows_role_of(second) and second.follows_role_of(first))


def last_checks(
    world: World, plan: RecoveryPlan, name: str
) -> tuple[CheckEvidence | None, CheckEvidence | None]:
    """Return a database's results at the active site and at the standby, however old they are."""
    record = world.readiness.get(plan.plan_key, ReadinessRecord())
    active = world.active.get(plan.service_key(name))
    if active is None or active.switchover:
        return None, None
    basis = basis_of(world, plan)
    at_active, at_standby = (
        result if result and result.order.basis == basis else None
        for result in (record.active_checks.evidence.get(name), record.evidence.get(name))
    )
    return at_active, at_standby


def current_roles(world: World, plan: RecoveryPlan, name: str, observer: Observer) -> Roles:
    """Return the roles of the database of a switchover step, without those that have expired."""
    at_active, at_standby = (
        result if result and result.role and age_s(world, result.order, observer) <= max_age_s(plan) else None
        for result in last_checks(world, plan, name)
    )
    return Roles(at_active, at_standby)


def check_statuses(world: World, plan: RecoveryPlan, observer: Observer) -> Iterator[CheckStatus]:
    for step in plan.spec.switchovers:
        for result in filter(None, last_checks(world, plan, step.service)):
            yield CheckStatus(
                service=str(plan.service_key(step.service)),
                cluster=result.order.cluster,
                hook=step.check,
                passed=result.passed,
                role=result.role or None,
                checked_ago_s=round(age_s(world, result.order, observer), 1),
                has_reasons=bool(result.has_reasons),
            )


def has_printed_role(world: World, plan: RecoveryPlan, hook: str) -> bool:
    """Return whether a `check` hook has ever printed a role, at either site."""
    return hook in world.readiness.get(plan.plan_key, ReadinessRecord()).active_checks.hooks


def can_check_active_site(world: World, cluster: str) -> bool:
    """A stored inventory may lack `sets_site`. Without `GTM_SITE`, a hook takes the primary for a standby."""
    inventory = world.hook_inventories.get(cluster)
    return inventory is not None and inventory.sets_site
