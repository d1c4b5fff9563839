# SPDX-License-Identifier: Apache-2.0
"""Network health checks. An HTTP probe passes if `GET /.gtm/ready` returns 200.

Mutual TLS probes reuse their connection and verify the peer's SPIFFE ID on each handshake. Public listeners
get a new connection each time, with unverified TLS or plaintext. External load balancers get a TCP check.
"""

import asyncio
import ssl
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import cache

from gtm.model.errors import WireError
from gtm.monitor.checks.deadline import stall_meter
from gtm.monitor.checks.http_response import ResponseReader
from gtm.monitor.checks.local_errors import raise_if_local, unexpected_errors_are_local
from gtm.monitor.checks.target import CheckFailedError, LocalCheckError
from gtm.monitor.checks.tls_chain import ServerChain, peer_chain
from gtm.monitor.witness.targets import LoadBalancerPort
from gtm.monitor.witness.votes import WitnessProbeResult

READY_PATH = "/.gtm/ready"
HANDSHAKE_EVERY_S = 300.0

_READ_BYTES = 16384
_ReaderAndWriter = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class ReadyConnection:
    """A persistent mutual TLS connection to one peer, which `context` authenticates.

    It reconnects after a failure, every five minutes, and immediately if the peer closed the idle connection.
    """

    def __init__(self, address: str, port: int, server_name: str, context: ssl.SSLContext) -> None:
        self._address = address
        self._port = port
        self._server_name = server_name
        self._context = context
        self._stream: _ReaderAndWriter | None = None
        self._opened_at = 0.0

    async def probe(self, timeout_s: float) -> WitnessProbeResult:
        """Run one probe. Raises only on cancellation."""
        return await _run_probe(self._probe, timeout_s, self.close)

    def close(self) -> None:
        if self._stream:
            self._stream[1].transport.abort()
            self._stream = None

    async def _probe(self) -> float:
        is_fresh = time.monotonic() - self._opened_at < HANDSHAKE_EVERY_S
        if self._stream and is_fresh and not self._stream[1].is_closing():
            try:
                return await request_readiness(self._stream, self._server_name)
            except (OSError, EOFError):
                pass  # the idle connection was closed: reconnect before counting a failure
        self.close()
        self._stream = await asyncio.open_connection(
            self._address, self._port, ssl=self._context, server_hostname=self._server_name
        )
        self._opened_at = time.monotonic()
        return await request_readiness(self._stream, self._server_name)


class PublicProbe:
    """Probes a public listener as a client would, and remembers whether the port uses TLS.

    Every probe makes a full handshake, because a kept or resumed session would hide a listener that can no
    longer complete one. While a TLS listener is healthy, the probe offers only the curve P-256, which can
    cost much less CPU than the system's default offer. If the listener rejects that but accepts the default,
    the probe uses the default from then on.
    """

    def __init__(self, address: str, port: int) -> None:
        self._address = address
        self._port = port
        self._is_plaintext = self._is_tls = False
        self._may_accept_p256 = True
        self.on_chain: Callable[[ServerChain | None], None] | None = None
        """If it is set, it gets the listener's certificates after each connection."""

    async def probe(self, timeout_s: float) -> WitnessProbeResult:
        """Run one probe on a new connection. Raises only on cancellation."""
        return await _run_probe(self._probe, timeout_s, self.close)

    def close(self) -> None:
        """Forget whether the port uses TLS."""
        self._is_plaintext = self._is_tls = False

    async def _probe(self) -> float:
        if self._is_plaintext:
            return await self._probe_once(None)
        tries_p256 = self._is_tls and self._may_accept_p256
        if tries_p256:
            try:
                return await self._probe_once(_unverified_context("prime256v1"))
            except (ssl.SSLError, ConnectionResetError):
                pass  # the curve is the cause only if the default offer succeeds
        try:
            elapsed_s = await self._probe_once(_unverified_context())
            self._is_tls = True
            if tries_p256:
                self._may_accept_p256 = False
        except ssl.SSLError:
            elapsed_s = await self._probe_once(None)
            self._is_plaintext = True
        return elapsed_s

    async def _probe_once(self, context: ssl.SSLContext | None) -> float:
        stream = await asyncio.open_connection(self._address, self._port, ssl=context)
        try:
            if self.on_chain:
                self.on_chain(peer_chain(stream[1].get_extra_info("ssl_object")) if context else None)
            return await request_readiness(stream, self._address)
        finally:
            stream[1].transport.abort()


class LoadBalancerTcpProbe:
    """A TCP health check for an external load balancer.

    Failures are tentative, because this witness may lack a route to the network or its address family.
    """

    def __init__(self, address: str, port: int) -> None:
        self._address = address
        self._port = LoadBalancerPort(port)

    async def probe(self, timeout_s: float) -> WitnessProbeResult:
        """Open a connection and close it immediately. Raises only on cancellation."""
        outcome = await _run_probe(self._probe, timeout_s, self.close)
        self._port.record(has_connected=outcome.ok)
        return replace(outcome, is_ignored_until_first_reply=True)

    def close(self) -> None:
        """Do nothing, because this probe keeps no connection."""

    async def _probe(self) -> float:
        started_at = time.monotonic()
        _, writer = await asyncio.open_connection(self._address, self._port.number)
        elapsed_s = time.monotonic() - started_at
        writer.transport.abort()
        return elapsed_s


@cache
def _unverified_context(only_curve: str | None = None) -> ssl.SSLContext:
    # The probe tests reachability, so the certificate is not verified. The context is cached because creating
    # it takes as long as the rest of a probe.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(["http/1.1"])
    if only_curve:
        context.set_ecdh_curve(only_curve)
    return context


async def request_readiness(stream: _ReaderAndWriter, host_header: str) -> float:
    """Return the response time in seconds. Raises OSError, EOFError or WireError unless the status is 200."""
    reader, writer = stream
    sent_at = time.monotonic()
    writer.write(
        f"GET {READY_PATH} HTTP/1.1\r\nHost: {host_header}\r\nUser-Agent: gtm-witness\r\n\r\n".encode()
    )
    response = ResponseReader(lambda: reader.read(_READ_BYTES))
    try:
        head = await response.head()
    except CheckFailedError as error:
        raise WireError(str(error)) from None
    elapsed_s = time.monotonic() - sent_at
    if head.status_code != 200:
        raise WireError(f"HTTP {head.status_code}")
    if not await response.drain():
        writer.transport.abort()
    return elapsed_s


async def _run_probe(
    measure_rtt_s: Callable[[], Awaitable[float]], timeout_s: float, close_on_failure: Callable[[], None]
) -> WitnessProbeResult:
    try:
        with unexpected_errors_are_local():
            result = await _attempt(measure_rtt_s, timeout_s)
    except LocalCheckError as error:
        result = WitnessProbeResult(False, failure_reason=str(error), is_local_error=True)
    if not result.ok:
        close_on_failure()
    return result


async def _attempt(measure_rtt_s: Callable[[], Awaitable[float]], timeout_s: float) -> WitnessProbeResult:
    try:
        async with stall_meter().timeout(timeout_s):
            elapsed_s = await measure_rtt_s()
    except TimeoutError:
        reason = f"timeout after {timeout_s:g}s"
    except EOFError:
        reason = "connection closed without a response"
    except ssl.SSLCertVerificationError as error:
        reason = f"TLS: {error.strerror or error}"
    except ssl.SSLError as error:
        reason = f"TLS: {error.reason or error}"
    except WireError as error:
        reason = str(error)
    except OSError as error:
        raise_if_local(error)
        reason = (error.strerror or type(error).__name__).lower()
    except (ValueError, ArithmeticError) as error:
        reason = f"invalid address: {error}"  # reported addresses are untrusted
    else:
        return WitnessProbeResult(True, round(elapsed_s * 1000, 3))
    return WitnessProbeResult(False, failure_reason=reason)
