# SPDX-License-Identifier: Apache-2.0
"""The handler that checks a drain on a zone's other name servers."""

from gtm.api.adapter import Routes
from gtm.control.manager import Manager
from gtm.model.name_servers import NameServerCheck

routes = Routes()


@routes.get("overrides/{override}/name-servers")
async def name_servers(manager: Manager, override: str) -> list[NameServerCheck]:
    """Ask the other name servers of `gtm up` for a drained site. In a fleet, the list is empty."""
    return await manager.check_name_servers(override)
