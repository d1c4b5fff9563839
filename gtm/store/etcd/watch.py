# SPDX-License-Identifier: Apache-2.0
"""One watch stream to one etcd member, delivered as whole revisions in order.

These rules prevent lost events. The header of the `created` response is ignored, because it has the current
revision while history is still unsent. Events are grouped by mod revision and never fragmented. Only a
progress notification for this watch counts as progress. The response to a progress *request* is broadcast to
all watches of a stream and may overtake one that is catching up (etcd-io/etcd#15220, fixed in 3.4.25), so it
serves only as a liveness check.

The watch starts one revision early and drops that revision. etcd 3.5 and 3.6 ignore progress requests while a
watch's start revision is in the future, and older releases lose a deletion at exactly the compacted revision.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable
from functools import partial
from itertools import groupby

import grpc
from etcd3 import etcdrpc
from etcd3.etcdrpc.kv_pb2 import Event

from gtm.model.errors import StoreUnavailable
from gtm.runtime.waiting import cancel_and_wait, until_tick_s
from gtm.store.etcd.channel import ATTEMPT_TIMEOUT_S, EtcdChannel, EtcdChannelPool, cancelled_from_outside
from gtm.store.etcd.error_codes import Compacted, EtcdErrorClass, classify_etcd_error
from gtm.store.protocol import RevisionBatch, StoreKeyChange

QUIET_S = 3.0
"""Seconds of silence after which a progress request checks that the member is alive."""

_WaitForResponse = Callable[[asyncio.Future[etcdrpc.WatchResponse], float], Awaitable[bool]]
_DELETED = 1  # mvccpb.Event.EventType.DELETE


class WatchBroken(Exception):
    """The stream ended. It can be reopened on this or another member."""


class WatchStalled(WatchBroken):
    """The member is healthy, but the stream delivered nothing in time. A large message may be under way."""


async def watch(
    pool: EtcdChannelPool,
    range_start: bytes,
    range_end: bytes,
    start_revision: int,
    strip_prefix_length: int,
    response_timeout_s: float = ATTEMPT_TIMEOUT_S,
    verify_member: Callable[[int, etcdrpc.ResponseHeader | None], Awaitable[None]] | None = None,
) -> AsyncGenerator[RevisionBatch]:
    """Yield a batch per revision from `start_revision` on, with `strip_prefix_length` characters removed
    from the front of keys.

    A healthy member gets `response_timeout_s` to send a response that is due. Raises Compacted if
    `start_revision` was compacted, WatchBroken if the stream ends or goes silent, and StoreUnavailable if it
    cannot connect. `verify_member` can raise to reject the endpoint, or a response by its header.
    """
    index = pool.preferred_index("watch")
    channel = pool.get_channel("watch", index)
    await channel.connect(ATTEMPT_TIMEOUT_S)
    if verify_member:
        await verify_member(index, None)
    stream = _EtcdWatchStream(channel, await pool.metadata())
    try:
        await stream.send(
            etcdrpc.WatchRequest(
                create_request=etcdrpc.WatchCreateRequest(
                    key=range_start,
                    range_end=range_end,
                    start_revision=max(1, start_revision - 1),
                    progress_notify=True,
                )
            )
        )
        async for response in _read_responses(
            stream, partial(pool.wait_for_response, index), max(response_timeout_s, ATTEMPT_TIMEOUT_S)
        ):
            if verify_member:
                await verify_member(index, response.header)
            pool.record_reachability(is_reachable=True)
            if response.canceled:
                _raise_for_cancellation(pool, response)
            for batch in _batches(response.events, strip_prefix_length):
                if batch.revision >= start_revision:
                    yield batch
            if not response.events and not response.created and response.watch_id >= 0:
                yield RevisionBatch((), response.header.revision)
    finally:
        await stream.close()


def _batches(events: Iterable[Event], strip_prefix_length: int) -> list[RevisionBatch]:
    """Group events by revision. Within a response they are already in revision order."""
    return [
        RevisionBatch(
            tuple(
                StoreKeyChange(
                    event.kv.key.decode("utf-8", "replace")[strip_prefix_length:],
                    None if event.type == _DELETED else event.kv.value,
                    revision,
                )
                for event in group
            ),
            revision,
        )
        for revision, group in groupby(events, key=lambda event: int(event.kv.mod_revision))
    ]


def _raise_for_cancellation(pool: EtcdChannelPool, response: etcdrpc.WatchResponse) -> None:
    if response.compact_revision:
        raise Compacted(f"history begins at revision {response.compact_revision}")
    if "permission" in response.cancel_reason or "auth" in response.cancel_reason:
        pool.drop_token()  # 3.4 also reports an expired token as "permission denied"
    raise WatchBroken(f"cancelled by etcd: {response.cancel_reason or 'no reason given'}")


async def _read_responses(
    stream: _EtcdWatchStream, wait_for_response: _WaitForResponse, response_timeout_s: float
) -> AsyncIterator[etcdrpc.WatchResponse]:
    """Yield responses while the member is alive. Raises WatchBroken."""
    while True:
        # A response is due: `created`, or the one to a progress request.
        is_healthy = await wait_for_response(stream.reading(), response_timeout_s)
        response = await stream.receive(0)
        if response is None:
            error_type = WatchStalled if is_healthy else WatchBroken
            raise error_type(f"{stream.endpoint}: the watch received no response in time")
        while response is not None:
            yield response
            # Round down to a common tick, so that all quiet watches send their requests in one wake-up.
            response = await stream.receive(QUIET_S * 2 / 3 + until_tick_s(QUIET_S / 3))
        await stream.send(etcdrpc.WatchRequest(progress_request=etcdrpc.WatchProgressRequest()))


class _EtcdWatchStream:
    """A bidirectional stream whose reads can time out without ending the call."""

    def __init__(self, channel: EtcdChannel, metadata: tuple[tuple[str, str], ...]) -> None:
        self.endpoint = channel.endpoint
        try:
            self._call = channel.watch(metadata=metadata)
        except grpc.aio.UsageError:
            raise WatchBroken(f"{self.endpoint}: the channel was closed") from None
        self._read: asyncio.Task[etcdrpc.WatchResponse] | None = None

    async def send(self, request: etcdrpc.WatchRequest) -> None:
        try:
            async with asyncio.timeout(ATTEMPT_TIMEOUT_S):
                await self._call.write(request)
        except TimeoutError:
            raise WatchBroken(f"{self.endpoint}: timed out sending a request") from None
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError) as error:
            raise self._translate_error(error) from error
        except asyncio.CancelledError:
            if cancelled_from_outside():
                raise
            raise WatchBroken(f"{self.endpoint}: connection closed") from None

    def reading(self) -> asyncio.Task[etcdrpc.WatchResponse]:
        if self._read is None:
            self._read = asyncio.ensure_future(self._call.read())
        return self._read

    async def receive(self, timeout_s: float) -> etcdrpc.WatchResponse | None:
        """Return the next response, or None on timeout. The read continues in the background."""
        read = self.reading()
        if not read.done():
            await asyncio.wait({read}, timeout=timeout_s)
        if not read.done():
            return None
        self._read = None
        if read.cancelled():
            raise WatchBroken(f"{self.endpoint}: connection closed")
        error = read.exception()
        if isinstance(error, grpc.aio.AioRpcError):
            raise self._translate_error(error) from error
        if error is not None:
            raise error
        if read.result() is grpc.aio.EOF:
            raise WatchBroken(f"{self.endpoint}: ended by etcd")
        return read.result()

    async def close(self) -> None:
        self._call.cancel()
        if self._read is not None:
            await cancel_and_wait(self._read)

    def _translate_error(self, error: Exception) -> Exception:
        if not isinstance(error, grpc.aio.AioRpcError):
            return WatchBroken(f"{self.endpoint}: connection closed")
        text = f"{self.endpoint}: {error.code().name}: {error.details()}"
        match classify_etcd_error(error.code(), error.details() or ""):
            case EtcdErrorClass.COMPACTED:
                return Compacted(text)
            case EtcdErrorClass.REFUSED | EtcdErrorClass.TOKEN:
                return StoreUnavailable(f"etcd rejected the watch: {text}")
            case _:
                return WatchBroken(text)
