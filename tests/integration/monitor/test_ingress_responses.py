# SPDX-License-Identifier: Apache-2.0
"""A witness checks a load balancer that listens on the real ports 80 and 443, in its own network."""

import asyncio
from contextlib import asynccontextmanager, suppress
from functools import partial

import pytest

from gtm.model.document import GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.ledger import ClusterLedger, HeartbeatLoss
from gtm.model.vote import IngressCause, Reply
from gtm.monitor.witness import ingress_requests
from gtm.store import keys
from gtm.store.codec import decode, encode
from gtm.store.protocol import Put
from tests.support.checked_ingress import HERE, HOST, WEB, Ingress
from tests.support.checked_servers import Ca, server_context
from tests.support.ingress_records import balancer, host_of, ingress_report
from tests.support.network import SKIP_REASON, own_network
from tests.support.stream_server import StreamServer
from tests.support.waiting import until_answered

pytestmark = [pytest.mark.integration, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]
OTHER = ServiceKey("shop", "a")


class LoadBalancer(Ingress):
    """Port 80 redirects. On port 443, `respond(host, path)` returns the status, extra headers and a delay."""

    def __init__(self):
        super().__init__()
        self.port, self.respond = 80, lambda _host, _path: (200, "", 0)

    async def serve(self, context, reader, writer):
        transport = writer.transport
        try:
            with suppress(OSError, EOFError):
                if context:
                    await writer.start_tls(context)
                request_line, host_line = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")[:2]
                request = host_line.removeprefix("Host: "), request_line.split()[1]
                status, headers, delay_s = self.respond(*request) if context else (301, "", 0)
                await asyncio.sleep(delay_s)
                writer.write(f"HTTP/1.1 {status} X\r\n{headers}Content-Length: 0\r\n\r\n".encode())
                await reader.read()
        finally:
            transport.abort()

    async def put(self, key, record):
        await self.store.commit([], [Put(key, encode(record))])

    async def add(self, service, **report):
        report = ingress_report(balancer(HERE, 80), host_of(service), tls=False, **report)
        await self.put(keys.service_report("us", service), report)

    async def until_reply(self, reply, service=WEB, host=HOST):
        async def is_stored():
            entries = (await self.store.list(keys.target_votes("eu", service))).entries
            ports = [(decode(each.key, each.value).hosts or {}).get(f"{host} {HERE}", {}) for each in entries]
            return any(each.keys() == {80, 443} and each[443].evidence.reply is reply for each in ports)

        await until_answered(is_stored)


@asynccontextmanager
async def load_balancer(directory):
    found, context = LoadBalancer(), server_context(Ca(directory).issue("shop.test"))
    with own_network():
        plain = StreamServer(partial(found.serve, None), HERE, 80)
        async with plain, StreamServer(partial(found.serve, context), HERE, 443):
            try:
                await found.export(HOST)
                yield found
            finally:
                await found.stop_witness()


@pytest.mark.parametrize("seconds", [1, pytest.param(10, marks=pytest.mark.faults)])
async def test_a_late_504_on_port_443_outweighs_the_redirect_on_port_80(tmp_path, monkeypatch, seconds):
    monkeypatch.setattr(ingress_requests, "TIMEOUT_S", seconds)
    async with load_balancer(tmp_path) as ingress:
        await ingress.restart_witness()
        await ingress.until_reply(Reply.SUCCESS)
        ingress.respond = lambda _host, _path: (504, "", seconds)
        vote = await ingress.gets_vote(healthy=False)
    assert (vote.causes, vote.is_unreached) == ((IngressCause.HOST,), False)


@pytest.mark.parametrize(("status", "headers"), [(200, "AGE: 0\r\n"), (302, "Location: /login\r\n")])
async def test_a_host_that_the_load_balancer_answers_leaves_with_its_silent_cluster(
    tmp_path, status, headers
):
    async with load_balancer(tmp_path) as ingress:
        ingress.respond = lambda host, _path: (status, headers, 0) if host == HOST else (200, "", 0)
        await ingress.add(OTHER)
        await ingress.restart_witness()
        await ingress.until_reply(Reply.OTHER)
        await ingress.until_reply(Reply.SUCCESS, OTHER, host_of(OTHER))
        ingress.respond = lambda host, _path: (status, headers, 0) if host == HOST else (503, "", 0)
        await ingress.gets_vote(healthy=False, service=OTHER)
        await ingress.gets_vote(healthy=True)
        await ingress.put(keys.cluster_ledger("us"), ClusterLedger(silent=HeartbeatLoss(at=0.0)))
        assert (await ingress.gets_vote(healthy=False)).causes == (IngressCause.ADDRESS, IngressCause.CLUSTER)


async def test_a_host_that_routes_only_v1_is_checked_there(tmp_path):
    async with load_balancer(tmp_path) as ingress:
        ingress.respond = lambda _host, path: (200 if path == "/v1" else 404, "", 0)
        await ingress.add(WEB, path="/v1")
        await ingress.restart_witness()
        await ingress.until_reply(Reply.SUCCESS, host=host_of(WEB))
        ingress.respond = lambda _host, path: (503 if path == "/v1" else 404, "", 0)
        assert (await ingress.gets_vote(healthy=False)).reason == f"{host_of(WEB)}: HTTP 503"


@pytest.mark.parametrize(("status", "headers"), [(200, "Age: 0\r\n"), (302, "Location: /login\r\n")])
async def test_a_services_own_check_is_proven_only_by_an_uncached_2xx(tmp_path, status, headers):
    async def check(path, *, is_proven):
        tls = {"insecureSkipVerify": True}
        health_check = {"protocol": "HTTPS", "path": path, "interval": "50ms", "tls": tls}
        spec = {"hosts": [HOST], "ports": [{"name": "http", "port": 80}], "healthCheck": health_check}
        service = GlobalService.model_validate({"metadata": WEB._asdict(), "spec": spec})
        await ingress.put(keys.document(service.key), service)

        async def is_stored():
            return (await ingress.gets_vote(healthy=True)).is_proven == is_proven

        await until_answered(is_stored)

    async with load_balancer(tmp_path) as ingress:
        ingress.respond = lambda _host, path: (200, "", 0) if path == "/healthz" else (status, headers, 0)
        await ingress.restart_witness()
        await check("/healthz", is_proven=True)
        await check("/", is_proven=False)
        await check("/healthz", is_proven=True)
