# SPDX-License-Identifier: Apache-2.0
"""Serves xDS to proxyless gRPC clients in the cluster, which find the gateways by `xds:///HOST`.

The server uses plaintext, like the egress listener. It is separate from the gateways' xDS server, so that
clients cannot delay gateways. gtm.xds.gateway.grpc_clients builds the resources.
"""

import asyncio
from collections.abc import Callable, Collection

from prometheus_client import CollectorRegistry, Gauge

from gtm.runtime.waiting import wait_for_event
from gtm.xds.gateway.grpc_clients import GatewayEgressAddresses, build_grpc_client_snapshot
from gtm.xds.resource import XdsSnapshot
from gtm.xds.server.grpc_server import XdsServer
from gtm.xds.server.snapshot_cache import SnapshotCache

_VIEW = "callers"
POLL_INTERVAL_S = 1.0


class GrpcClientXdsServer:
    """The xDS server for gRPC clients. Every second it polls the gateways' egress addresses and the hosts
    that they serve.
    """

    def __init__(
        self,
        egress_addresses: Callable[[], GatewayEgressAddresses],
        domains_known_to_gateways: Callable[[], Collection[str]],
        registry: CollectorRegistry,
    ) -> None:
        self._egress_addresses = egress_addresses
        self._egress_hosts = domains_known_to_gateways
        self._snapshots = SnapshotCache()
        self._assignment: XdsSnapshot | None = None
        self._assignment_changed = asyncio.Event()
        self._server = XdsServer(
            self._snapshots,
            view_for_peer=lambda _peer, _node: _VIEW,
            registry=CollectorRegistry(),  # its metric names clash with the gateway server's
        )
        Gauge(
            "gtm_agent_callers", "gRPC xDS clients connected to this agent", registry=registry
        ).set_function(lambda: self._snapshots.watch_count)

    def set_assignment(self, assignment: XdsSnapshot) -> None:
        self._assignment = assignment
        self._assignment_changed.set()

    async def run(self, listen_address: str) -> None:
        """Serve until cancelled. Raises OSError where the address can't be bound."""
        await self._server.start(listen_address, None)
        snapshot = None
        try:
            while True:
                if self._assignment is not None:
                    snapshot = build_grpc_client_snapshot(
                        self._assignment, self._egress_addresses(), self._egress_hosts(), snapshot
                    )
                    self._snapshots.publish(_VIEW, snapshot)
                self._assignment_changed.clear()
                await wait_for_event(self._assignment_changed, POLL_INTERVAL_S)
        finally:
            await self._server.stop()
