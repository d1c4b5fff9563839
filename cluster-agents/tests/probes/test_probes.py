# SPDX-License-Identifier: Apache-2.0
import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace

import grpc
import pytest
import uvloop
from hypothesis import given
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry

from gtm.health.hysteresis import RiseFallThresholds
from gtm.model.check_failure import FailureKind, kind_of, stored_failure
from gtm.model.errors import WireError
from gtm.model.ids import ServiceKey
from gtm.monitor.checks.grpc_health import CHECK, ServingStatus, decode_response, encode_request
from gtm_agent.probes.prometheus import AgentPrometheusClient
from gtm_agent.probes.scheduler import ProbeScheduler, open_check
from gtm_agent.services import DiscoveredEndpoint, DiscoveredService, ProbeKind, ProbeSpec, ServiceEndpointKey
from tests.support.ports import free_port
from tests.support.waiting import until

WEB = ServiceKey("shop", "web")
HOST = "127.0.0.1"

Answer = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


class Backend:
    """A small HTTP server that responds with `raw`, or never responds if `raw` is None."""

    def __init__(self, raw: bytes | None = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n") -> None:
        self.raw = raw
        self.requests: list[bytes] = []
        self.port = 0
        self.open = 0

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.open += 1
        try:
            self.requests.append(await reader.readuntil(b"\r\n\r\n"))
            if self.raw is None:
                await reader.read()
            else:
                writer.write(self.raw)
                await writer.drain()
        except OSError, asyncio.IncompleteReadError:
            pass
        finally:
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()
            self.open -= 1

    @asynccontextmanager
    async def running(self) -> AsyncIterator[Backend]:
        server = await asyncio.start_server(self._serve, HOST, 0)
        self.port = server.sockets[0].getsockname()[1]
        try:
            yield self
        finally:
            server.close()
            await until(lambda: self.open == 0)


def http(path: str = "/healthz", timeout_s: float = 45.0) -> ProbeSpec:
    return ProbeSpec(kind=ProbeKind.HTTP, path_service_or_query=path, timeout_s=timeout_s)


async def probe_once(spec: ProbeSpec, port: int) -> str | None:
    async with AsyncExitStack() as stack:
        return await open_check(
            spec, ServiceEndpointKey(WEB, HOST, port), stack, AgentPrometheusClient(None)
        )()


@pytest.mark.parametrize(
    ("raw", "reason"),
    [
        (b"HTTP/1.1 200 OK\r\n\r\n", None),
        (b"HTTP/1.0 301 Moved\r\n\r\n", None),
        (b"HTTP/1.1 503 Service Unavailable\r\n\r\n", "HTTP 503"),
        (b"HTTP/1.1 404\r\n\r\n", "HTTP 404"),
        (b"SSH-2.0-OpenSSH\r\n", "not an HTTP response"),
        (b"x" * 5000, "not an HTTP response"),
        (b"", "connection closed without a response"),
    ],
)
async def test_an_http_probe_passes_or_fails_according_to_the_response(
    raw: bytes, reason: str | None
) -> None:
    async with Backend(raw).running() as backend:
        assert await probe_once(http("/live?x=1"), backend.port) == reason
    assert backend.requests[0].startswith(b"GET /live?x=1 HTTP/1.1\r\nHost: 127.0.0.1:")


async def test_an_http_probe_without_a_response_times_out() -> None:
    async with Backend(None).running() as backend:
        assert await probe_once(http(timeout_s=0.1), backend.port) == "timeout after 0.1s"


def test_http_and_tcp_probes_pass_on_uvloop() -> None:
    """Agents use uvloop, and its transports differ from asyncio's."""

    async def both() -> list[str | None]:
        async with Backend().running() as backend:
            specs = (http(), ProbeSpec(kind=ProbeKind.TCP))
            return [await probe_once(spec, backend.port) for spec in specs]

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        assert runner.run(both()) == [None, None]


@pytest.mark.parametrize("kind", [ProbeKind.HTTP, ProbeKind.TCP, ProbeKind.GRPC])
async def test_a_probe_of_a_closed_port_fails_with_connect_refused(kind: ProbeKind) -> None:
    assert await probe_once(ProbeSpec(kind=kind, path_service_or_query="/"), free_port()) == "connect refused"


@pytest.mark.parametrize(
    ("response", "kind"),
    [
        (None, FailureKind.NO_RESPONSE),
        (b"", FailureKind.NO_RESPONSE),
        (b"HTTP/1.1 503 No\r\ncontent-length: 0\r\n\r\n", FailureKind.APPLICATION),
        (b"HTTP/1.1 403 No\r\ncontent-length: 0\r\n\r\n", FailureKind.OTHER),
        (b"SSH-2.0\r\n\r\n", FailureKind.OTHER),
    ],
)
async def test_a_failure_has_the_kind_that_its_stored_text_would_have(response, kind) -> None:
    async with Backend(response).running() as backend:
        failure = await probe_once(http(timeout_s=0.1 if response is None else 45.0), backend.port)
    assert kind_of(failure) is stored_failure(str(failure), "").kind is kind


async def test_a_closed_port_is_no_response() -> None:
    assert kind_of(await probe_once(http(), free_port())) is FailureKind.NO_RESPONSE


async def test_tcp_needs_only_a_connection() -> None:
    async with Backend(None).running() as backend:
        assert await probe_once(ProbeSpec(kind=ProbeKind.TCP), backend.port) is None


@pytest.mark.parametrize(
    ("status", "reason"),
    [
        (b"\x08\x01", None),
        (b"\x08\x02", "gRPC health NOT_SERVING"),
        (b"", "gRPC health UNKNOWN"),
        (b"\xff", "not a gRPC health response"),
    ],
)
async def test_a_grpc_probe_reports_the_serving_status(status: bytes, reason: str | None) -> None:
    asked: list[bytes] = []

    async def check(request: bytes, _: object) -> bytes:
        asked.append(request)
        return status

    handler = grpc.unary_unary_rpc_method_handler(check)
    server = grpc.aio.server()
    service, method = CHECK.strip("/").split("/")
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, {method: handler}),))
    port = server.add_insecure_port(f"{HOST}:0")
    await server.start()
    try:
        failure = await probe_once(ProbeSpec(kind=ProbeKind.GRPC, path_service_or_query="shop.Web"), port)
        assert failure == reason
        assert (kind_of(failure or "") is FailureKind.APPLICATION) == (status in {b"\x08\x02", b""})
        assert asked == [b"\x0a\x08shop.Web"]
    finally:
        await server.stop(None)


async def test_a_grpc_probe_fails_if_the_server_has_no_health_service() -> None:
    server = grpc.aio.server()
    port = server.add_insecure_port(f"{HOST}:0")
    await server.start()
    try:
        assert await probe_once(ProbeSpec(kind=ProbeKind.GRPC), port) == "gRPC UNIMPLEMENTED"
    finally:
        await server.stop(None)


def test_the_grpc_codec_encodes_long_names_and_skips_unknown_fields() -> None:
    assert encode_request("") == b""
    assert encode_request("x" * 200)[:3] == b"\x0a\xc8\x01"
    foreign = b"\x12\x02hi" + b"\x19" + b"\0" * 8 + b"\x25" + b"\0" * 4 + b"\x08\x01"
    assert decode_response(foreign) is ServingStatus.SERVING
    assert decode_response(b"\x08\x63") is ServingStatus.UNKNOWN


@given(st.binary(max_size=64))
def test_decoding_random_bytes_raises_only_wire_error(body: bytes) -> None:
    try:
        assert isinstance(decode_response(body), ServingStatus)
    except WireError:
        pass


class Turns:
    """Wakes a waiting test whenever the scheduler reports a change."""

    def __init__(self) -> None:
        self._event = asyncio.Event()

    def __call__(self, service: ServiceKey) -> None:
        assert service == WEB
        self._event.set()

    async def until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(45):
            while not condition():
                await self._event.wait()
                self._event.clear()


def service_at(*ports: int, interval_s: float = 0.05) -> dict[ServiceKey, DiscoveredService]:
    spec = ProbeSpec(
        kind=ProbeKind.HTTP,
        path_service_or_query="/",
        interval_s=interval_s,
        timeout_s=45,
        thresholds=RiseFallThresholds(rise=3, fall=2),
    )
    endpoints = tuple(DiscoveredEndpoint(address=HOST, port=port) for port in ports)
    return {WEB: DiscoveredService(key=WEB, ports=(), endpoints=endpoints, probe=spec)}


async def test_the_scheduler_tracks_an_endpoints_health_until_it_is_removed() -> None:
    turns, registry = Turns(), CollectorRegistry()
    async with (
        Backend().running() as backend,
        ProbeScheduler(turns, registry, AgentPrometheusClient(None)) as board,
    ):
        board.update(service_at(backend.port))
        key = ServiceEndpointKey(WEB, HOST, backend.port)

        def up() -> bool | None:
            verdict = board.status(key)
            return verdict.up if verdict else None

        assert board.undecided_count == 1
        await turns.until(lambda: up() is True)
        backend.raw = b"HTTP/1.1 503 no\r\n\r\n"
        await turns.until(lambda: up() is False)
        verdict = board.status(key)
        assert verdict is not None
        assert verdict.failure_reason == "HTTP 503"
        backend.raw = b"HTTP/1.1 200 OK\r\n\r\n"
        await turns.until(lambda: up() is True)
        # A changed probe keeps what is known, a withdrawn endpoint is forgotten.
        board.update(service_at(backend.port, interval_s=5))
        assert up() is True
        board.update({})
        assert board.status(key) is None
    assert registry.get_sample_value("gtm_probe_results_total", {"result": "failed"}) >= 2  # type: ignore[operator]


async def test_an_exception_in_the_result_callback_propagates_from_the_scheduler() -> None:
    def broken(_: ServiceKey) -> None:
        raise RuntimeError("nobody listens")

    async with Backend().running() as backend:
        with pytest.raises(ExceptionGroup) as caught:  # noqa: PT012  # the block ends by the error
            async with (
                asyncio.timeout(45),
                ProbeScheduler(broken, CollectorRegistry(), AgentPrometheusClient(None)) as board,
            ):
                board.update(service_at(backend.port))
                await asyncio.Event().wait()
    assert caught.group_contains(RuntimeError, match="nobody listens")


async def _close_once_served(server: asyncio.Server) -> None:
    """Close the server once its accepted connections are served, because they would otherwise stay open."""
    while others := asyncio.all_tasks() - {asyncio.current_task()}:
        await asyncio.wait(others)
    server.close()


async def test_one_event_loop_probes_a_thousand_endpoints() -> None:
    turns = Turns()
    async with AsyncExitStack() as stack:
        backend = await stack.enter_async_context(Backend().running())
        server = await asyncio.start_server(backend._serve, "0.0.0.0", 0, backlog=1024)
        stack.push_async_callback(_close_once_served, server)
        port = server.sockets[0].getsockname()[1]
        board = await stack.enter_async_context(
            ProbeScheduler(turns, CollectorRegistry(), AgentPrometheusClient(None))
        )
        (template,) = service_at(port, interval_s=1.0).values()
        endpoints = tuple(
            DiscoveredEndpoint(address=f"127.0.{1 + i // 250}.{1 + i % 250}", port=port) for i in range(1000)
        )
        assert template.probe
        patient = replace(template.probe, timeout_s=30.0)  # all thousand ask at once
        board.update({WEB: DiscoveredService(key=WEB, ports=(), endpoints=endpoints, probe=patient)})
        await turns.until(lambda: board.undecided_count == 0)
        verdicts = [board.status(ServiceEndpointKey(WEB, one.address, port)) for one in endpoints]
        assert all(verdict is not None and verdict.up for verdict in verdicts)
