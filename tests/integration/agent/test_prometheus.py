# SPDX-License-Identifier: Apache-2.0
"""A service's health by a query, against a real Prometheus server."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import yaml
from aiohttp import web
from prometheus_client import CollectorRegistry, Gauge, generate_latest

from gtm.health.hysteresis import RiseFallThresholds
from gtm.identity.ca.authority import Authority
from gtm.identity.spiffe_id import SpiffeId
from gtm.model.ids import ServiceKey
from gtm.model.report import Served
from gtm_agent.health.summary import evaluate_endpoints, summarize
from gtm_agent.probes.prometheus import AgentPrometheusClient
from gtm_agent.probes.scheduler import ProbeScheduler
from gtm_agent.services import (
    Bounds,
    DiscoveredEndpoint,
    DiscoveredService,
    EndpointProbeStatus,
    ProbeKind,
    ProbeSpec,
    ServiceEndpointKey,
)
from gtm_agent.settings import PrometheusSettings
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.integration

WEB = ServiceKey("shop", "web")


class Server:
    """Prometheus over TLS, which scrapes one number ten times a second."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._port = free_port()
        self._process: asyncio.subprocess.Process | None = None
        authority = Authority.create(folder / "ca", "metrics.test")
        identity = authority.issue(SpiffeId.of("metrics.test", "prometheus", "p"), dns_names=["localhost"])
        (folder / "chain.pem").write_bytes(identity.chain_pem)
        (folder / "key.pem").write_bytes(identity.key_pem)
        (folder / "ca.pem").write_bytes(authority.bundle().pem())
        (folder / "token").write_text("secret\n")
        self.settings = PrometheusSettings(
            url=f"https://localhost:{self._port}", ca_file=folder / "ca.pem", token_file=folder / "token"
        )

    async def start(self, target: int) -> None:
        job = {"job_name": "web", "static_configs": [{"targets": [f"127.0.0.1:{target}"]}]}
        often = {"scrape_interval": "100ms", "scrape_timeout": "100ms"}
        tls = {"tls_server_config": {"cert_file": "chain.pem", "key_file": "key.pem"}}
        (self._folder / "prometheus.yml").write_text(
            yaml.safe_dump({"global": often, "scrape_configs": [job]})
        )
        (self._folder / "web.yml").write_text(yaml.safe_dump(tls))
        with (self._folder / "log").open("ab") as log:
            self._process = await asyncio.create_subprocess_exec(
                "prometheus",
                f"--config.file={self._folder}/prometheus.yml",
                f"--web.config.file={self._folder}/web.yml",
                f"--web.listen-address=127.0.0.1:{self._port}",
                f"--storage.tsdb.path={self._folder}/data",
                stdout=log,
                stderr=log,
            )

    async def kill(self) -> None:
        if self._process and self._process.returncode is None:
            self._process.kill()
            await self._process.wait()


@asynccontextmanager
async def exported(registry: CollectorRegistry) -> AsyncIterator[int]:
    """The port where a registry can be scraped."""

    async def answer(_: web.Request) -> web.Response:
        return web.Response(body=generate_latest(registry), content_type="text/plain")

    application = web.Application()
    application.router.add_get("/metrics", answer)
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()


def asked(query: str) -> DiscoveredService:
    spec = ProbeSpec(
        kind=ProbeKind.PROMETHEUS,
        path_service_or_query=query,
        query_bounds=Bounds(at_most=0.05),
        interval_s=0.1,
        timeout_s=5.0,
        thresholds=RiseFallThresholds(rise=2, fall=2),
    )
    endpoints = tuple(DiscoveredEndpoint(address=f"10.0.0.{n}", port=80) for n in range(3))
    return DiscoveredService(key=WEB, ports=(), endpoints=endpoints, probe=spec)


@pytest.mark.skipif(shutil.which("prometheus") is None, reason="no Prometheus (.ci/setup servers)")
async def test_a_query_decides_for_all_endpoints_and_is_held_while_nobody_answers(tmp_path: Path) -> None:
    registry, server = CollectorRegistry(), Server(tmp_path)
    errors = Gauge("error_rate", "Part of requests that fail", ["pod"], registry=registry)
    service = asked("error_rate")
    async with (
        exported(registry) as port,
        ProbeScheduler(lambda _: None, registry, AgentPrometheusClient(server.settings)) as board,
    ):

        def verdict() -> EndpointProbeStatus:
            return board.status(ServiceEndpointKey(WEB, "10.0.0.1", 80)) or EndpointProbeStatus(None)

        def healthy() -> int:
            return summarize(service, evaluate_endpoints(service, board.status) or (), Served()).healthy

        board.update({WEB: service})
        await until(lambda: bool(verdict().inconclusive_reason))
        assert (board.undecided_count, healthy()) == (0, 3), "who was never answered goes by what is listed"
        try:
            await server.start(port)
            await until(lambda: "no series" in verdict().inconclusive_reason or verdict().up is not None)
            errors.labels("a").set(0.01)
            await until(lambda: verdict() == EndpointProbeStatus(True))
            errors.labels("b").set(0.5)
            await until(lambda: verdict().up is False)
            assert "0.5 of {" in verdict().failure_reason
            assert healthy() == 0
            await server.kill()
            await until(lambda: bool(verdict().inconclusive_reason))
            assert verdict().up is False, "what was said last stands"
            report = summarize(service, evaluate_endpoints(service, board.status) or (), Served())
            assert report.doubt
            errors.labels("b").set(0)
            await server.start(port)
            await until(lambda: verdict() == EndpointProbeStatus(True))
            assert healthy() == 3
        finally:
            await server.kill()


async def test_the_token_goes_to_the_server_of_the_settings_alone(tmp_path: Path) -> None:
    seen: list[str] = []

    async def elsewhere(request: web.Request) -> web.Response:
        seen.append(request.headers.get("Authorization", ""))
        raise web.HTTPFound("http://127.0.0.1:1/")

    application = web.Application()
    application.router.add_post("/prom/api/v1/query", elsewhere)
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    (tmp_path / "token").write_text("first")
    url = f"http://127.0.0.1:{runner.addresses[0][1]}/prom"
    prometheus = AgentPrometheusClient(PrometheusSettings(url=url, token_file=tmp_path / "token"))
    try:
        assert (await prometheus.query("1", 5.0))[0] == 302, "led nowhere else"
        (tmp_path / "token").write_text("second\n")
        await prometheus.query("1", 5.0)
        assert seen == ["Bearer first", "Bearer second"]
    finally:
        await prometheus.close()
        await runner.cleanup()
