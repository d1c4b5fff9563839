# SPDX-License-Identifier: Apache-2.0
"""Runs single health checks against one address, and tells the target's failures from local errors."""

import asyncio
import errno
import resource
import ssl
from collections import Counter
from collections.abc import Awaitable, Callable, Hashable
from contextlib import closing, suppress
from functools import lru_cache
from typing import NamedTuple, assert_never

import h11

from gtm.model.check_failure import CheckFailure, FailureKind
from gtm.model.document.health_check import MAX_BODY_BYTES, HealthCheck
from gtm.monitor.checks.allow_list import why_outside_allow_list
from gtm.monitor.checks.connection import CLIENT_CERTIFICATE_REQUIRED, Connection
from gtm.monitor.checks.deadline import TIMER_SLACK_S, StallMeter
from gtm.monitor.checks.handshake_window import HandshakeWindow
from gtm.monitor.checks.http import encode_request, request_head, send_request
from gtm.monitor.checks.local_errors import NO_DESCRIPTORS, raise_if_local, unexpected_errors_are_local
from gtm.monitor.checks.ping import check_ping
from gtm.monitor.checks.secret_files import SecretFiles
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.shared_failure import ConnectFailure
from gtm.monitor.checks.target import CheckFailedError, CheckTarget, LocalCheckError, closed_without_response
from gtm.monitor.checks.tls import TlsClient, TlsVersionAndCurveOffer
from gtm.monitor.checks.tls_chain import ServerChain
from gtm.monitor.checks.tls_expiry import SeenCertificates

USER_AGENT = "gtm-health-check"
BUSY_HANDSHAKES_PER_S = 50.0
"""Above this rate of TLS checks, a process keeps connections and resumes sessions."""
MAX_IDLE_CONNECTIONS = 8
"""For each address. Some servers tie up a worker process for each idle connection."""
_DESIRED_DESCRIPTORS = 65_536
_CONNECT_ERRORS = frozenset({errno.ECONNREFUSED, errno.EHOSTUNREACH, errno.ENETUNREACH, errno.ETIMEDOUT})
_FAILURES = {
    errno.ECONNREFUSED: "connect refused",
    errno.ECONNRESET: "connection reset",
    errno.EPIPE: "connection reset",
    errno.ENOTCONN: "connection reset",
    errno.EHOSTUNREACH: "no route to host",
    errno.ENETUNREACH: "network unreachable",
    errno.ETIMEDOUT: "connect timed out",
}
_WRONG_RESPONSE = "response lacks the expected data"
_TLS_ALERT = b"\x15"


class SharedCheckResources:
    """Holds what all checks of a process share."""

    def __init__(self, access_settings: CheckSettings, user_agent: str) -> None:
        self.settings = access_settings
        self.user_agent = user_agent
        self.secrets = SecretFiles(access_settings.secrets_dir)
        self.stalls = StallMeter()
        self.certificates = SeenCertificates()
        self.handshakes_per_s = 0.0
        # Hanging targets must leave descriptors for the process's store and listeners.
        self.free_connections = _raise_descriptor_limit() * 3 // 4
        self.reserved_connections = self.free_connections // 3
        """Kept connections leave this many free."""
        self.idle_connections = Counter[str]()
        """By address."""

    def may_keep_connection(self, address: str) -> bool:
        return (
            self.free_connections > self.reserved_connections
            and self.idle_connections[address] < MAX_IDLE_CONNECTIONS
        )


def request_identity(target: CheckTarget, address: str) -> Hashable:
    """Return a value that is equal for checks that send the same request and evaluate it in the same way.

    It covers every field of the check, and so its secrets and TLS settings, except `rise` and `fall`.
    """
    check = target.check
    sends_name = check.uses_tls or check.protocol not in {"TCP", "ICMP"}
    fields = (value for name, value in vars(check).items() if name not in {"rise", "fall", "host", "port"})
    name = _authority(target) if sends_name else ""
    return address, target.port, name, target.sidecar_tls, target.rejection, *fields


def timeout_reason(check: HealthCheck) -> str:
    detail = " without the expected data" if check.protocol == "TCP" and check.expect_bytes else ""
    return CheckFailure(f"timeout after {check.timeout:g}s{detail}", FailureKind.NO_RESPONSE)


class AddressChecker:
    """The checks of one IP address of a target. The caller must call `close`.

    `on_connection` gets the loop's time whenever the address accepts a connection.
    """

    def __init__(
        self,
        shared_state: SharedCheckResources,
        target: CheckTarget,
        address: str,
        on_connection: Callable[[float], None] = lambda _: None,
        handshakes: HandshakeWindow | None = None,
    ) -> None:
        self._on_connection = on_connection
        self._handshakes = handshakes or HandshakeWindow()
        self._checker = shared_state
        self._check = target.check
        self._address = address
        self._port = target.port
        self._forbidden_reason = target.rejection or why_outside_allow_list(
            address, shared_state.settings.allowed_networks
        )
        self._authority = _authority(target)
        host = _host_of(self._authority)
        self._tls = (
            TlsClient(target.check, host, shared_state.secrets, self._record_chain)
            if target.check.uses_tls
            else None
        )
        self._handshakes_per_s = 1 / target.check.interval if self._tls else 0.0
        shared_state.handshakes_per_s += self._handshakes_per_s
        self._tcp_response = bytearray()
        self._idle_connection: Connection | None = None
        self._sidecar_tls = None if self._tls else target.sidecar_tls
        self._uses_sidecar_tls = self._may_need_other_transport = False
        self._has_timed_out = False
        self.last_response = HttpResult(None)
        """The head of the latest HTTP response."""
        self.connect_failure: ConnectFailure | None = None
        """Set if the latest check failed because it got no TCP connection."""
        self.fails_only_min_validity = False
        """Whether the latest check passed, except for `tls.minValidity`."""
        self._connecting: tuple[Connection, float] | None = None
        """The connection that is being opened, and since when."""
        self._request: tuple[list[tuple[str, str]], bool, bytes] | None = None

    @property
    def uses_tls(self) -> bool:
        return self._tls is not None

    def close(self) -> None:
        """Close the kept connection, and stop counting this address towards the rate of handshakes."""
        self._close_idle_connection()
        self._checker.certificates.forget(self)
        self._checker.handshakes_per_s -= self._handshakes_per_s

    async def run(self) -> str | None:
        """Return None if the check passes, or else the reason. Raises LocalCheckError."""
        if self._forbidden_reason:
            raise LocalCheckError(self._forbidden_reason)
        with unexpected_errors_are_local():
            failure = await self._run()
        expiry = self._tls.min_validity_failure() if self._tls and failure is None else None
        self.fails_only_min_validity = expiry is not None
        return failure or expiry

    def _record_chain(self, chain: ServerChain | None, server_name: str) -> None:
        host = "" if server_name == self._address else server_name
        self._checker.certificates.record(self, chain, self._address, host, self._check.interval)

    async def _run(self) -> str | None:
        if self._sidecar_tls:
            return await self._run_behind_sidecar()
        # Servers and firewalls drop idle connections, so only a new connection can fail a check.
        if self._idle_connection and self._tls and self._is_busy and self._tls.is_fresh():
            with suppress(LocalCheckError):
                if await self._attempt(self._check_idle_connection) is None:
                    return None
        self._close_idle_connection()
        return await self._attempt(self._connect_and_check)

    async def _run_behind_sidecar(self) -> str | None:
        """A policy can turn the sidecar's mutual TLS on or off at any time, and that must fail no check."""
        reason = await self._attempt(self._check_behind_sidecar)
        if reason is not None and self._may_need_other_transport:
            self._uses_sidecar_tls = not self._uses_sidecar_tls
            other_reason = await self._attempt(self._check_behind_sidecar)
            if other_reason is None or not self._may_need_other_transport:
                return other_reason
            self._uses_sidecar_tls = not self._uses_sidecar_tls
        return reason

    async def _check_behind_sidecar(self, request_headers: list[tuple[str, str]]) -> None:
        self._may_need_other_transport = False
        with closing(Connection(self._address, self._port)) as connection:
            await self._connect(connection)
            if self._sidecar_tls and self._uses_sidecar_tls:
                self._may_need_other_transport = True
                await connection.start_tls(self._sidecar_tls(), self._address, None)
                self._may_need_other_transport = False
                await self._exchange(connection, request_headers)
                return
            # A sidecar closes the connection once it gets plaintext. Only a silent check times out instead.
            may_be_rejected = self._check.protocol == "TCP" and not self._check.send_bytes
            try:
                await self._exchange(connection, request_headers)
            except (CheckFailedError, ConnectionError):
                may_be_rejected = True
                raise
            finally:
                self._may_need_other_transport = may_be_rejected and connection.first_byte in {
                    b"",
                    _TLS_ALERT,
                }

    @property
    def _is_busy(self) -> bool:
        return self._checker.handshakes_per_s > BUSY_HANDSHAKES_PER_S

    def _close_idle_connection(self) -> None:
        if self._idle_connection:
            self._idle_connection.close()
            self._idle_connection = None
            self._checker.free_connections += 1
            self._checker.idle_connections[self._address] -= 1
            if not self._checker.idle_connections[self._address]:
                del self._checker.idle_connections[self._address]

    async def _connect(self, connection: Connection) -> None:
        loop = asyncio.get_running_loop()
        self._connecting = connection, loop.time()
        try:
            await connection.connect()
        except (ConnectionResetError, BrokenPipeError):  # the server accepted the connection first
            self._on_connection(loop.time())
            raise
        self._connecting = None
        self._on_connection(loop.time())

    def _is_connection_overdue(self) -> bool:
        if self._connecting is None:
            return False
        connection, started_at = self._connecting
        waited_s = asyncio.get_running_loop().time() - started_at
        return waited_s >= self._check.timeout - TIMER_SLACK_S and not connection.is_connected()

    async def _handshake(
        self, tls: TlsClient, connection: Connection, offer: TlsVersionAndCurveOffer, *, is_busy: bool
    ) -> None:
        loop = asyncio.get_running_loop()
        self._handshakes.start_handshake(self, loop.time())
        try:
            await tls.handshake(connection, offer, is_handshake_rate_high=is_busy)
            self._handshakes.finish_handshake(self, loop.time(), self._check.timeout)
        finally:
            self._handshakes.leave(self)

    async def _attempt(self, send_check: Callable[[list[tuple[str, str]]], Awaitable[None]]) -> str | None:
        checker = self._checker
        if checker.free_connections <= 0:
            raise LocalCheckError(NO_DESCRIPTORS)
        headers = self._headers()
        long_stalls_before = checker.stalls.long_stalls
        checker.free_connections -= 1
        self.connect_failure = connect_failure = None
        try:
            async with checker.stalls.timeout(self._check.timeout, self._is_connection_overdue):
                await send_check(headers)
        except CheckFailedError as error:
            reason: str = error.failure
        except OSError as error:
            self._has_timed_out = isinstance(error, TimeoutError)
            if isinstance(error, TimeoutError) and error.errno is None:
                if self._tcp_response:  # It has no end, so the wrong response also ends in a timeout.
                    return _WRONG_RESPONSE
                reason = timeout_reason(self._check)
                if self._connecting:
                    self.connect_failure = ConnectFailure(self._connecting[1], reason, self._check.timeout)
                return reason
            reason = _failure_reason(error)
            if self._connecting and error.errno in _CONNECT_ERRORS:
                connect_failure = ConnectFailure(self._connecting[1], reason)
        else:
            return None
        finally:
            checker.free_connections += 1
            self._tcp_response.clear()
            self._connecting = None
        if checker.stalls.long_stalls != long_stalls_before:
            raise LocalCheckError("the process stalled during the check")
        self.connect_failure = connect_failure
        return reason

    def _headers(self) -> list[tuple[str, str]]:
        read = self._checker.secrets.read
        headers = []
        for header in self._check.headers:
            if header.value_file:
                headers.append((header.name, header.prefix + read(header.value_file)))
            else:
                headers.append((header.name, header.value or ""))
        if not any(name.lower() == "user-agent" for name, _ in headers):
            headers.append(("User-Agent", self._checker.user_agent))
        return headers

    async def _connect_and_check(self, request_headers: list[tuple[str, str]]) -> None:
        if self._check.protocol == "ICMP":
            await check_ping(self._address)
            return
        if self._tls is None:
            with closing(Connection(self._address, self._port)) as connection:
                await self._connect(connection)
                await self._exchange(connection, request_headers)
            return
        checker, is_busy = self._checker, self._is_busy
        offers = self._tls.offers(is_handshake_rate_high=is_busy)
        for offer in offers:
            connection = Connection(self._address, self._port)
            try:
                await self._connect(connection)
                try:
                    await self._handshake(self._tls, connection, offer, is_busy=is_busy)
                except (ssl.SSLError, ConnectionError):
                    if offer is offers[-1]:
                        raise
                    continue
                may_keep = is_busy and checker.may_keep_connection(self._address)
                try:
                    is_open = await self._exchange(connection, request_headers, keep_alive=may_keep)
                    if is_open and checker.may_keep_connection(self._address):
                        connection.pause()
                        self._idle_connection = connection
                        checker.free_connections -= 1
                        checker.idle_connections[self._address] += 1
                finally:
                    self._tls.finish(save_session=self._idle_connection is None)
                return
            finally:
                if connection is not self._idle_connection:
                    connection.close()

    async def _check_idle_connection(self, request_headers: list[tuple[str, str]]) -> None:
        # A server that has closed its listener may still serve its old connections.
        with closing(Connection(self._address, self._port)) as new_connection:
            await self._connect(new_connection)
        self._handshakes.leave(self)
        if self._idle_connection and await self._exchange(
            self._idle_connection, request_headers, keep_alive=True
        ):
            self._idle_connection.pause()
        else:
            self._close_idle_connection()

    async def _exchange(
        self, connection: Connection, request_headers: list[tuple[str, str]], *, keep_alive: bool = False
    ) -> bool:
        """Run the protocol's request, and return whether the connection can be kept."""
        try:
            match self._check.protocol:
                case "HTTP" | "HTTPS":
                    request = self._prepared_request(request_headers, keep_alive=keep_alive)
                    return await send_request(
                        connection, self._check, request, keep_alive=keep_alive, on_head=self._record_head
                    )
                case "GRPC":
                    from gtm.monitor.checks.grpc_health import check_grpc  # slow to import

                    await check_grpc(connection, self._check, self._authority, request_headers)
                case "TCP":
                    await _check_tcp(connection, self._check, self._tcp_response)
                case "ICMP":
                    raise LocalCheckError("an ICMP check has no connection")
                case unknown:
                    assert_never(unknown)
        except (ValueError, LookupError, AssertionError, OverflowError) as error:
            if not connection.has_received:
                raise
            # A parser's error may quote the response, so only its type is shown.
            raise CheckFailedError(f"unreadable response: {type(error).__name__}") from None
        return False

    def _prepared_request(self, headers: list[tuple[str, str]], *, keep_alive: bool) -> bytes:
        if self._request is None or self._request[0] != headers or self._request[1] != keep_alive:
            request = encode_request(self._check, self._authority, headers, keep_alive=keep_alive)
            self._request = headers, keep_alive, request
        return self._request[2]

    def _record_head(self, head: h11.Response) -> None:
        self.last_response = _result_of(head)


class HttpResult(NamedTuple):
    """The status and the lower-case header names of a response. Without one, `failure` says why."""

    status: int | None
    header_names: frozenset[bytes] = frozenset()
    failure: str = ""
    is_timeout: bool = False
    demands_client_certificate: bool = False
    is_certificate_expired: bool | None = None
    """None unless the server has presented a certificate that is valid or has expired."""


def _result_of(head: h11.Response) -> HttpResult:
    return _interned_result(head.status_code, tuple([name for name, _ in head.headers.raw_items()]))


@lru_cache(maxsize=256)
def _interned_result(status: int, header_names: tuple[bytes, ...]) -> HttpResult:
    """Thousands of checks keep their last result, and most of those are equal."""
    return HttpResult(status, frozenset(name.lower() for name in header_names))


class HttpRequester(AddressChecker):
    """Makes a check's request for a caller that evaluates the response. It keeps no connection open."""

    async def request(self) -> HttpResult:
        """Raises LocalCheckError."""
        self._has_timed_out = False
        failure = await self.run()
        if failure is None:
            is_expired = self._tls.is_certificate_expired() if self._tls else None
            return self.last_response._replace(is_certificate_expired=is_expired)
        return HttpResult(
            None,
            failure=str(failure),
            is_timeout=self._has_timed_out,
            demands_client_certificate=failure == CLIENT_CERTIFICATE_REQUIRED,
        )

    async def _exchange(
        self, connection: Connection, request_headers: list[tuple[str, str]], *, keep_alive: bool = False
    ) -> bool:
        del keep_alive
        head, _ = await request_head(
            connection, self._check, self._authority, request_headers, keep_alive=False
        )
        self._record_head(head)
        return False


async def _check_tcp(connection: Connection, check: HealthCheck, received: bytearray) -> None:
    """Send the request, and read until the expected bytes arrive. Raises CheckFailedError or OSError."""
    await connection.send(check.send_bytes)
    expected = check.expect_bytes
    if not expected:
        return
    # A server that rejects a request resets the connection if it has not read all of it.
    with suppress(ConnectionResetError):
        while len(received) < MAX_BODY_BYTES and (data := await connection.receive()):
            start = max(0, len(received) - len(expected))
            received += data
            if received.find(expected, start, MAX_BODY_BYTES) >= 0:
                return
    raise CheckFailedError(_WRONG_RESPONSE) if received else closed_without_response()


def _authority(target: CheckTarget) -> str:
    if target.check.host:
        return target.check.host
    if target.default_host_header and not target.default_host_header.startswith("*"):
        return target.default_host_header
    host = f"[{target.host}]" if ":" in target.host else target.host.rstrip(".")
    return host if target.port == (443 if target.check.uses_tls else 80) else f"{host}:{target.port}"


def _host_of(authority: str) -> str:
    return authority[1:].partition("]")[0] if authority.startswith("[") else authority.partition(":")[0]


def _failure_reason(error: OSError) -> str:
    """Describe the target's failure. Raises LocalCheckError if the error is not the target's."""
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError | ssl.SSLSyscallError):
        return "TLS: connection closed"
    if isinstance(error, ssl.SSLError):
        name = getattr(error, "reason", None) or "error"
        if name in {"WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"}:
            return "not a TLS response"
        return f"TLS: {name.lower().replace('_', ' ')}"
    raise_if_local(error)
    if reason := _FAILURES.get(error.errno or 0):
        return CheckFailure(reason, FailureKind.NO_RESPONSE)
    return error.strerror or type(error).__name__


def _raise_descriptor_limit() -> int:
    """Raise the soft limit on open files, which is often only 1,024, and return it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    desired_limit = (
        _DESIRED_DESCRIPTORS if hard == resource.RLIM_INFINITY else min(hard, _DESIRED_DESCRIPTORS)
    )
    if 0 <= soft < desired_limit:
        with suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (desired_limit, hard))
            return desired_limit
        return soft
    return desired_limit
