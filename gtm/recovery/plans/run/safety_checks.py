# SPDX-License-Identifier: Apache-2.0
"""Checks the remaining steps of a run before it starts or resumes.

A planned run must be able to finish. After the loss of a site, a partial recovery is better than none, so
only the problems of a switchover reject the run, and the others are warnings.
"""

from collections.abc import Iterator, Mapping

from gtm.health.liveness import liveness
from gtm.model.hook import HookInventory, HookRole
from gtm.model.ids import ServiceKey
from gtm.model.plan import Liveness
from gtm.model.recovery_run import RecoveryRun, RecoveryStep
from gtm.model.world import World
from gtm.policy.analysis.denied_ports import closed_port_warnings
from gtm.recovery.plans.readiness.standbys import is_scaled_to_zero
from gtm.recovery.plans.run import moves, switchovers
from gtm.recovery.plans.run.transition import Evidence, StepFailed
from gtm.routing.guards.wait_period import check_wait

Inventories = Mapping[str, HookInventory | None]


def check_run(
    run: RecoveryRun, evidence: Evidence, inventories: Inventories, *, is_new: bool
) -> tuple[list[str], list[str]]:
    """Return the failed checks and the warnings."""
    world = evidence.world
    refused = list(_conflicts(world, run))
    warnings = closed_port_warnings(world, sorted(run.services), run.target)
    # A later step's problem must not keep a closed service closed.
    must_finish = is_new and not run.is_fenced
    # A check that only asks for a role blocks nothing if it cannot start.
    pending = [step for step in run.steps if step.state == "pending" and not step.purpose]
    for index, step in enumerate(pending):
        if step.hook and (problem := _hook_problem(world, run, step, inventories.get(step.cluster))):
            is_needed = must_finish or step.action in ("demote", "promote")
            (refused if is_needed else warnings).append(problem)
        elif step.action == "open":
            refused += _switchover_problems(world, run, step)
            warnings += _direct_clients(world, step)
        elif step.action == "move":
            earlier = {other.action for other in pending[:index]}
            for service in step.services:
                if problem := moves.obstacle(world, run, service):
                    (refused if must_finish else warnings).append(problem)
                elif problem := moves.unavailable(evidence, run, service):
                    # A promotion can make endpoints healthy, but it starts none.
                    has_endpoints = not is_scaled_to_zero(world, ServiceKey.parse(service), run.target)
                    may_recover = "run" in earlier or (
                        "promote" in earlier and (has_endpoints or run.is_forced)
                    )
                    (refused if must_finish and not may_recover else warnings).append(
                        f"at present, {problem}"
                    )
                elif problem := moves.shortfall(world, run, [service]):
                    may_start = "run" in earlier or run.is_forced
                    (refused if must_finish and not may_start else warnings).append(f"at present, {problem}")
            if must_finish and not run.is_forced:
                drains, ended = moves.override_changes(world, run, step)
                refused += check_wait(world, ended, list(drains.values()))
    if run.is_fenced and liveness(world, run.source) is Liveness.FRESH and pending:
        warnings.append(f"{run.source} sent a heartbeat recently. gtm does not stop a fenced database")
    return list(dict.fromkeys(refused)), list(dict.fromkeys(warnings))


def _conflicts(world: World, run: RecoveryRun) -> Iterator[str]:
    if run.target in run.fenced:
        yield f"{run.target} cannot be both opened and fenced"
    if world.rivals:
        yield "two sites have taken over, so no run can proceed; see `gtm status`"
    switched = [service for step in run.steps if step.action == "open" for service in step.services]
    if len(set(switched)) < len(switched):
        yield "a service has joined another group since the run started; abort the run, and start it again"
    for other in world.recovery_runs.values():
        if other.plan != run.plan and other.is_outstanding and (shared := run.services & other.services):
            yield f"the unfinished run of {other.plan} also moves {min(shared)}; finish or abort it first"


def _hook_problem(world: World, run: RecoveryRun, step: RecoveryStep, inventory: HookInventory | None) -> str:
    if liveness(world, step.cluster) is not Liveness.FRESH:
        return f"the agent of {step.cluster} is silent, so no hook can start there"
    if inventory is None:
        return f"the agent of {step.cluster} cannot run hooks; upgrade it"
    problem = inventory.problem(ServiceKey.parse(run.plan).namespace, step.hook, HookRole(step.action))
    return problem and f"{step.cluster}: {problem}"


def _switchover_problems(world: World, run: RecoveryRun, step: RecoveryStep) -> list[str]:
    try:
        return switchovers.obstacles(switchovers.group_of(world, step), run)
    except StepFailed as error:
        return [str(error)]


def _direct_clients(world: World, step: RecoveryStep) -> Iterator[str]:
    group = switchovers.find_group(world, step.services[0])
    if group and any(state.has_direct_clients for state in group.clusters.values()):
        yield f"clients reach {step.services[0]} without a gtm gateway, so only hooks stop their writes"
