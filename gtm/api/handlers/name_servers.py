# SPDX-License-Identifier: Apache-2.0
"""The handler that checks a drain on a zone's other name servers."""

from typing import Protocol, runtime_checkable

from gtm.api.adapter import Routes
from gtm.control.manager_protocol import Manager, wait_for_state
from gtm.model.name_servers import NameServerCheck

_NEW_OVERRIDE_S = 10.0


@runtime_checkable
class _HasIndependentPeers(Protocol):
    async def check_name_servers(self, override_id: str) -> list[NameServerCheck]: ...


routes = Routes()


@routes.get("overrides/{override}/name-servers")
async def name_servers(manager: Manager, override: str) -> list[NameServerCheck]:
    """Ask the other name servers of `gtm up` for a drained site. In a fleet, the list is empty."""
    if not isinstance(manager, _HasIndependentPeers):
        return []
    if override not in manager.world.overrides:
        await wait_for_state(manager, lambda world: override in world.overrides, _NEW_OVERRIDE_S)
    return await manager.check_name_servers(override)
