# SPDX-License-Identifier: Apache-2.0
"""`GET agent-access`: lists the etcd users that must be removed or added. Managers cannot change users."""

from aiohttp import web
from msgspec import Struct

from gtm.api.http.responses import json_response
from gtm.control.manager_protocol import Manager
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


class AgentAccessReads:
    """The handler for `GET agent-access`."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager

    async def mismatched(self, _request: web.Request) -> web.Response:
        """List the agents whose etcd user must be removed or added."""
        clusters = dict(mismatched_access(self._manager.world))
        return json_response(MismatchedAccess(clusters, list(endpoints_with_users(self._manager.store))))
