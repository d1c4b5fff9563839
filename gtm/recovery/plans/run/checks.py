# SPDX-License-Identifier: Apache-2.0
"""Evaluates a run's checks: of the standby, of the old primary, and of the target's role at the end.

A run starts with the check, and repeats it before closing the database if a minute has passed.

The data age says nothing about the other site's writes if the target may have been the primary. That is
assumed if the record of the active cluster predates a takeover or restore, and either names the target
although its gateways have not stayed open, or names another cluster although the target reports that it is
a primary.
"""

from msgspec.structs import replace

from gtm.health.liveness import liveness
from gtm.model.hook import DatabaseRole, HookResult, HookState
from gtm.model.plan import Liveness
from gtm.model.recovery_run import DataLoss, RecoveryRun, RecoveryStep
from gtm.recovery.plans.run import switchovers
from gtm.recovery.plans.run.messages import describe_loss
from gtm.recovery.plans.run.steps import after_standby_check
from gtm.recovery.plans.run.transition import Evidence, StepFailed, require_success, succeed
from gtm.recovery.switchover.machine import knows_active_cluster
from gtm.recovery.switchover.observation import Group


def conclude(run: RecoveryRun, step: RecoveryStep, result: HookResult, evidence: Evidence) -> RecoveryRun:
    """Return the run after its current check has ended. Raises StepFailed."""
    if step.purpose == "primary":
        return succeed(run, evidence.now, _require_demotable(result))
    if step.purpose == "verify":
        return succeed(run, evidence.now, _require_primary(run, step, result))
    group = switchovers.group_of(evidence.world, step)
    # A role can add a promotion, but never skips one: a primary may have missed the other site's writes.
    if _is_active_at_target(run, group):
        others = set(run.read_only or ()) - {step.services[0]}
        if result.database_role is not DatabaseRole.STANDBY:
            message = "it is the primary" if result.database_role else "it printed no role"
            run = succeed(switchovers.with_read_only(run, others), evidence.now, message)
            return after_standby_check(evidence.world, run, group)
        run = switchovers.with_read_only(run, {*others, step.services[0]})
        if not run.is_fenced:
            _require_planned_promotion(run, result, evidence)
    if run.is_fenced:
        run = _record_loss(run, step, result, group, evidence)
    else:
        run = succeed(run, evidence.now, _require_current_data(run, result))
    return after_standby_check(evidence.world, run, group)


def describe_unverified(run: RecoveryRun) -> str:
    """Name each database without a verified role, unless the run promoted it and its hook prints none."""
    verified = {
        step.services[0]: step.role for step in run.steps if step.purpose == "verify" and step.attempts
    }
    return " ".join(
        f"gtm could not verify that {step.services[0]} is the primary in {run.target}, "
        "because its check hook reported no role."
        for step in run.steps
        if step.action == "promote"
        and verified.get(step.services[0]) is not DatabaseRole.PRIMARY
        and (step.state != "succeeded" or step.services[0] in verified)
    )


def describe_failing_primaries(run: RecoveryRun) -> str:
    return " ".join(
        f"{step.services[0]} is the primary in {run.target}, but fails its check, so it may take no writes. "
        "Run `gtm recovery status --refresh` to see why."
        for step in run.steps
        if (step.purpose, step.state, step.role) == ("verify", "succeeded", DatabaseRole.PRIMARY)
        and step.message
    )


def _is_active_at_target(run: RecoveryRun, group: Group) -> bool:
    """Return whether only the role can call for a promotion."""
    if switchovers.read_only_in(group, run):
        return switchovers.names_target(group, run)
    return switchovers.is_at_target(group, run)


def _require_planned_promotion(run: RecoveryRun, result: HookResult, evidence: Evidence) -> None:
    problem = f"{run.target} is active, but its database is a standby"
    if liveness(evidence.world, run.source) is not Liveness.FRESH:
        raise StepFailed(f"{problem}, and gtm cannot demote {run.source}, whose agent is silent")
    if result.state is not HookState.SUCCEEDED:
        raise StepFailed(f"{problem} and fails its check: {result.reason}")


def _require_demotable(result: HookResult) -> str:
    if result.database_role is None:
        return "the primary is not verified, because the hook printed no role"
    if result.database_role is DatabaseRole.STANDBY:
        raise StepFailed("the database is a standby")
    if result.write_problem:
        raise StepFailed(result.write_problem)
    require_success(result)
    return ""


def _require_primary(run: RecoveryRun, step: RecoveryStep, result: HookResult) -> str:
    """Any other failure only warns, because it may mean only that the primary could not be demoted."""
    if result.database_role is DatabaseRole.STANDBY:
        raise StepFailed("the database is a standby, so it takes no writes")
    if result.is_writable is False:
        hint = "; `gtm recovery status` shows the hook's reasons" if result.printed_reasons else ""
        raise StepFailed(f"the database is not writable{hint}")
    if result.database_role is DatabaseRole.PRIMARY:
        return "" if result.state is HookState.SUCCEEDED else f"it fails its check: {result.reason}"
    # The other site's hook may be newer than this site's.
    if any(other.role and (other.cluster, other.hook) == (step.cluster, step.hook) for other in run.steps):
        cause = f": {result.reason}" if result.reason else ""
        raise StepFailed(f"the database no longer reports a role{cause}")
    return "not verified, because the hook printed no role"


def _require_current_data(run: RecoveryRun, result: HookResult) -> str:
    require_success(result)
    age_s, limit_s = result.data_age_s, run.data_loss_objective_s
    if age_s is None:
        raise StepFailed("it printed no `gtm-data-age: SECONDS` line")
    message = f"the newest data is {age_s:.1f} s old"
    if limit_s is not None and age_s > limit_s:
        raise StepFailed(f"{message}, and the objective is {limit_s:g} s")
    return message


def _record_loss(
    run: RecoveryRun, step: RecoveryStep, result: HookResult, group: Group, evidence: Evidence
) -> RecoveryRun:
    """The check fails without its primary, but still gives the age."""
    last_contact, age_s = evidence.now - evidence.silence_s, result.data_age_s
    # The hook measured the age after the step had started, so this errs towards a larger loss.
    silence_s = max(0.0, (step.started_at or 0.0) - last_contact)
    loss = DataLoss(
        service=step.services[0],
        until_last_contact_s=None if age_s is None else max(0.0, age_s - silence_s),
        until_now_s=age_s,
    )
    cause = f": {result.reason}" if age_s is None and result.reason else ""
    # A former primary's newest data can be its own, so its age says nothing about the source's writes.
    was_primary = group.record.cluster == run.target or result.database_role is DatabaseRole.PRIMARY
    if was_primary and not knows_active_cluster(group):
        loss, cause = DataLoss(service=loss.service, is_record_outdated=True), ""
    if run.outage_started_at is None:
        # The outage errs towards being longer, so it counts from the last heartbeat.
        earlier_s = max(silence_s, (step.started_at or 0.0) - (evidence.now - evidence.heartbeat_age_s))
        run = replace(run, outage_started_at=step.started_at, earlier_outage_s=round(earlier_s, 3))
    losses = (*(other for other in run.losses if other.service != loss.service), loss)
    return succeed(replace(run, losses=losses), evidence.now, describe_loss(run, loss) + cause)
