# SPDX-License-Identifier: Apache-2.0
"""Network health checks. An HTTP probe passes if `GET /.gtm/ready` returns 200.

Mutual TLS probes reuse their connection and verify the peer's SPIFFE ID on each handshake. Public listeners
get a new connection each time, with unverified TLS or plaintext. External load balancers get a TCP check.
"""

import ssl
import time
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from dataclasses import replace

from gtm.model.syntax.ip_prefix import is_address
from gtm.monitor.checks.connection import Connection, connect_to_host
from gtm.monitor.checks.deadline import stall_meter
from gtm.monitor.checks.http import encode_request, send_request
from gtm.monitor.checks.http_response import ResponseReader
from gtm.monitor.checks.local_errors import failure_reason, unexpected_errors_are_local
from gtm.monitor.checks.target import CheckFailedError, LocalCheckError, unexpected_status
from gtm.monitor.checks.tls import TlsVersionAndCurveOffer, unverified_context
from gtm.monitor.checks.tls_chain import ServerChain, peer_chain
from gtm.monitor.witness.targets import LoadBalancerPort
from gtm.monitor.witness.votes import WitnessProbeResult

READY_PATH = "/.gtm/ready"
HANDSHAKE_EVERY_S = 300.0


class ReadyConnection:
    """A persistent mutual TLS connection to one peer, which `context` authenticates.

    It reconnects after a failure, every five minutes, and immediately if the peer closed the idle connection.
    """

    def __init__(self, address: str, port: int, server_name: str, context: ssl.SSLContext) -> None:
        self._address = address
        self._port = port
        self._server_name = server_name
        self._context = context
        self._connection: Connection | None = None
        self._opened_at = 0.0

    async def probe(self, timeout_s: float) -> WitnessProbeResult:
        """Run one probe. Raises only on cancellation."""
        return await _run_probe(self._probe, timeout_s, self.close)

    def close(self) -> None:
        if self._connection:
            self._connection.close()
            self._connection = None

    async def _probe(self) -> float:
        if self._connection and time.monotonic() - self._opened_at < HANDSHAKE_EVERY_S:
            with suppress(OSError, CheckFailedError):  # Only a new connection can fail a probe.
                return await self._request(self._connection)
        self.close()
        self._connection = connection = await connect_to_host(self._address, self._port)
        await connection.start_tls(self._context, self._server_name)
        self._opened_at = time.monotonic()
        return await self._request(connection)

    async def _request(self, connection: Connection) -> float:
        elapsed_s, response = await _request_readiness(connection, self._server_name)
        if await response.drain():
            connection.pause()
        else:
            self.close()
        return elapsed_s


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
                return await self._probe_once(unverified_context(TlsVersionAndCurveOffer.P256))
            except ssl.SSLError, ConnectionResetError:
                pass  # the curve is the cause only if the default offer succeeds
        try:
            elapsed_s = await self._probe_once(unverified_context(TlsVersionAndCurveOffer.SYSTEM_DEFAULT))
            self._is_tls = True
            if tries_p256:
                self._may_accept_p256 = False
        except ssl.SSLError:
            elapsed_s = await self._probe_once(None)
            self._is_plaintext = True
        return elapsed_s

    async def _probe_once(self, context: ssl.SSLContext | None) -> float:
        with closing(await connect_to_host(self._address, self._port)) as connection:
            server_name = None if is_address(self._address) else self._address
            tls = await connection.start_tls(context, server_name) if context else None
            if self.on_chain:
                self.on_chain(peer_chain(tls) if tls else None)
            elapsed_s, _ = await _request_readiness(connection, self._address)
            return elapsed_s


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
        with closing(await connect_to_host(self._address, self._port.number)):
            return time.monotonic() - started_at


async def _request_readiness(connection: Connection, host_header: str) -> tuple[float, ResponseReader]:
    """Return the response time in seconds. Raises OSError or CheckFailedError unless the status is 200."""
    request = encode_request(READY_PATH, host_header, [("User-Agent", "gtm-witness")], keep_alive=True)
    sent_at = time.monotonic()
    response = await send_request(connection, request)
    if response.head.status_code != 200:
        raise unexpected_status(response.head.status_code)
    return time.monotonic() - sent_at, response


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
    except CheckFailedError as error:
        reason = str(error)
    except OSError as error:
        reason = str(failure_reason(error))
    except (ValueError, ArithmeticError) as error:
        reason = f"invalid address: {error}"  # reported addresses are untrusted
    else:
        return WitnessProbeResult(True, round(elapsed_s * 1000, 3))
    return WitnessProbeResult(False, failure_reason=reason)
