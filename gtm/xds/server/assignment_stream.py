# SPDX-License-Identifier: Apache-2.0
"""Pushes whole assignments to one agent over delta xDS. IO.

An agent applies an assignment atomically, so it needs neither the ordering of types nor the tracking of each
resource that Envoy does. The stream sends the difference from the last assignment, usually as one message.
"""

import asyncio
import time
from collections.abc import Callable, Mapping

import grpc
from envoy.service.discovery.v3.discovery_pb2 import DeltaDiscoveryRequest

from gtm.model.ids import Position
from gtm.runtime.waiting import cancel_and_wait
from gtm.xds.protocol.client_status import redact
from gtm.xds.protocol.messages import SERVING_KEY, read_request
from gtm.xds.protocol.subscription import Variant, XdsNack, XdsResponse
from gtm.xds.resource import ASSIGNMENT, Resource, XdsSnapshot, changed_resources, removed_names
from gtm.xds.server.response_cache import XdsResponseCache
from gtm.xds.server.snapshot_cache import SnapshotCache, SnapshotWatch

ACK_EVERY = 8
"""Only every Nth assignment asks for an ACK, because an ACK costs the manager as much as the push. The next
such assignment waits for that ACK, so a slow agent skips to the latest instead of building up a backlog."""

Resources = Mapping[str, Mapping[str, Resource]]


class AssignmentStream:
    """Serves an agent that has the client feature `PUSH_FEATURE`. `run` raises as `XdsStream.run` does."""

    def __init__(
        self,
        context: grpc.aio.ServicerContext[DeltaDiscoveryRequest, bytes],
        snapshots: SnapshotCache,
        watch: SnapshotWatch,
        *,
        position_if_ready: Callable[[], Position | None],
        on_nack: Callable[[XdsNack, str], None],
        on_sent: Callable[[XdsResponse, float], None],
        on_ack_or_nack: Callable[[str, float], None],
        response_cache: XdsResponseCache,
    ) -> None:
        self._context = context
        self._snapshots = snapshots
        self._watch = watch
        self._position_to_serve = position_if_ready
        self._on_nack = on_nack
        self._on_sent = on_sent
        self._on_ack_or_nack = on_ack_or_nack
        self._response_cache = response_cache
        self._subscribed_types: list[str] = []
        self._agent_resources: Resources = {}
        self._push_count = 0
        self._unacked_since_s: float | None = None
        self._opened_at_s = time.monotonic()
        self._end_reason = ""

    def end(self, reason: str) -> None:
        """Make `run` raise ConnectionAbortedError with this reason."""
        self._end_reason = reason
        self._watch.wake.set()

    async def run(self, first_request: DeltaDiscoveryRequest) -> None:
        """Serve until the agent disconnects. `first_request` is the request that was already read."""
        reader = asyncio.create_task(self._read(first_request))
        try:
            while True:
                await self._watch.wake.wait()
                self._watch.wake.clear()
                if self._end_reason:
                    raise ConnectionAbortedError(self._end_reason)
                if reader.done():
                    return reader.result()
                if self._watch.holding_back and not await self._accept():
                    continue
                snapshot = self._snapshots.get(self._watch.view_name)
                if snapshot is None:
                    raise PermissionError("this client's configuration was withdrawn")
                if not self._waits_for_ack:
                    await self._push(snapshot)
        finally:
            await cancel_and_wait(reader)

    @property
    def _waits_for_ack(self) -> bool:
        return self._unacked_since_s is not None and self._push_count % ACK_EVERY == 0

    async def _read(self, message: DeltaDiscoveryRequest) -> None:
        try:
            while message is not grpc.aio.EOF:
                self._handle_request(message)
                message = await self._context.read()
        finally:
            self._watch.wake.set()

    def _handle_request(self, message: DeltaDiscoveryRequest) -> None:
        request = read_request(message, Variant.DELTA)
        type_url = request.type_url
        if ASSIGNMENT not in self._subscribed_types:
            initial = {
                name: Resource(type_url, name, version, b"")
                for name, version in request.initial_versions.items()
            }
            self._agent_resources = {**self._agent_resources, type_url: initial}
            self._subscribed_types = list(self._agent_resources)
            self._watch.wake.set()
            return
        if request.nack_message is not None:
            self._on_nack(
                XdsNack(message=redact(request.nack_message), version="", rejected_version_by_name={}),
                type_url,
            )
        if request.nonce and self._unacked_since_s is not None:
            if self._waits_for_ack:
                self._watch.wake.set()
            self._on_ack_or_nack(type_url, time.monotonic() - self._unacked_since_s)
            self._unacked_since_s = None

    async def _accept(self) -> bool:
        """Start serving once the agent has subscribed and a suitable assignment exists."""
        is_ready = (
            ASSIGNMENT in self._subscribed_types and self._snapshots.get(self._watch.view_name) is not None
        )
        position = self._position_to_serve() if is_ready else None
        if position is None:
            return False
        self._snapshots.accept(self._watch)
        await self._context.send_initial_metadata(((SERVING_KEY, str(position)),))
        return True

    async def _push(self, snapshot: XdsSnapshot) -> None:
        due_at_s = max(self._snapshots.changed_at_s(self._watch.view_name), self._opened_at_s)
        nonce = "" if self._push_count % ACK_EVERY else str(self._push_count)
        responses = _delta_responses(self._subscribed_types, self._agent_resources, snapshot, nonce)
        self._agent_resources = snapshot.resources
        if not responses:
            return
        self._push_count += 1
        if nonce:
            self._unacked_since_s = time.monotonic()
        # Protobuf merges concatenated messages. Removed names have no type URL, so they are sent separately.
        joined = []
        for response in responses:
            content = self._response_cache.render(response, Variant.DELTA, with_ttl=False)
            if response.removed:
                await self._context.write(content)
            else:
                joined.append(content)
        await self._context.write(b"".join(joined))
        age_s = time.monotonic() - due_at_s
        for response in responses:
            self._on_sent(response, age_s)


def _delta_responses(
    type_urls: list[str], agent_resources: Resources, latest_snapshot: XdsSnapshot, nonce: str
) -> list[XdsResponse]:
    """Return a response for each type that differs, and then the marker. Return none if nothing differs."""
    responses = []
    version = str(latest_snapshot.position)
    resources = latest_snapshot.resources
    for type_url in type_urls:
        old, new = agent_resources.get(type_url), resources.get(type_url)
        if new is old or type_url == ASSIGNMENT:
            continue
        changed, removed = changed_resources(old or {}, new or {}), removed_names(old or {}, new or {})
        if changed or removed:
            updates, sorted_removed = tuple(changed.values()), tuple(sorted(removed))
            responses.append(
                XdsResponse(
                    type_url=type_url, nonce="", version=version, resources=updates, removed=sorted_removed
                )
            )
    marker = latest_snapshot.of(ASSIGNMENT)
    if responses or changed_resources(agent_resources.get(ASSIGNMENT, {}), marker):
        responses.append(
            XdsResponse(type_url=ASSIGNMENT, nonce=nonce, version=version, resources=(*marker.values(),))
        )
    return responses
