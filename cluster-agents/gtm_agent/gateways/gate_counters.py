# SPDX-License-Identifier: Apache-2.0
"""The gRPC service through which Envoys send the counters of their gates (gtm.xds.gates.control)."""

from collections.abc import Callable, Mapping

import grpc

from gtm.identity.mtls.grpc_credentials import peer_spiffe_ids_from_grpc
from gtm.xds.gates.control import METHOD, SEND_COUNTERS, SERVICE, parse_gate_poll
from gtm.xds.protocol.messages import NodeInfo, PeerIdentity
from gtm_agent.gateways.replica_set import GatewayReplicas, gateway_of


class GateCounterService:
    """`authorize_node_id` checks a peer as for xDS, or raises PermissionError."""

    def __init__(
        self,
        replicas_by_gateway: Mapping[str, GatewayReplicas],
        authorize_node_id: Callable[[PeerIdentity, NodeInfo], str],
    ) -> None:
        self._replicas = replicas_by_gateway
        self._authorize = authorize_node_id

    def register(self, server: grpc.aio.Server) -> None:
        """Register the service. Call this before the server starts."""
        methods = {METHOD: grpc.unary_unary_rpc_method_handler(self._poll)}
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, methods),))

    async def _poll(self, message: bytes, context: grpc.aio.ServicerContext) -> bytes:
        try:
            node_id, counters = parse_gate_poll(message)
            self._authorize(PeerIdentity(spiffe_ids=peer_spiffe_ids_from_grpc(context)), NodeInfo(id=node_id))
        except (ValueError, PermissionError) as error:
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, str(error))
        sessions = self._replicas[gateway_of(node_id)].connected_sessions
        if node_id not in sessions:
            await context.abort(grpc.StatusCode.UNAVAILABLE, f"{node_id} has no xDS stream")
        if counters is not None:
            sessions[node_id].record_gate_counters(counters)
            return b""
        return SEND_COUNTERS if await sessions[node_id].wait_until_counters_are_due() else b""
