# SPDX-License-Identifier: Apache-2.0
"""The server and client of the Client Status Discovery Service (CSDS, envoy.service.status.v3). IO.

The caller supplies the authorisation check. Secrets are listed by name, without their contents.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, cast

import grpc
from envoy.admin.v3 import config_dump_shared_pb2
from envoy.service.status.v3 import csds_pb2, csds_pb2_grpc
from envoy.type.matcher.v3.node_pb2 import NodeMatcher
from google.protobuf import any_pb2

from gtm.identity.mtls.grpc_credentials import grpc_channel_credentials, peer_spiffe_ids_from_grpc
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.model.errors import GtmError
from gtm.xds.protocol.messages import PeerIdentity
from gtm.xds.server.config_dump import ABSENT, ERROR, NOT_SENT, STALE, SYNCED, XdsResourceSyncStatus

_AGENT_NAME = "agent.gtm.internal"
_REQUEST_TIMEOUT_S = 10.0

_Untyped = Any
"""grpc.aio has no type annotations."""

_CONFIG_STATUS = {
    SYNCED: csds_pb2.SYNCED,
    STALE: csds_pb2.STALE,
    ERROR: csds_pb2.ERROR,
    NOT_SENT: csds_pb2.NOT_SENT,
    ABSENT: csds_pb2.NOT_SENT,
}
_CLIENT_STATUS = {
    SYNCED: config_dump_shared_pb2.ACKED,
    STALE: config_dump_shared_pb2.REQUESTED,
    ERROR: config_dump_shared_pb2.NACKED,
    NOT_SENT: config_dump_shared_pb2.REQUESTED,
    ABSENT: config_dump_shared_pb2.DOES_NOT_EXIST,
}


class StatusUnreachable(GtmError):
    """The CSDS request failed (exit code 6)."""


class ClientStatusService:
    """The CSDS service. `list_clients` yields each client's node ID and resource statuses."""

    def __init__(
        self,
        *,
        list_clients: Callable[[], Iterable[tuple[str, Iterable[XdsResourceSyncStatus]]]],
        is_authorized: Callable[[PeerIdentity], bool],
    ) -> None:
        self._list_clients = list_clients
        self._is_authorized = is_authorized

    def register(self, server: grpc.aio.Server) -> None:
        """Register the service. Call this before the server starts."""
        # The stubs expect a generator, but grpc.aio also accepts a method that writes to its context.
        servicer = cast("csds_pb2_grpc.ClientStatusDiscoveryServiceServicer", self)
        csds_pb2_grpc.add_ClientStatusDiscoveryServiceServicer_to_server(servicer, server)

    async def FetchClientStatus(  # noqa: N802 - gRPC's
        self, request: csds_pb2.ClientStatusRequest, context: _Untyped
    ) -> csds_pb2.ClientStatusResponse:
        """Return the clients that match any node matcher, or all clients if the request has no matcher."""
        peer = PeerIdentity(spiffe_ids=peer_spiffe_ids_from_grpc(context))
        if not self._is_authorized(peer):
            reason = (
                f"{', '.join(peer.spiffe_ids) or 'an anonymous peer'} is not allowed to read client status"
            )
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, reason)
        try:
            predicates = [_node_id_predicate(matcher) for matcher in request.node_matchers]
        except ValueError as error:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, str(error))
        return csds_pb2.ClientStatusResponse(
            config=[
                _client_config(node_id, rows, omit_contents=request.exclude_resource_contents)
                for node_id, rows in self._list_clients()
                if not predicates or any(matches(node_id) for matches in predicates)
            ]
        )

    async def StreamClientStatus(self, _requests: _Untyped, context: _Untyped) -> None:  # noqa: N802 - gRPC's
        """Send one response for each request."""
        while (request := await context.read()) is not grpc.aio.EOF:
            await context.write(await self.FetchClientStatus(request, context))


def _node_id_predicate(node_matcher: NodeMatcher) -> Callable[[str], bool]:
    """Convert a NodeMatcher to a predicate. Raises ValueError unless it is a plain match on the node ID."""
    kind = node_matcher.node_id.WhichOneof("match_pattern")
    tests: Mapping[str, Callable[[str, str], bool]] = {
        "exact": str.__eq__,
        "prefix": str.startswith,
        "suffix": str.endswith,
        "contains": str.__contains__,
    }
    if kind is None or kind not in tests or node_matcher.node_metadatas:
        raise ValueError(
            "node matchers support only exact, prefix, suffix and contains matches on the node ID"
        )
    fold = str.lower if node_matcher.node_id.ignore_case and kind != "contains" else str
    test, text = tests[kind], fold(getattr(node_matcher.node_id, kind))
    return lambda node_id: bool(test(fold(node_id), text))


def _client_config(
    node_id: str, statuses: Iterable[XdsResourceSyncStatus], *, omit_contents: bool
) -> csds_pb2.ClientConfig:
    config = csds_pb2.ClientConfig()
    config.node.id = node_id
    for status in statuses:
        entry = config.generic_xds_configs.add(
            type_url=status.type_url,
            name=status.name,
            version_info=status.sent_version,
            config_status=_CONFIG_STATUS[status.sync_state],
            client_status=_CLIENT_STATUS[status.sync_state],
        )
        if status.nack_message or status.latest_version != status.sent_version:
            entry.error_state.details = status.nack_message
            entry.error_state.version_info = status.latest_version
        if status.sent_body is not None and not omit_contents:
            entry.xds_config.CopyFrom(any_pb2.Any(type_url=status.type_url, value=status.sent_body))
    return config


def read_resource_statuses(client_config: csds_pb2.ClientConfig) -> Iterator[XdsResourceSyncStatus]:
    """Convert a ClientConfig back to rows. This is the inverse of `_client_config`."""
    states = {status: state for state, status in _CONFIG_STATUS.items() if state != ABSENT}
    for entry in client_config.generic_xds_configs:
        absent = entry.client_status == config_dump_shared_pb2.DOES_NOT_EXIST
        has_error = entry.HasField("error_state")
        yield XdsResourceSyncStatus(
            type_url=entry.type_url,
            name=entry.name,
            sync_state=ABSENT if absent else states.get(entry.config_status, STALE),
            sent_version=entry.version_info,
            latest_version=entry.error_state.version_info if has_error else entry.version_info,
            nack_message=entry.error_state.details,
            sent_body=entry.xds_config.value if entry.HasField("xds_config") else None,
        )


async def fetch_resource_statuses(
    agent_address: str, identity: IdentityFiles, node_id: str
) -> list[XdsResourceSyncStatus] | None:
    """Fetch a gateway's status from the agent at `host:port` or `unix:/path`; None if it is not connected.

    Raises StatusUnreachable, with the agent's error message if any, or ConfigError for an invalid identity.
    """
    options = (("grpc.ssl_target_name_override", _AGENT_NAME), ("grpc.max_receive_message_length", -1))
    credentials = grpc_channel_credentials(identity)
    async with grpc.aio.secure_channel(agent_address, credentials, options=options) as channel:
        stub = csds_pb2_grpc.ClientStatusDiscoveryServiceStub(channel)
        request = csds_pb2.ClientStatusRequest()
        request.node_matchers.add().node_id.exact = node_id
        try:
            response = await stub.FetchClientStatus(request, timeout=_REQUEST_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            hint = (
                "check that this is the agent's xds.listen address and that the identity belongs "
                "to its cluster's trust domain"
            )
            raise StatusUnreachable(
                f"{agent_address}: {error.code().name}: {error.details()}; {hint}"
            ) from error
    for config in response.config:
        if config.node.id == node_id:
            return list(read_resource_statuses(config))
    return None
