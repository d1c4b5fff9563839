# SPDX-License-Identifier: Apache-2.0
"""Tells agents which managers they belong to, and prepares for an agent that is about to move here. IO."""

from collections.abc import Callable
from typing import Any

import grpc
import msgspec

from gtm.federation.mtls.grpc_credentials import peer_spiffe_ids_from_grpc
from gtm.health.write_order import rank_by_affinity
from gtm.manager.outputs.xds import assignment_view
from gtm.model.ids import Position
from gtm.xds.assignment.placement import LOCATE, PREPARE, SERVICE, Placement
from gtm.xds.server.snapshot_cache import SnapshotCache


class PlacementService:
    """The manager's side of gtm.xds.assignment.placement.

    `cluster_of` maps a peer's SPIFFE IDs to its cluster, or raises PermissionError. `can_serve` says whether
    this manager is following etcd and has a valid assignment for a cluster, at a position or later.
    """

    def __init__(
        self,
        name: str,
        board: SnapshotCache,
        *,
        cluster_of: Callable[[tuple[str, ...]], str],
        managers: Callable[[], frozenset[str]],
        can_serve: Callable[[str, Position | None], bool],
    ) -> None:
        self._name = name
        self._board = board
        self._cluster_of = cluster_of
        self._managers = managers
        self._can_serve = can_serve

    def register(self, server: grpc.aio.Server) -> None:
        methods = {LOCATE: self._locate, PREPARE: self._prepare}
        handlers = {name: grpc.unary_unary_rpc_method_handler(method) for name, method in methods.items()}
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, handlers),))

    async def _locate(self, _request: bytes, context: Any) -> bytes:
        ranking = rank_by_affinity(self._managers(), await self._cluster(context))
        return msgspec.json.encode(Placement(manager=self._name, ranking=ranking))

    async def _prepare(self, request: bytes, context: Any) -> bytes:
        """Wait until the agent can be served, or until its deadline cancels the call."""
        cluster = await self._cluster(context)
        try:
            held = Position.parse(request.decode()) if request else None
        except ValueError:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the position is not epoch.revision")
        watch = self._board.watch(assignment_view(cluster))
        try:
            while not self._can_serve(cluster, held):
                await watch.wake.wait()
                watch.wake.clear()
        finally:
            self._board.release(watch)
        return b""

    async def _cluster(self, context: Any) -> str:
        try:
            return self._cluster_of(peer_spiffe_ids_from_grpc(context))
        except PermissionError as error:
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, str(error))
            raise
