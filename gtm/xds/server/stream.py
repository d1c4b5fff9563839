# SPDX-License-Identifier: Apache-2.0
"""Runs one xDS stream: reads requests and writes the responses that `ordering` selects. IO.

Snapshots are not queued. After each write, the stream is compared with the latest snapshot, so a slow client
is at most one response behind.
"""

import asyncio
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

import grpc

from gtm.model.ids import Position
from gtm.xds.protocol.ack_timeout import handle_ack_timeout, stop_waiting_for_ack
from gtm.xds.protocol.client_status import ClientStatus, redact, stream_client_status
from gtm.xds.protocol.messages import JOINED_FEATURE, SERVING_KEY, NodeInfo, read_request
from gtm.xds.protocol.ordering import (
    XdsStreamState,
    closing_marker,
    handle_stream_request,
    may_need_response,
    next_response,
)
from gtm.xds.protocol.subscription import AckResult, Variant, XdsNack, XdsResponse, XdsSubscription
from gtm.xds.protocol.ttl import HEARTBEATS_PER_TTL, has_ttl_in_flight, heartbeat, shortest_ttl_s
from gtm.xds.server._handshake_log import HandshakeLog
from gtm.xds.server._socket_options import SocketOptions
from gtm.xds.server.response_cache import XdsResponseCache
from gtm.xds.server.snapshot_cache import SnapshotCache, SnapshotWatch

ACK_WAIT_S = 0.25
"""How long an update waits for the ACK of the previous response. The wait batches updates for busy clients,
and barely delays clients that never ACK."""


class XdsStream:
    """Serves one stream: ADS, or a single type if `stream_type_url` is set.

    `run` returns when the client has finished, and raises WireError for an invalid request.
    """

    def __init__(
        self,
        grpc_context: Any,
        variant: Variant,
        snapshots: SnapshotCache,
        watch: SnapshotWatch,
        *,
        stream_id: str,
        node: NodeInfo,
        stream_type_url: str,
        position_if_ready: Callable[[], Position | None],
        on_status: Callable[[], None],
        on_nack: Callable[[XdsNack, str], None],
        on_sent: Callable[[XdsResponse, float], None],
        on_ack_or_nack: Callable[[str, float], None],
        on_heartbeat: Callable[[str], None],
        on_ack_timeout: Callable[[str], None],
        response_cache: XdsResponseCache,
        ack_timeout_s: float,
    ) -> None:
        self._context = grpc_context
        self._variant = variant
        self._snapshots = snapshots
        self._watch = watch
        self._stream_id = stream_id
        self._stream_type_url = stream_type_url
        self._position_to_serve = position_if_ready
        self._on_status = on_status
        self._on_nack = on_nack
        self._on_sent = on_sent
        self._on_ack_or_nack = on_ack_or_nack
        self._on_heartbeat = on_heartbeat
        self._on_ack_timeout = on_ack_timeout
        self._response_cache = response_cache
        self._ack_timeout_s = ack_timeout_s
        self._with_ttl = node.understands_ttl(variant)
        self._joins_marker = variant is Variant.DELTA and JOINED_FEATURE in node.client_features
        self._next_heartbeat_at_s: float | None = None
        self._written_at_s: dict[str, float] = {}
        self._timed_out_at_s: dict[str, float] = {}
        self._requested_at_s: dict[str, float] = {}
        self._state = XdsStreamState(variant=variant, client_kind=node.client_kind)
        self._handshake_log = HandshakeLog(variant, node.extensions)
        self._socket_options = SocketOptions(variant, node.extensions)
        self._response_count = 0
        self._end_reason = ""
        self._reported_state: XdsStreamState | None = None

    @property
    def state(self) -> XdsStreamState:
        """The stream's subscriptions, with the resources that were sent and ACKed."""
        return self._state

    @property
    def status(self) -> ClientStatus:
        snapshot, _ = self._snapshots.get_indexed(self._watch.view_name)
        status = stream_client_status(self._state, snapshot, connected=True)
        return replace(status, logs_handshakes=self._handshake_log.is_enabled, bbr=self._socket_options.bbr)

    def end(self, reason: str) -> None:
        """Make `run` raise ConnectionAbortedError with this reason."""
        self._end_reason = reason
        self._watch.wake.set()

    async def run(self, first_request: Any) -> None:
        """Serve until the client half-closes or disconnects.

        `first_request` is the request that was already read.

        Raises PermissionError if the view is withdrawn.
        """
        reader = asyncio.create_task(self._read(first_request), name=f"xds-read-{self._stream_id}")
        finished = False
        try:
            while not finished:
                await self._wait_for_work()
                self._watch.wake.clear()
                if self._end_reason:
                    raise ConnectionAbortedError(self._end_reason)
                if reader.done():
                    reader.result()
                    finished = True  # still respond to the last request
                self._handle_timeouts()
                if self._watch.holding_back and not await self._accept():
                    continue
                if self._snapshots.get(self._watch.view_name) is None:
                    raise PermissionError("this client's configuration was withdrawn")
                await self._write()
                await self._keep_alive()
                if self._state is not self._reported_state:
                    self._report()
        finally:
            reader.cancel()
            await asyncio.gather(reader, return_exceptions=True)

    async def _wait_for_work(self) -> None:
        """Wait until there is work to do, a heartbeat is due or an ACK is overdue."""
        deadlines_s = [at_s for at_s, _, _ in self._ack_deadlines()]
        if self._next_heartbeat_at_s is not None:
            deadlines_s.append(self._next_heartbeat_at_s)
        try:
            async with asyncio.timeout_at(min(deadlines_s, default=None)):
                await self._watch.wake.wait()
        except TimeoutError:
            pass

    def _ack_deadlines(self) -> Iterator[tuple[float, str, Callable[[XdsSubscription], XdsSubscription]]]:
        """Yield the deadline, type URL and timeout action of each wait for an ACK."""
        snapshot, _ = self._snapshots.get_indexed(self._watch.view_name)
        for type_url, subscription in self._state.subscriptions_by_type.items():
            if subscription.unacked_responses and not subscription.is_unresponsive:
                since_s = self._written_at_s[subscription.unacked_responses[0].nonce]
                yield (
                    max(since_s, self._timed_out_at_s.get(type_url, 0.0)) + self._ack_timeout_s,
                    type_url,
                    handle_ack_timeout,
                )
            if (
                subscription.is_waiting_for_ack
                and snapshot is not None
                and not subscription.is_fully_sent(snapshot.of(type_url))
            ):
                yield self._written_at_s[subscription.last_nonce] + ACK_WAIT_S, type_url, stop_waiting_for_ack

    def _handle_timeouts(self) -> None:
        now_s = time.monotonic()
        for deadline_s, type_url, on_timeout in list(self._ack_deadlines()):
            if deadline_s > now_s:
                continue
            self._state = self._state.with_subscription(
                on_timeout(self._state.subscriptions_by_type[type_url])
            )
            if on_timeout is handle_ack_timeout:
                self._timed_out_at_s[type_url] = self._requested_at_s[type_url] = now_s
                self._on_ack_timeout(type_url)

    async def _keep_alive(self) -> None:
        """Send heartbeats at the interval that the shortest TTL requires."""
        ttl_s = shortest_ttl_s(self._state) if self._with_ttl else None
        now_s = asyncio.get_running_loop().time()
        if ttl_s is None:
            self._next_heartbeat_at_s = None
            return
        if self._next_heartbeat_at_s is not None and now_s >= self._next_heartbeat_at_s:
            self._next_heartbeat_at_s = None
            for type_url in self._state.subscriptions_by_type:
                await self._send_heartbeat(type_url)
        if self._next_heartbeat_at_s is None:
            self._next_heartbeat_at_s = now_s + ttl_s / HEARTBEATS_PER_TTL

    async def _send_heartbeat(self, type_url: str) -> None:
        self._state, response = heartbeat(
            self._state, type_url, f"{self._stream_id}.{self._response_count + 1}"
        )
        if response is not None:
            self._response_count += 1
            await self._send(response, self._response_cache.render(response, self._variant, with_ttl=True))
            self._on_heartbeat(type_url)

    async def _read(self, request_message: Any) -> None:
        """Handle requests as they arrive. Most are ACKs that need no response."""
        try:
            while request_message is not grpc.aio.EOF:
                self._handle_request(request_message)
                request_message = await self._context.read()
        finally:
            self._watch.wake.set()

    def _handle_request(self, request_message: Any) -> None:
        request = read_request(request_message, self._variant, self._stream_type_url)
        request, self._state = self._socket_options.read(request, self._state)
        request = self._handshake_log.read(request)
        before = self._state.subscriptions_by_type.get(request.type_url)
        starts_ttl = self._with_ttl and has_ttl_in_flight(self._state, request.type_url)
        self._state, ack_result = handle_stream_request(self._state, request)
        if (
            before is None
            or self._state.subscriptions_by_type[request.type_url].names_to_resend - before.names_to_resend
        ):
            self._requested_at_s[request.type_url] = time.monotonic()
        if ack_result is not AckResult.NONE:
            self._on_ack_or_nack(request.type_url, time.monotonic() - self._written_at_s[request.nonce])
        if ack_result is AckResult.NACK:
            self._record_nack(request.type_url)
        snapshot, _ = self._snapshots.get_indexed(self._watch.view_name)
        if (
            self._watch.holding_back
            or snapshot is None
            or may_need_response(self._state, snapshot)
            or starts_ttl
        ):
            self._watch.wake.set()
        else:
            self._report()

    def _record_nack(self, type_url: str) -> None:
        subscription = self._state.subscriptions_by_type[type_url]
        nack = subscription.unresolved_nack
        assert nack is not None
        redacted = XdsNack(
            message=redact(nack.message),
            version=nack.version,
            rejected_version_by_name=nack.rejected_version_by_name,
        )
        self._state = self._state.with_subscription(subscription.with_nack(redacted))
        self._on_nack(redacted, type_url)
        self._report()  # report now, because the next NACK of this type replaces this one

    async def _accept(self) -> bool:
        """Start serving if a suitable snapshot exists, and notify the client with the initial metadata."""
        snapshot, _ = self._snapshots.get_indexed(self._watch.view_name)
        position = self._position_to_serve() if snapshot is not None else None
        if position is None:
            return False
        self._snapshots.accept(self._watch)
        await self._context.send_initial_metadata(((SERVING_KEY, str(position)),))
        return True

    async def _write(self) -> None:
        """Send all due responses, building each one from the latest snapshot."""
        while True:
            snapshot, changed_at_s = self._snapshots.get_indexed(self._watch.view_name)
            if snapshot is None:
                return
            nonce = f"{self._stream_id}.{self._response_count + 1}"
            self._state, response = next_response(self._state, snapshot, nonce)
            if response is None:
                return
            self._response_count += 1
            marker = None
            if self._joins_marker:
                self._state, marker = closing_marker(self._state, snapshot, response)
            sent = (response, marker) if marker else (response,)
            # Protobuf merges concatenated messages, and the last type URL wins.
            parts = (
                self._response_cache.render(
                    self._socket_options.add_to(self._handshake_log.add_to(sent_response)),
                    self._variant,
                    with_ttl=self._with_ttl,
                )
                for sent_response in sent
            )
            await self._send(response, b"".join(parts))
            for sent_response in sent:
                due_at_s = max(changed_at_s, self._requested_at_s[sent_response.type_url])
                self._on_sent(sent_response, self._written_at_s[nonce] - due_at_s)

    async def _send(self, response: XdsResponse, serialised_response: bytes) -> None:
        in_flight_nonces = {
            pending.nonce
            for subscription in self._state.subscriptions_by_type.values()
            for pending in subscription.unacked_responses
        }
        self._written_at_s = {
            nonce: at_s for nonce, at_s in self._written_at_s.items() if nonce in in_flight_nonces
        }
        # Record the time twice: the ACK can arrive before the write returns, and a write can be slow.
        self._written_at_s[response.nonce] = time.monotonic()
        await self._context.write(serialised_response)
        self._written_at_s[response.nonce] = time.monotonic()

    def _report(self) -> None:
        self._reported_state = self._state
        self._on_status()
