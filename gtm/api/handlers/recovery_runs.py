# SPDX-License-Identifier: Apache-2.0
"""Starts, resumes, aborts and shows the runs of recovery plans.

A plan affects only the services and hooks of its own namespace.
"""

from msgspec.structs import replace

from gtm.api.adapter import Routes, service_in_path
from gtm.api.handlers.changes import ReasonedRequest
from gtm.api.http.route import REASON_IF_FORCED
from gtm.control.errors import NotFound, sanitize_input
from gtm.control.hook_orders import HookOrders
from gtm.control.manager import Manager
from gtm.control.views.dates import run_with_dates
from gtm.control.writes.recovery_runs import log_tail, submit_request
from gtm.control.writes.transactions import Actor
from gtm.drill.scenarios.url_secrets import redact_drill_title
from gtm.model.ids import ServiceKey
from gtm.model.recovery_run import RecoveryRun, RecoveryState
from gtm.recovery.plans.run.messages import HookLog, RecoveryPreview, RecoveryProgress, RecoveryRequest
from gtm.recovery.plans.run.switchovers import unconfirmed_opening
from gtm.recovery.plans.run_advice import advise

_RUN = "recovery-runs/{namespace}/{name}"

routes = Routes()


@routes.get("recovery-runs")
async def runs(manager: Manager) -> list[RecoveryRun]:
    """List the latest run of each RecoveryPlan."""
    return [_for_display(manager, run) for _, run in sorted(manager.world.recovery_runs.items())]


@routes.get(_RUN)
async def progress(manager: Manager, key: ServiceKey) -> RecoveryProgress:
    """Show a RecoveryPlan's latest run."""
    world, run = manager.world, _run_of(manager, key)
    waiting = unconfirmed_opening(world, run) if run.state is RecoveryState.ABORTED else ""
    if run.state is RecoveryState.RUNNING and not manager.connected:
        waiting = "etcd is unreachable. If a site is lost, fence it, and resume or abort with --fenced"
    elif run.state is RecoveryState.RUNNING and world.rivals:
        waiting = "two sites have taken over; see `gtm status`"
    next_step = advise(world, run) if run.state is RecoveryState.STOPPED else ""
    return RecoveryProgress(run=_for_display(manager, run), next_step=next_step, waiting=waiting)


@routes.post(_RUN, REASON_IF_FORCED, scope=service_in_path)
async def submit(
    manager: Manager, key: ServiceKey, body: RecoveryRequest, actor: Actor | None
) -> RecoveryPreview:
    """Start, resume or abort a run, which the managers drive. With `dry_run`, only show its steps."""
    preview = await submit_request(manager, _orders(manager), key, body, actor)
    return replace(preview, run=_for_display(manager, preview.run))


@routes.post(f"{_RUN}/log", scope=service_in_path, ignores_force=True)
async def log(manager: Manager, key: ServiceKey, body: ReasonedRequest) -> HookLog:
    """Read the end of the failed hook's log. It may hold secrets, so viewers cannot."""
    return HookLog(text=await log_tail(_orders(manager), _run_of(manager, key)))


def _for_display(manager: Manager, run: RecoveryRun) -> RecoveryRun:
    run = replace(run, reason=redact_drill_title(run.reason))
    return run_with_dates(run, manager.world.calendar)


def _orders(manager: Manager) -> HookOrders:
    return HookOrders(manager.store, manager.signer)


def _run_of(manager: Manager, key: ServiceKey) -> RecoveryRun:
    if run := manager.world.recovery_runs.get(key):
        return run
    raise NotFound([f"{sanitize_input(str(key))}: there is no run of such a plan; see `gtm events`"])
