# SPDX-License-Identifier: Apache-2.0
"""`GET agent-access`: lists the etcd users that must be removed or added. Managers cannot change users."""

from gtm.api.adapter import Routes
from gtm.api.schemas.responses import MismatchedAccess
from gtm.control.manager import Manager
from gtm.control.writes.agent_access import endpoints_with_users
from gtm.incidents.agent_access import mismatched_access

routes = Routes()


@routes.get("agent-access")
async def mismatched(manager: Manager) -> MismatchedAccess:
    """List the agents whose etcd user must be removed or added."""
    return MismatchedAccess(dict(mismatched_access(manager.world)), list(endpoints_with_users(manager.store)))
