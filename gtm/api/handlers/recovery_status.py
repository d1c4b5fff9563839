# SPDX-License-Identifier: Apache-2.0
"""`GET recovery`: the readiness of sites and recovery plans. It changes nothing."""

import asyncio

from aiohttp import web

from gtm.api.http.responses import json_response
from gtm.control.manager_protocol import Manager
from gtm.control.views.readiness import observer_of
from gtm.recovery_plans.readiness.sites import recovery_status


class RecoveryReads:
    def __init__(self, manager: Manager) -> None:
        self._manager = manager

    async def status(self, _request: web.Request) -> web.Response:
        """Show whether each site can be lost, and whether each recovery plan is ready."""
        manager = self._manager
        return json_response(
            await asyncio.to_thread(recovery_status, manager.world, manager.plan, observer_of(manager))
        )
