# SPDX-License-Identifier: Apache-2.0
"""The handler that checks a drain on a zone's other name servers."""

from typing import Protocol, runtime_checkable

from aiohttp import web

from gtm.api.http.responses import json_response
from gtm.control.manager_protocol import Manager, wait_for_state
from gtm.model.name_servers import NameServerCheck

_NEW_OVERRIDE_S = 10.0


@runtime_checkable
class _HasIndependentPeers(Protocol):
    async def check_name_servers(self, override_id: str) -> list[NameServerCheck]: ...


class NameServerReads:
    def __init__(self, manager: Manager) -> None:
        self._manager = manager

    async def name_servers(self, request: web.Request) -> web.Response:
        """Ask the other name servers of `gtm up` for a drained site. In a fleet, the list is empty."""
        manager, override_id = self._manager, request.match_info["override"]
        if not isinstance(manager, _HasIndependentPeers):
            return json_response([])
        if override_id not in manager.world.overrides:
            await wait_for_state(manager, lambda world: override_id in world.overrides, _NEW_OVERRIDE_S)
        return json_response(await manager.check_name_servers(override_id))
