# SPDX-License-Identifier: Apache-2.0
"""Passes log level overrides from etcd to the gateways, and reports the levels that they then have.

The Envoys poll for their overrides (gtm.xds.gateway.log_control). An Envoy that gets none restores its
original levels, so an override ends even if etcd, the managers or this agent fail.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import grpc
import msgspec
import structlog

from gtm.identity.mtls.grpc_credentials import peer_spiffe_ids_from_grpc
from gtm.model.log_levels import EnvoyLogLevels, GatewayLogLevels, LogOverride
from gtm.store import keys
from gtm.store.protocol import Entry, Listing, Store, StoreKeyChange
from gtm.xds.gateway.log_control import (
    METHOD,
    SERVICE,
    log_level_poll_reply,
    parse_log_level_poll,
)
from gtm.xds.protocol.messages import NodeInfo, PeerIdentity
from gtm_agent.gateways.replica_set import GatewayReplicas, gateway_of

_log = structlog.get_logger()

_PublishToEtcd = Callable[[str, bytes], None]
_POLL_TIMEOUT_S = 10.0
_SILENT = EnvoyLogLevels(
    error=f"it did not report its log levels within {_POLL_TIMEOUT_S:g} s; check Envoy's log and its CPU"
)


@dataclass(slots=True)
class _GatewayLogState:
    """One gateway's override, and its open request. `override_ends_at_loop_time_s` is event loop time."""

    override: LogOverride | None = None
    override_revision: int = 0
    override_ends_at_loop_time_s: float = 0.0
    open_request_revision: int = 0
    """The etcd revision of the open request, or 0 if there is none."""
    levels_by_node_id: dict[str, EnvoyLogLevels] = field(default_factory=dict)
    request_or_reply_received: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def active_override(self) -> LogOverride | None:
        return (
            self.override if asyncio.get_running_loop().time() < self.override_ends_at_loop_time_s else None
        )


class LogLevelService:
    """The gRPC service that Envoys poll.

    `authorize_node_id` checks a peer as for xDS, or raises PermissionError.
    """

    def __init__(
        self,
        cluster: str,
        replicas_by_gateway: Mapping[str, GatewayReplicas],
        authorize_node_id: Callable[[PeerIdentity, NodeInfo], str],
    ) -> None:
        self._cluster = cluster
        self._replicas = replicas_by_gateway
        self._identify = authorize_node_id
        self._gateways = {name: _GatewayLogState() for name in replicas_by_gateway}

    def register(self, server: grpc.aio.Server) -> None:
        """Register the service. Call this before the server starts."""
        methods = {METHOD: grpc.unary_unary_rpc_method_handler(self._poll)}
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, methods),))

    async def run(self, store: Store, publish_levels_report: _PublishToEtcd) -> None:
        """Follow the requests in etcd until cancelled, and store each response under its key."""
        async with asyncio.TaskGroup() as group:
            for name in self._gateways:
                group.create_task(self._publish_level_reports(name, publish_levels_report))
            async for event in store.follow(keys.log_requests(self._cluster)):
                changes = event.entries if isinstance(event, Listing) else event.changes
                for change in changes:
                    self._on_change(change)

    def _on_change(self, etcd_change: Entry | StoreKeyChange) -> None:
        name = etcd_change.key.removeprefix(keys.log_requests(self._cluster)).partition("/")[0]
        gateway = self._gateways.get(name)
        if gateway is None:
            return
        is_override = etcd_change.key == keys.log_override(self._cluster, name)
        if is_override and etcd_change.mod_revision != gateway.override_revision:
            gateway.override_revision = etcd_change.mod_revision
            gateway.override = _read_override(etcd_change)
            if override := gateway.override:
                # The duration limits the override even if this machine's clock is behind the manager's.
                remaining_s = min(override.for_s, override.until_s - time.time())
                gateway.override_ends_at_loop_time_s = asyncio.get_running_loop().time() + remaining_s
        if etcd_change.mod_revision > gateway.open_request_revision:
            gateway.open_request_revision = etcd_change.mod_revision
            gateway.levels_by_node_id = {}
            gateway.request_or_reply_received.set()

    async def _publish_level_reports(self, gateway_name: str, publish_levels_report: _PublishToEtcd) -> None:
        gateway = self._gateways[gateway_name]
        while True:
            await gateway.request_or_reply_received.wait()
            gateway.request_or_reply_received.clear()
            request_revision = gateway.open_request_revision
            if not request_revision:
                continue
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_POLL_TIMEOUT_S):
                    while (
                        gateway.open_request_revision == request_revision
                        and _SILENT in self._reported_levels(gateway_name).values()
                    ):
                        await gateway.request_or_reply_received.wait()
                        gateway.request_or_reply_received.clear()
            if gateway.open_request_revision != request_revision:
                gateway.request_or_reply_received.set()  # the response to the newer request serves both
                continue
            until_s = override.until_s if (override := gateway.active_override) else None
            report = GatewayLogLevels(
                revision=request_revision, replicas=self._reported_levels(gateway_name), until_s=until_s
            )
            publish_levels_report(keys.log_report(self._cluster, gateway_name), msgspec.json.encode(report))
            gateway.open_request_revision = 0

    def _reported_levels(self, gateway_name: str) -> dict[str, EnvoyLogLevels]:
        reported = self._gateways[gateway_name].levels_by_node_id
        node_ids = sorted(self._replicas[gateway_name].extensions)
        return {node_id: reported.get(node_id, _SILENT) for node_id in node_ids}

    async def _poll(self, envoy_poll_bytes: bytes, context: grpc.aio.ServicerContext) -> bytes:
        try:
            poll = parse_log_level_poll(envoy_poll_bytes)
            peer = PeerIdentity(spiffe_ids=peer_spiffe_ids_from_grpc(context))
            gateway = self._gateways[gateway_of(self._identify(peer, NodeInfo(id=poll.node_id)))]
        except (ValueError, KeyError, PermissionError) as error:
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, str(error))
        if (
            poll.levels_by_logger
            and gateway.open_request_revision
            and poll.answered_query_id == gateway.open_request_revision
        ):
            gateway.levels_by_node_id[poll.node_id] = EnvoyLogLevels(levels=poll.levels_by_logger)
            gateway.request_or_reply_received.set()
        override = gateway.active_override
        return log_level_poll_reply(gateway.open_request_revision, override.levels if override else {})


def _read_override(etcd_change: Entry | StoreKeyChange) -> LogOverride | None:
    try:
        return msgspec.json.decode(etcd_change.value, type=LogOverride) if etcd_change.value else None
    except msgspec.MsgspecError as error:
        _log.warning("log_override_unreadable", key=etcd_change.key, reason=str(error))
        return None
