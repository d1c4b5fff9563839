# SPDX-License-Identifier: Apache-2.0
"""The takeover with which `gtm recovery ... --fenced` begins if etcd has lost its quorum."""

from collections.abc import Callable
from contextlib import suppress

from msgspec.structs import replace
from rich.console import Console

from gtm.cli.commands.fleet.options import print_progress
from gtm.cli.commands.recovery import takeover
from gtm.cli.commands.recovery.selection import Selection, list_plans
from gtm.cli.commands.recovery.sites import find_site
from gtm.cli.output import ApiAccess, Output, show
from gtm.control.writes.transactions import Actor
from gtm.model.errors import ConfigError, GtmError, GuardRefused, StoreUnavailable
from gtm.model.recovery_run import RecoveryRun
from gtm.model.world import World
from gtm.recovery.lost_sites import clusters_at
from gtm.recovery.takeover import Stage, TakeoverPlan, plan_takeover, require_force, take_over
from gtm.recovery_plans.run.messages import RecoveryRequest, describe_step
from gtm.recovery_plans.run.steps import plan_steps, remaining_work
from gtm.telemetry.log import configure_logging


async def regain_quorum(
    access: ApiAccess, selection: Selection, request: RecoveryRequest, confirm: Callable[[], None]
) -> None:
    """Show the takeover and the plans' steps, ask once, and take over unless this is a dry run."""
    configure_logging("error")
    name = await _surviving_site(access, selection, request)
    reason = request.reason or f"recovery at {name}"
    actor = Actor(name=takeover.user_name(), reason=reason, forced=request.force, auth_method="etcd")
    async with find_site(name, None) as site:
        if site is None:
            raise StoreUnavailable(
                f"no manager reaches etcd, and this machine cannot take over at {name}. "
                f"Run `gtm takeover {name}` on the machine of its etcd member, then repeat this command"
            )
        try:
            plan = await plan_takeover(site)
        except GuardRefused as error:
            raise GuardRefused(
                f"no manager with a working etcd responded, and gtm did not take over:\n{error}"
            ) from error
        lines = _describe_runs(plan.world, selection, request) if plan.world else []

        def print_preview(console: Console) -> None:
            console.print(f"etcd has no quorum, so {name} takes over first.\n")
            takeover.show_plan(plan, actor, console, is_recovery=True)
            console.print("", *lines, sep="\n")

        show(None, Output.TABLE, print_preview)
        _require_fenced_site(plan, request)
        require_force(plan, actor)
        if not request.dry_run:
            confirm()
            await take_over(site, plan, actor, print_progress)
            takeover.show_result(plan, site.rejoin_command)


async def _surviving_site(access: ApiAccess, selection: Selection, request: RecoveryRequest) -> str:
    """A manager without etcd still has the resources. A cluster's site has its name by default."""
    plans, sites = None, {}
    with suppress(GtmError):
        async with access.connect() as client:
            plans = await list_plans(client)
            clusters = await client.get("documents", kind="Cluster")
            sites = {cluster["metadata"]["name"]: cluster["spec"].get("site") for cluster in clusters}
    survivors = {request.to} - {""}
    if plans and not survivors:
        survivors = {name for key in selection.among(plans, request) for name in plans[key]} - {
            *request.fenced
        }
    if len(survivors) != 1:
        raise StoreUnavailable("no manager reaches etcd. Run `gtm takeover SITE`, then repeat this command")
    survivor = survivors.pop()
    return str(sites.get(survivor) or survivor)


def _require_fenced_site(plan: TakeoverPlan, request: RecoveryRequest) -> None:
    """A misspelled name must not cost a takeover."""
    if plan.world is None or plan.stage is Stage.COMMITTED:
        return
    known = plan.world.cluster_names()
    if unknown := sorted({*request.fenced} - {*known}):
        raise ConfigError([f"--fenced {unknown[0]}: there is no such cluster (known: {', '.join(known)})"])
    if not {*request.fenced} & {*clusters_at(plan.world, plan.decision.lost_sites)}:
        raise GuardRefused(
            f"no fenced cluster is at a lost site; first run `gtm takeover {plan.decision.site}`"
        )


def _describe_runs(world: World, selection: Selection, request: RecoveryRequest) -> list[str]:
    plans = world.recovery_plans()
    runs = {key: run for key, run in world.recovery_runs.items() if not run.is_finished}
    clusters = {key: plan.spec.clusters for key, plan in plans.items()}
    clusters |= {key: (run.source, run.target) for key, run in runs.items()}
    lines = []
    for key in selection.among(clusters, request):
        run = runs.get(key)
        if run is None and request.action != "start":
            raise GuardRefused(f"{key} has no unfinished run to {request.action}; use `gtm recovery run`")
        if run is None:
            source, steps = (
                plans[key].spec.other_cluster(request.to),
                plan_steps(world, plans[key], request.to),
            )
            run = RecoveryRun(id="", plan=str(key), source=source, target=request.to, steps=steps)
        if request.action == "abort":
            lines.append(f"Then gtm aborts the run of {key}.")
        elif run.target in request.fenced:
            lines.append(f"{key} cannot move until you abort its unfinished run to {run.target}.")
        else:
            steps = remaining_work(world, replace(run, fenced=request.fenced)).steps
            pending = [step for step in steps if step.state == "pending" or step.action == "open"]
            lines.append(f"Then {key} moves from {run.source} to {run.target}:")
            lines += [f"  {number}. {describe_step(step)}" for number, step in enumerate(pending, start=1)]
    return lines
