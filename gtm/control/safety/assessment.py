# SPDX-License-Identifier: Apache-2.0
"""Assesses a change: validates it, and holds it for each harm that its effects show. Pure."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from gtm.control.preview.losses import MAX_WARNINGS, describe_losses
from gtm.control.preview.warnings import preview
from gtm.control.safety.answer_holds import answer_holds
from gtm.control.safety.certificate_holds import certificate_holds
from gtm.control.safety.change import Change, Origin
from gtm.control.safety.comparison import Comparison
from gtm.control.safety.confirmation import confirmation_errors, is_confirmed
from gtm.control.safety.exposure_holds import exposure_holds
from gtm.control.safety.gateway_holds import gateway_holds
from gtm.control.safety.held import holds_to_store
from gtm.control.safety.override_checks import failed_override_checks, holds_of_overrides
from gtm.control.safety.removal_holds import removal_holds
from gtm.control.safety.return_holds import return_holds
from gtm.control.safety.scope import scope_of
from gtm.control.safety.server_holds import server_holds
from gtm.control.safety.serving_holds import serving_holds
from gtm.control.writes.plan_change import ResourceChangePreview, prepare, prepare_deletion
from gtm.control.writes.transactions import is_mass_deletion
from gtm.model.checkpoint import checkpoint
from gtm.model.hold import Hold, HoldKind, StoredHold
from gtm.model.ids import DnsName
from gtm.model.plan import RoutingPlan
from gtm.model.recent_changes import ChangeScope
from gtm.model.world import World
from gtm.routing.compute import PlanCache
from gtm.runtime.supervision import log_and_suppress

_HOLD_CHECKS: tuple[Callable[[Comparison], Iterable[Hold]], ...] = (
    answer_holds,
    return_holds,
    removal_holds,
    gateway_holds,
    exposure_holds,
    serving_holds,
    server_holds,
    certificate_holds,
)
_ALLOWED_IN_REVERSE = frozenset({HoldKind.REMOVAL, HoldKind.EXPOSURE})
"""A rollback may remove what its change added, and reopen what it closed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Assessment:
    """The verdict on a change in the state `world`."""

    world: World
    change: Change
    prepared: ResourceChangePreview
    """The diff and the findings."""
    failed_checks: Sequence[str]
    """The rejections that only `--force` overrides."""
    holds: Sequence[Hold]
    """The holds that nobody has accepted."""
    stored_holds: Sequence[StoredHold]
    """The same holds, as the next assessment needs them. Empty if the change has no `earlier_holds`."""
    hold_kinds: frozenset[HoldKind]
    """The kinds of all holds, also of the accepted ones."""
    warnings: Sequence[str]
    """What the change would break."""
    held_warnings: frozenset[str]
    """The `warnings` that a hold repeats."""
    scope: ChangeScope
    is_mass_deletion: bool
    """Whether followers keep the deletions pending until they are confirmed."""
    unpublished: Mapping[str, Sequence[DnsName]]
    """By DnsPublication, the names whose deletion the commit confirms to the publisher."""
    plan_cache: PlanCache | None
    """Saves time if the change must be assessed again."""

    @property
    def rejections(self) -> list[str]:
        return [*self.failed_checks, *map(str, self.holds)]


@dataclass(slots=True)
class _Harm:
    holds: list[Hold] = field(default_factory=list)
    stored: list[StoredHold] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    warnings_by_loss: dict[str, str] = field(default_factory=dict)
    scope: ChangeScope = field(default_factory=ChangeScope)
    unpublished: Mapping[str, Sequence[DnsName]] = field(default_factory=dict)


def assess(
    world: World, change: Change, current_plan: RoutingPlan | None = None, plan_cache: PlanCache | None = None
) -> Assessment:
    """Return the verdict on a change. `current_plan` and `plan_cache` save time, if the caller has them."""
    comparison = Comparison(world, change, current_plan, plan_cache)
    prepared = _validate(comparison)
    harm = _find_harm(comparison)
    holds = [hold for hold in dict.fromkeys(harm.holds) if not _is_part_of_reversal(hold, change)]
    unconfirmed = [] if is_confirmed(world, change, holds) else holds
    open_holds = [hold for hold in unconfirmed if not _is_allowed(hold, change, world)]
    return Assessment(
        world=world,
        change=change,
        prepared=prepared,
        failed_checks=[*prepared.failed_checks, *confirmation_errors(world, change)],
        holds=open_holds,
        stored_holds=_stored_form(open_holds, harm.stored) if change.earlier_holds is not None else (),
        hold_kinds=frozenset(hold.kind for hold in holds),
        warnings=harm.warnings,
        held_warnings=frozenset(harm.warnings_by_loss.get(hold.message, "") for hold in open_holds),
        scope=harm.scope,
        unpublished=harm.unpublished,
        plan_cache=plan_cache,
        is_mass_deletion=is_mass_deletion(world, change.deletions, change.documents),
    )


def _stored_form(holds: Sequence[Hold], stored: Sequence[StoredHold]) -> list[StoredHold]:
    known = {each.hold: each for each in stored}
    return [known.get(hold) or StoredHold(hold=hold) for hold in holds]


def _validate(comparison: Comparison) -> ResourceChangePreview:
    world, change = comparison.world, comparison.change
    if change.origin is Origin.OVERRIDE:
        failed = failed_override_checks(comparison)
        return ResourceChangePreview(documents=(), change_descriptions=[], findings=[], failed_checks=failed)
    if change.origin is Origin.DELETE and not change.documents:
        return prepare_deletion(world, change.deletions)
    return prepare(
        world,
        change.documents,
        change.deletions,
        load_findings=change.load_findings,
        is_restore=change.origin is Origin.RESTORE,
        only_related_findings=change.only_related_findings,
    )


def _is_allowed(hold: Hold, change: Change, world: World) -> bool:
    if world.allows_removals and hold.kind is HoldKind.REMOVAL and not hold.needs_admin:
        return True
    return hold.kind in change.allowed and (change.is_by_admin or not hold.needs_admin)


def _is_part_of_reversal(hold: Hold, change: Change) -> bool:
    return not hold.needs_admin and (
        (change.reverses_recent_change and hold.kind in _ALLOWED_IN_REVERSE)
        or (change.reverts_accepted_removal and hold.kind is HoldKind.REMOVAL)
    )


def _find_harm(comparison: Comparison) -> _Harm:
    """Run each step by itself, so that a bug in one step hides no hold of another."""
    harm = _Harm()
    if comparison.is_empty:
        return _Harm(scope=ChangeScope(effects={}))
    error, is_override = "", comparison.change.origin is Origin.OVERRIDE
    for check in (holds_of_overrides,) if is_override else _HOLD_CHECKS:
        checkpoint()
        with log_and_suppress("safety_check_failed") as outcome:
            harm.holds += check(comparison)
        error = error or outcome.error
    if (earlier := comparison.change.earlier_holds) is not None:
        harm.stored = list(earlier)  # a bug must not release them
        with log_and_suppress("safety_check_failed") as outcome:
            harm.stored = holds_to_store(comparison, harm.holds)
        error = error or outcome.error
        harm.holds += [each.hold for each in harm.stored]
    with log_and_suppress("preview_failed") as outcome:
        if not is_override:
            harm.unpublished = comparison.answers.unpublished
            _add_warnings(harm, comparison)
            harm.scope = scope_of(comparison)
    if problem := error or outcome.error:
        text = f"the safety check failed ({problem}), so the change may break more than is shown"
        harm.scope = ChangeScope(unmeasured=("what the change does, because the safety check failed",))
        if error and comparison.change.origin is not Origin.ROLLBACK and _can_compare(comparison.world):
            harm.holds.append(Hold(kind=HoldKind.UNCHECKED, message=text, fix="report this bug"))
        else:
            harm.warnings.append(f"warning: {text}; run `gtm analyze --live`")
    return harm


def _add_warnings(harm: _Harm, comparison: Comparison) -> None:
    steps = list(preview(comparison))
    losses = [loss for step in steps for loss in step.losses]
    harm.warnings_by_loss = describe_losses(comparison.world, losses)
    harm.warnings += harm.warnings_by_loss.values()
    harm.warnings += [str(finding) for step in steps for finding in step.findings[:MAX_WARNINGS]]


def _can_compare(world: World) -> bool:
    """Return False if the current state alone makes the comparison fail, which must not block its repair."""
    with log_and_suppress("stored_state_not_comparable") as outcome:
        unchanged = Comparison(world, Change(origin=Origin.APPLY))
        unchanged.planned = replace(
            unchanged.planned,
            changed_keys=frozenset(world.documents),
            replanned=frozenset(world.global_services()),
        )
        for check in _HOLD_CHECKS:
            list(check(unchanged))
    return not outcome.error
