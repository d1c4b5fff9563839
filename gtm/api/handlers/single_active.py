# SPDX-License-Identifier: Apache-2.0
"""Moves the active cluster of single-active services."""

from functools import cached_property

from aiohttp import web

from gtm.api.handlers.changes import actor_of, service_in_path
from gtm.api.handlers.fleet import key_in_path
from gtm.api.http.responses import error_response, json_response, read_body
from gtm.control.manager_protocol import Manager
from gtm.control.writes.switchover import advance_switchover, begin_switchover
from gtm.control.writes.target_checks import ChecksPending, TargetChecks
from gtm.recovery.switchover.messages import SwitchoverRequest, SwitchoverStep


class SwitchoverHandlers:
    """Handlers for `gtm switchover`. The client runs the operator's command; a manager never sees it."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager

    @cached_property
    def _checks(self) -> TargetChecks:
        return TargetChecks(self._manager)

    async def begin(self, request: web.Request) -> web.Response:
        """Start, resume or abort the switchover of a service's group. With `dry_run`, only show the plan.

        Without a command, the `check` hooks of the group's RecoveryPlan first run at the target. While they
        take more than 5 s, the response is 503 with the code `checking`: repeat the request.
        """
        body = await read_body(request, SwitchoverRequest)
        actor = (
            None
            if body.dry_run
            else actor_of(request, body.reason, forced=body.force, services=[service_in_path(request)])
        )
        try:
            plan = await begin_switchover(
                self._manager,
                key_in_path(request),
                body,
                actor,
                self._checks,
                lambda: request.transport is not None,
            )
        except ChecksPending as error:
            return error_response(503, "checking", [str(error)])
        return json_response(plan)

    async def advance(self, request: web.Request) -> web.Response:
        """Take a switchover to its next stage. Repeat the request until `next` is `stop`."""
        body = await read_body(request, SwitchoverStep)
        actor = actor_of(request, "", services=[service_in_path(request)])
        return json_response(await advance_switchover(self._manager, key_in_path(request), body, actor))
