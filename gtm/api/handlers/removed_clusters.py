# SPDX-License-Identifier: Apache-2.0
"""The HTTP handler with which `gtm fleet apply` ends the removal of a cluster."""

import re

import msgspec
from aiohttp import web

from gtm.api.handlers.changes import actor_of, require_reason
from gtm.api.http.responses import json_response, read_body
from gtm.control.errors import sanitize_input
from gtm.control.manager_protocol import Manager
from gtm.control.writes import removed_clusters
from gtm.control.writes.transactions import override_lock_errors
from gtm.model.errors import ConfigError, GuardRefused, StoreUnavailable

_NAME = re.compile(r"[a-z0-9][a-z0-9.-]*")


class ForgetRequest(msgspec.Struct, forbid_unknown_fields=True):
    """Body of `POST clusters/{name}/forget`."""

    reason: str = ""
    """The reason, for the audit log. It is required unless this is a dry run."""
    force: bool = False
    """Continue although the cluster is active for a service or still synced, or overrides are locked."""
    dry_run: bool = False
    """Only run these checks. The `Cluster` may still exist."""


class RemovedClusters:
    def __init__(self, manager: Manager) -> None:
        self._manager = manager

    async def forget(self, request: web.Request) -> web.Response:
        """Delete a removed cluster's reports, health records and overrides."""
        body, name = await read_body(request, ForgetRequest), request.match_info["name"]
        if not _NAME.fullmatch(name):
            raise ConfigError([f"{sanitize_input(name)}: is not a cluster's name"])
        actor = actor_of(request, body.reason, forced=body.force)
        if not self._manager.connected:
            raise StoreUnavailable("etcd is unreachable, so the cluster's records may be out of date")
        store, world = self._manager.store, self._manager.world
        errors = list(removed_clusters.single_active_errors(world, name))
        synced = {f"Cluster/{name}": error for error in removed_clusters.synced_copy_errors(world, name)}
        errors += synced.values()
        if any(override.cluster == name for override in world.overrides.values()):
            errors += await override_lock_errors(store)
        if errors and not body.force:
            raise GuardRefused("\n".join(errors)).about(synced)
        if not body.dry_run:
            require_reason(body.reason, "forgetting a cluster")
            await removed_clusters.forget_cluster(store, world, name, actor)
        return json_response({"forgotten": not body.dry_run})
