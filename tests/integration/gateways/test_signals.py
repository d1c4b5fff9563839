# SPDX-License-Identifier: Apache-2.0
"""What real gateways count as attempts and errors at their own cluster's endpoints."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack, suppress

import aiohttp
import grpc
import pytest

from gtm.model.signals import CallerClass, latency_quantile_ms, merge_latency
from gtm.xds.gateway.attempt_stats import can_count_attempts
from gtm.xds.resources.names import READY_PATH
from tests.integration.gateways.mesh import apply, ask, running_mesh
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.skips import not_applicable
from tests.support.stream_server import StreamServer

pytestmark = pytest.mark.integration

POLICIES = """
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: s, name: retried}
spec:
  hosts: [retried]
  http: [{route: [{destination: {host: retried}}], retries: {attempts: 1, retryOn: 5xx}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: s, name: pertry}
spec:
  hosts: [pertry]
  http: [{route: [{destination: {host: pertry}}], retries: {attempts: 1, retryOn: 5xx, perTryTimeout: 200ms}}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: s, name: split}
spec: {host: split, subsets: [{name: v2, labels: {version: v2}}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: s, name: split}
spec: {hosts: [split], http: [{route: [{destination: {host: split, subset: v2}}]}]}
"""
HANGING = ("timeout", "idle", "pertry", "hedged", "abandoned")
SERVICES = (
    *(service_document(f"s/{name}") for name in ("missing", "retried", "reset", "cut", "refused", "split")),
    *(service_document(f"s/{name}", request=None) for name in ("pertry", "abandoned", "slow")),
    *(service_document(f"s/{name}", [f"{name}.example.com"]) for name in ("good", "failing")),
    service_document("s/timeout", request="200ms"),
    service_document("s/idle", spec={"timeouts": {"idle": "1s"}}),
    service_document("s/hedged", per_try="100ms", request=None),
    service_document("s/grpc", protocol="GRPC"),
)
CODES = list(grpc.StatusCode)


def counted(site):
    """Return (attempts, errors) so far, by service name, subset and class of caller."""
    attempts, errors = Counter(), Counter()
    for each in (each for load in site.loads for each in load.attempts):
        attempts[each.service.name, each.subset, each.caller_class] += (
            sum(each.success_latency_buckets)
            + each.prompt_failed_or_4xx_count
            + each.entries_per_waiting_bucket[0]
        )
        errors[each.service.name, each.subset, each.caller_class] += each.error_count
    return {series: (count, errors[series]) for series, count in attempts.items()}


def reported(site, name):
    return [counts for load in site.loads for counts in load.attempts if counts.service.name == name]


def successes(site, name):
    return sum(sum(counts.success_latency_buckets) for counts in reported(site, name))


def statuses(site, name):
    return sum((Counter(counts.error_counts_by_http_status) for counts in reported(site, name)), Counter())


def waiting(site, name):
    return merge_latency(counts.entries_per_waiting_bucket for counts in reported(site, name))


def slowest_ms(site, name):
    """A busy machine can delay any attempt until it counts as unanswered."""
    histograms = (
        [*counts.success_latency_buckets, counts.entries_per_waiting_bucket[0]]
        for counts in reported(site, name)
    )
    return latency_quantile_ms(merge_latency(histograms), 1.0)


async def closing_after(response, backend, stack):
    """Replace a backend by a server that closes each connection after these bytes."""

    async def serve(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(response)

    await backend.close()
    await stack.enter_async_context(StreamServer(serve, backend.address, backend.port))


async def serve_grpc(methods, backend, stack):
    server = grpc.aio.server()
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("Status", methods),))
    backend.port = server.add_insecure_port(f"{backend.address}:0")
    await server.start()
    stack.push_async_callback(server.stop, None)


async def grpc_statuses(backend, stack):
    """Replace a backend by a gRPC server that returns the requested code, with or without headers first."""

    async def call(request, context):
        if request[1]:
            await context.send_initial_metadata(())
        if CODES[request[0]] is not grpc.StatusCode.OK:
            await context.abort(CODES[request[0]], "as requested")
        return b""

    methods = {"Call": grpc.unary_unary_rpc_method_handler(call)}
    await serve_grpc(methods, backend, stack)


async def set_up_backends(eu, stack):
    backends = {key.removeprefix("s/"): found[0] for key, found in eu.backends.items()}
    for name, status in (("failing", 500), ("missing", 404), ("retried", 503), ("split", 500)):
        backends[name].status = status
    for name in HANGING:
        backends[name].delay_s = 3600
    backends["slow"].delay_s = 0.3
    eu.labels[backends["split"].name] = {"version": "v2"}
    await backends["refused"].close()
    await closing_after(b"", backends["reset"], stack)
    await closing_after(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf", backends["cut"], stack)
    await grpc_statuses(backends["grpc"], stack)
    return backends


async def send_requests(session, eu, us, backends):
    async def call(name, site=eu, **options):
        with suppress(aiohttp.ClientError):
            return (await ask(session, site, **{"host": f"{name}.s.global", **options}))[0]

    for name in ("good", "failing"):
        await call(name)
        await call(name, us)
        await call(name, side="public", host=f"{name}.example.com")
    assert await call("good", path=READY_PATH) == 200
    for name in ("retried", "hedged"):
        assert await call(name) == 200, f"{name}: the other cluster hides the failure from the caller"
    for name in ("missing", "split", "reset", "cut", "refused", "timeout", "idle", "pertry", "slow"):
        await call(name, method="POST")
    abandoned = asyncio.create_task(call("abandoned"))
    await eventually(lambda: bool(backends["abandoned"].requests), "the request arrives")
    abandoned.cancel()
    options = [("grpc.default_authority", "grpc.s.global"), ("grpc.enable_retries", 0)]
    async with grpc.aio.insecure_channel(f"{eu.address}:{eu.ports['egress']}", options) as channel:
        for request in (bytes([code, headers]) for code in range(len(CODES)) for headers in (0, 1)):
            with suppress(grpc.aio.AioRpcError):
                await channel.unary_unary("/Status/Call")(request)


EXPECTED = {
    "eu": {
        **{("good", "", caller): (1, 0) for caller in CallerClass},
        **{("failing", "", caller): (1, 1) for caller in CallerClass},
        **{(name, "", "local"): (1, 1) for name in ("retried", "reset", "cut", "refused")},
        **{(name, "", "local"): (1, 1) for name in ("timeout", "idle")},
        **{(name, "", "local"): (1, 0) for name in ("missing", "abandoned", "slow")},
        ("split", "v2", "local"): (1, 1),
        ("grpc", "", "local"): (2 * len(CODES), 2 * 6),
    },
    "us": {(name, "", "east-west"): (1, 0) for name in ("retried", "refused")},
}
"""Without `hedged` and `pertry`, whose further attempts depend on the speed of the machine."""
GRPC_STATUSES = {400: 6, 401: 2, 403: 2, 404: 2, 409: 4, 429: 2, 499: 2}


async def test_each_attempt_counts_once_in_the_cluster_that_served_it(tmp_path, pki, session):
    to_eu = (route("eu", {"eu": 100}, ["us"]), route("us", {"eu": 100}, ["us"]))
    routes = {str(each.service): to_eu for each in SERVICES}
    async with running_mesh(tmp_path, pki, ["eu", "us"], SERVICES, routes, backends=1) as mesh:
        eu, us = mesh.sites.values()
        if not can_count_attempts(eu.extensions):
            pytest.skip(not_applicable("Envoy 1.36 reports no signals"))

        def exact():
            return {
                name: {
                    key: found for key, found in counted(site).items() if key[0] not in {"hedged", "pertry"}
                }
                for name, site in mesh.sites.items()
            }

        async with AsyncExitStack() as stack:
            backends = await set_up_backends(eu, stack)
            await apply(mesh, POLICIES)
            await send_requests(session, eu, us, backends)
            try:
                await eventually(lambda: exact() == EXPECTED, "the expected counts")
                await eventually(lambda: statuses(eu, "grpc") == GRPC_STATUSES, "the gRPC statuses")
            finally:
                assert exact() == EXPECTED
        assert mesh.refusals == []
        metrics = await eu.envoy.get("/stats/prometheus?filter=gtm_attempts")
    assert "envoy_gtm_attempts_errors{" in metrics
    assert "envoy_gtm_attempts_latency_bucket{" in metrics
    assert counted(eu)["pertry", "", "local"] == (1, 1)
    assert counted(eu)["hedged", "", "local"][1] == 0, "a cancelled hedge is no error"
    assert slowest_ms(eu, "hedged") > 64, "an attempt that loses to its hedge counts as slow"
    assert slowest_ms(eu, "slow") > 256
    for name in ("failing", "missing", "retried", "reset", "cut", "refused"):
        assert successes(eu, name) == 0, f"{name}: a failure has no latency"
    assert (successes(eu, "good"), successes(eu, "grpc")) == (3, 2)
    assert [statuses(eu, name) for name in ("good", "missing", "failing")] == [{}, {404: 1}, {500: 3}]


STREAMS = {
    "websocket": b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n",
    "events": b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\ndata: 1\n\n",
}
WAITING_SERVICES = (
    *(service_document(f"s/{name}", request=None) for name in (*STREAMS, "poll", "edge", "unsampled")),
    service_document("s/grpc", protocol="GRPC", request=None),
    service_document("s/hung", request=None, spec={"timeouts": {"idle": "38s"}}),
    service_document("s/timeout", request="6s"),
)


async def open_stream_after(response, backend, stack):
    """Replace a backend by a server that sends these bytes and keeps the connection open."""

    async def serve(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(response)
        await reader.read()

    await backend.close()
    await stack.enter_async_context(StreamServer(serve, backend.address, backend.port))


async def grpc_stream(backend, stack):
    """Replace a backend by a gRPC server that sends one message and keeps the stream open."""

    async def watch(_request, _context):
        yield b"first"
        await asyncio.Event().wait()

    methods = {"Watch": grpc.unary_stream_rpc_method_handler(watch)}
    await serve_grpc(methods, backend, stack)


async def test_a_hang_counts_while_it_lasts_and_an_open_stream_does_not(tmp_path, pki):
    routes = {str(document.service): (route("eu", {"eu": 100}, []),) for document in WAITING_SERVICES}
    async with (
        running_mesh(tmp_path, pki, ["eu"], WAITING_SERVICES, routes, backends=1) as mesh,
        AsyncExitStack() as stack,
    ):
        eu = mesh.sites["eu"]
        if not can_count_attempts(eu.extensions):
            pytest.skip(not_applicable("Envoy 1.36 reports no signals"))
        backends = {key.removeprefix("s/"): servers[0] for key, servers in eu.backends.items()}
        for name, delay_s in (("hung", 3600), ("timeout", 3600), ("poll", 5), ("edge", 4.02)):
            backends[name].delay_s = delay_s
        backends["unsampled"].delay_s = 4.15
        for name, response in STREAMS.items():
            await open_stream_after(response, backends[name], stack)
        await grpc_stream(backends["grpc"], stack)
        mesh.publish()
        await mesh.settle()

        async def send(name, headers=""):
            reader, writer = await asyncio.open_connection(eu.address, eu.ports["egress"])
            stack.callback(writer.close)
            writer.write(f"GET / HTTP/1.1\r\nhost: {name}.s.global\r\n{headers}\r\n".encode())
            return int((await reader.readline()).split()[1])

        assert await send("websocket", "connection: upgrade\r\nupgrade: websocket\r\n") == 101
        assert await send("events") == 200
        options = [("grpc.default_authority", "grpc.s.global")]
        channel = grpc.aio.insecure_channel(f"{eu.address}:{eu.ports['egress']}", options)
        stream = (await stack.enter_async_context(channel)).unary_stream("/Status/Watch")(b"")
        assert await stream.read() == b"first"

        hung = asyncio.create_task(send("hung"))
        ending = ("poll", "edge", "unsampled", "timeout")
        assert await asyncio.gather(*map(send, ending)) == [200, 200, 200, 504]
        await eventually(lambda: any(waiting(eu, "hung")), "the hang is reported")
        assert not hung.done()
        assert await hung == 504
        reports = len(eu.loads)
        await eventually(lambda: len(eu.loads) >= reports + 3, "the reports after the timeout")
        assert counted(eu) == {
            ("hung", "", "local"): (1, 0),
            ("timeout", "", "local"): (1, 1),
            ("poll", "", "local"): (1, 0),
            ("edge", "", "local"): (1, 0),
            ("unsampled", "", "local"): (1, 0),
        }
        assert (waiting(eu, "hung"), waiting(eu, "poll")) == ((1, 1, 1, 1), (1, 0, 0, 0))
        late = {
            name: sum(counts.slow_success_count for counts in reported(eu, name)) for name in ("hung", "poll")
        }
        assert late == {"hung": 0, "poll": 1}
        assert [sum(counts.abandoned_count for counts in reported(eu, name)) for name in late] == [1, 0]
        assert mesh.refusals == []
