# SPDX-License-Identifier: Apache-2.0
"""Starts, resumes, aborts and shows the runs of recovery plans."""

from aiohttp import web
from msgspec.structs import replace

from gtm.api.handlers.changes import ReasonedRequest, actor_of, service_in_path
from gtm.api.handlers.fleet import key_in_path
from gtm.api.http.responses import json_response, read_body
from gtm.control.errors import NotFound, sanitize_input
from gtm.control.hook_orders import HookOrders
from gtm.control.manager_protocol import Manager
from gtm.control.views.dates import run_with_dates
from gtm.control.writes.recovery_runs import log_tail, submit_request
from gtm.drill.scenarios.url_secrets import redact_drill_title
from gtm.model.recovery_run import RecoveryRun, RecoveryState
from gtm.recovery.plans.run.messages import HookLog, RecoveryProgress, RecoveryRequest
from gtm.recovery.plans.run.switchovers import unconfirmed_opening
from gtm.recovery.plans.run_advice import advise


class RecoveryRunHandlers:
    """Handlers for `gtm recovery`. A plan affects only the services and hooks of its own namespace."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager

    async def runs(self, _request: web.Request) -> web.Response:
        """List the latest run of each RecoveryPlan."""
        return json_response(
            [self._for_display(run) for _, run in sorted(self._manager.world.recovery_runs.items())]
        )

    async def progress(self, request: web.Request) -> web.Response:
        """Show a RecoveryPlan's latest run."""
        world, run = self._manager.world, self._run_of(request)
        waiting = unconfirmed_opening(world, run) if run.state is RecoveryState.ABORTED else ""
        if run.state is RecoveryState.RUNNING and not self._manager.connected:
            waiting = "etcd is unreachable. If a site is lost, fence it, and resume or abort with --fenced"
        elif run.state is RecoveryState.RUNNING and world.rivals:
            waiting = "two sites have taken over; see `gtm status`"
        next_step = advise(world, run) if run.state is RecoveryState.STOPPED else ""
        return json_response(
            RecoveryProgress(run=self._for_display(run), next_step=next_step, waiting=waiting)
        )

    async def submit(self, request: web.Request) -> web.Response:
        """Start, resume or abort a run, which the managers drive. With `dry_run`, only show its steps."""
        body, scope = await read_body(request, RecoveryRequest), [service_in_path(request)]
        actor = None if body.dry_run else actor_of(request, body.reason, forced=body.force, services=scope)
        preview = await submit_request(self._manager, self._orders(), key_in_path(request), body, actor)
        return json_response(replace(preview, run=self._for_display(preview.run)))

    async def log(self, request: web.Request) -> web.Response:
        """Read the end of the failed hook's log. It may hold secrets, so viewers cannot."""
        body = await read_body(request, ReasonedRequest)
        actor_of(request, body.reason, services=[service_in_path(request)])
        return json_response(HookLog(text=await log_tail(self._orders(), self._run_of(request))))

    def _for_display(self, run: RecoveryRun) -> RecoveryRun:
        run = replace(run, reason=redact_drill_title(run.reason))
        return run_with_dates(run, self._manager.world.calendar)

    def _orders(self) -> HookOrders:
        return HookOrders(self._manager.store, self._manager.signer)

    def _run_of(self, request: web.Request) -> RecoveryRun:
        if run := self._manager.world.recovery_runs.get(key := key_in_path(request)):
            return run
        raise NotFound([f"{sanitize_input(str(key))}: there is no run of such a plan; see `gtm events`"])
