# SPDX-License-Identifier: Apache-2.0
"""Tells agents which managers they belong to, and prepares for an agent that is about to move here. IO."""

from collections.abc import Awaitable, Callable

import grpc
import msgspec

from gtm.health.write_order import rank_by_affinity
from gtm.identity.mtls.grpc_credentials import peer_spiffe_ids_from_grpc
from gtm.manager.outputs.xds import assignment_view_name
from gtm.model.ids import Position
from gtm.xds.assignment.lineage_check import LINEAGE, ManagerLineage
from gtm.xds.assignment.placement import LOCATE, PREPARE, SERVICE, AgentPlacement
from gtm.xds.server.snapshot_cache import SnapshotCache

type _Context = grpc.aio.ServicerContext[bytes, bytes]


class PlacementService:
    """The manager's side of gtm.xds.assignment.placement.

    `cluster_of_spiffe_ids` maps a peer's SPIFFE IDs to its cluster, or raises PermissionError.
    `can_serve_cluster` says whether this manager can keep a cluster's assignment current. `position_if_ready`
    is as for `XdsServer`.
    """

    def __init__(
        self,
        manager_name: str,
        snapshots: SnapshotCache,
        *,
        cluster_of_spiffe_ids: Callable[[tuple[str, ...]], str],
        live_managers: Callable[[], frozenset[str]],
        can_serve_cluster: Callable[[str], bool],
        position_if_ready: Callable[[str, Position | None], Position | None],
        get_lineage: Callable[[], Awaitable[ManagerLineage]] | None = None,
    ) -> None:
        self._get_lineage = get_lineage
        self._name = manager_name
        self._snapshots = snapshots
        self._cluster_of = cluster_of_spiffe_ids
        self._live_managers = live_managers
        self._is_healthy = can_serve_cluster
        self._position_to_serve = position_if_ready

    def register(self, server: grpc.aio.Server) -> None:
        methods = {LOCATE: self._locate, PREPARE: self._prepare}
        if self._get_lineage:
            methods[LINEAGE] = self._lineage
        handlers = {name: grpc.unary_unary_rpc_method_handler(method) for name, method in methods.items()}
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, handlers),))

    async def _locate(self, _request: bytes, context: _Context) -> bytes:
        ranking = rank_by_affinity(self._live_managers(), await self._peer_cluster(context))
        return msgspec.json.encode(AgentPlacement(manager=self._name, ranking=ranking))

    async def _lineage(self, _request: bytes, context: _Context) -> bytes:
        await self._peer_cluster(context)
        assert self._get_lineage is not None
        return msgspec.json.encode(await self._get_lineage())

    async def _prepare(self, encoded_position: bytes, context: _Context) -> bytes:
        """Wait until the agent can be served, or until its deadline cancels the call."""
        cluster = await self._peer_cluster(context)
        try:
            agent_position = Position.parse(encoded_position.decode()) if encoded_position else None
        except ValueError:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the position is not epoch.revision")
        watch = self._snapshots.watch(assignment_view_name(cluster))
        try:
            while (
                self._is_healthy(cluster) and self._position_to_serve(watch.view_name, agent_position) is None
            ):
                await watch.wake.wait()
                watch.wake.clear()
        finally:
            self._snapshots.release(watch)
        if not self._is_healthy(cluster):
            await context.abort(grpc.StatusCode.UNAVAILABLE, "this manager cannot serve the cluster now")
        return b""

    async def _peer_cluster(self, context: _Context) -> str:
        try:
            return self._cluster_of(peer_spiffe_ids_from_grpc(context))
        except PermissionError as error:
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, str(error))
            raise
