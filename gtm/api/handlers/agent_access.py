# SPDX-License-Identifier: Apache-2.0
"""`GET agent-access`: lists the etcd users that must be removed or added. Managers cannot change users."""

from msgspec import Struct

from gtm.api.adapter import Routes
from gtm.control.manager import Manager
from gtm.control.writes.agent_access import endpoints_with_users
from gtm.incidents.agent_access import mismatched_access
from gtm.model.agent_access import AccessState
from gtm.model.ids import ClusterName


class MismatchedAccess(Struct):
    """The agents whose access to etcd does not match their cluster's membership."""

    clusters: dict[ClusterName, AccessState]
    """`granted` for a deleted Cluster. For one that exists again, `suspended` if its deletion ended the
    access, or else `revoked`."""
    etcd_endpoints: list[str]
    """The manager's etcd endpoints. Empty unless client certificates name etcd's users."""


routes = Routes()


@routes.get("agent-access")
async def mismatched(manager: Manager) -> MismatchedAccess:
    """List the agents whose etcd user must be removed or added."""
    return MismatchedAccess(dict(mismatched_access(manager.world)), list(endpoints_with_users(manager.store)))
