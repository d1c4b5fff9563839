# SPDX-License-Identifier: Apache-2.0
"""Fetches SVIDs from a SPIFFE Workload API server, such as SPIRE, and writes them to directories.

This is the client of `FetchX509SVID` (SPIFFE Workload API sections 5 and 6), which returns only the SVIDs
that this process is entitled to. The rest of gtm always reads SVIDs from files.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol, cast

import grpc
import grpc.aio
import structlog
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_der_private_key,
)
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from gtm.identity.ca.authority import write_identity
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.svid import load_certificate
from gtm.model.errors import ConfigError, WireError
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import cancel_and_wait

log = structlog.get_logger()

METHOD = "/SpiffeWorkloadAPI/FetchX509SVID"
HEADER = (("workload.spiffe.io", "true"),)
"""Protects against server-side request forgery (SPIFFE Workload Endpoint section 4.2)."""
RETRY_S = 1.0
_EXPIRED_WAIT_S = 5.0
MAX_RETRY_S = 30.0

OwnSvidSelector = Callable[[SpiffeId], bool]


class _Svid(Protocol):
    spiffe_id: str
    x509_svid: bytes
    x509_svid_key: bytes
    bundle: bytes


class _X509SvidResponse(Protocol):
    svids: Sequence[_Svid]


def _response_type() -> Callable[[bytes], _X509SvidResponse]:
    """Build a parser for the fields of `X509SVIDResponse` (workload.proto) that this module reads."""
    file = descriptor_pb2.FileDescriptorProto(name="gtm/workload.proto", syntax="proto3")
    svid = file.message_type.add(name="X509SVID")
    response = file.message_type.add(name="X509SVIDResponse")
    for number, name in enumerate(("spiffe_id", "x509_svid", "x509_svid_key", "bundle"), start=1):
        svid_field = svid.field.add(name=name, number=number, label=1)
        svid_field.type = svid_field.TYPE_STRING if number == 1 else svid_field.TYPE_BYTES
    response.field.add(name="svids", number=1, label=3, type=11, type_name=".X509SVID")
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    message_class = message_factory.GetMessageClass(pool.FindMessageTypeByName("X509SVIDResponse"))
    return cast("Callable[[bytes], _X509SvidResponse]", message_class.FromString)


_PARSE = _response_type()


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadSvid:
    """An SVID from the Workload API, converted to PEM."""

    spiffe_id: SpiffeId
    chain_pem: bytes
    key_pem: bytes = field(repr=False)
    bundle_pem: bytes


class WorkloadSource:
    """Keeps each directory updated with the first matching SVID from one Workload API socket."""

    def __init__(
        self, socket: Path, matchers_by_directory: Mapping[Path, OwnSvidSelector], timeout_s: float = 30.0
    ) -> None:
        self._socket = socket
        self._matchers = matchers_by_directory
        self._timeout_s = timeout_s
        self._written: dict[Path, WorkloadSvid] = {}
        self._complete = asyncio.Event()
        self._failure_reason = "no response"

    async def wait_for_svids(self) -> None:
        """Wait until every directory has a valid SVID, from an earlier run or from the socket.

        Raises ConfigError with the reason after `timeout_s`. If an earlier run left expired SVIDs, the wait
        is short and never fails, so that the process can serve its saved state.
        """
        if all(map(_has_valid_svid, self._matchers)):
            return
        has_saved = all(_has_valid_svid(directory, allow_expired=True) for directory in self._matchers)
        stream_task = asyncio.create_task(self.run())
        try:
            async with asyncio.timeout(
                min(self._timeout_s, _EXPIRED_WAIT_S) if has_saved else self._timeout_s
            ):
                await self._complete.wait()
        except TimeoutError as error:
            if has_saved:
                return
            message = f"{self._socket}: no identity within {self._timeout_s:g} s: {self._failure_reason}"
            raise ConfigError([message]) from error
        finally:
            await cancel_and_wait(stream_task)

    async def run(self) -> None:
        """Write each renewed SVID until cancelled. The files are kept while the socket is unavailable."""
        backoff = Backoff(first_delay_s=RETRY_S, max_delay_s=MAX_RETRY_S)
        while True:
            try:
                async for svids in fetch_svids(self._socket):
                    backoff.reset()
                    self._write_svids(svids)
                self._failure_reason = "the server closed the stream"
            except grpc.aio.AioRpcError as error:
                self._failure_reason = f"{error.code().name}: {error.details()}"
            except WireError as error:
                self._failure_reason = str(error)
            log.warning("workload_api_lost", socket=str(self._socket), reason=self._failure_reason)
            await backoff.wait()

    def _write_svids(self, svids: Sequence[WorkloadSvid]) -> None:
        for directory, matches in self._matchers.items():
            chosen = next((svid for svid in svids if matches(svid.spiffe_id)), None)
            if chosen is None:
                received = ", ".join(str(svid.spiffe_id) for svid in svids) or "none"
                self._failure_reason = (
                    f"no identity for {directory.name} among the SVIDs received ({received})"
                )
                log.error("workload_identity_missing", folder=str(directory), given=received)
            elif chosen != self._written.get(directory):
                try:
                    write_identity(directory, chosen)
                except ConfigError as error:
                    self._failure_reason = "; ".join(error.faults)
                    log.warning("workload_identity_not_written", faults=error.faults)
                    continue
                self._written[directory] = chosen
                log.info("workload_identity_written", folder=str(directory), spiffe_id=str(chosen.spiffe_id))
        if self._written.keys() == self._matchers.keys():
            self._complete.set()


def own_svid_selector(*kinds: str, required_identity_name: str = "") -> OwnSvidSelector:
    """Return a matcher for gtm SPIFFE IDs of these kinds, optionally limited to one name."""

    def matches(spiffe_id: SpiffeId) -> bool:
        role = spiffe_id.role()
        return role is not None and role[0] in kinds and required_identity_name in ("", role[1])

    return matches


def _has_valid_svid(directory: Path, *, allow_expired: bool = False) -> bool:
    try:
        IdentityFiles(directory, allow_expired=allow_expired).current()
    except ConfigError:
        return False
    return True


async def fetch_svids(socket: Path) -> AsyncIterator[list[WorkloadSvid]]:
    """Yield the complete list of this process's SVIDs whenever one of them changes.

    Raises AioRpcError if the stream fails (PERMISSION_DENIED means that the process has no SVID), and
    WireError for a malformed response.
    """
    async with grpc.aio.insecure_channel(f"unix:{socket}") as channel:
        call = channel.unary_stream(METHOD, request_serializer=bytes, response_deserializer=_PARSE)
        async for response in call(b"", metadata=HEADER):
            yield [_convert_svid(svid) for svid in response.svids]


def _convert_svid(svid: _Svid) -> WorkloadSvid:
    try:
        key = load_der_private_key(svid.x509_svid_key, password=None)
    except (ValueError, TypeError) as error:
        raise WireError(f"{svid.spiffe_id[:80]}: its private key can't be read") from error
    return WorkloadSvid(
        spiffe_id=SpiffeId.parse(svid.spiffe_id),
        chain_pem=_to_pem(svid.x509_svid),
        key_pem=key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
        bundle_pem=_to_pem(svid.bundle),
    )


def _to_pem(chain_der: bytes) -> bytes:
    pem = b""
    while chain_der:
        size = _der_size(chain_der)
        pem += load_certificate(chain_der[:size]).public_bytes(Encoding.PEM)
        chain_der = chain_der[size:]
    return pem


def _der_size(data: bytes) -> int:
    """Return the size in bytes of the first DER value, including its header (X.690 section 8.1.3)."""
    if len(data) < 2:
        raise WireError("a certificate is truncated")
    length_byte = data[1]
    if length_byte < 0x80:
        return 2 + length_byte
    count = length_byte & 0x7F
    return 2 + count + int.from_bytes(data[2 : 2 + count])
