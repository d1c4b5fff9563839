# SPDX-License-Identifier: Apache-2.0
"""The agent's own trouble with Prometheus fails no service and ends no task."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from prometheus_client import CollectorRegistry

from gtm.model.ids import ServiceKey
from gtm_agent.probes.prometheus import AgentPrometheusClient
from gtm_agent.probes.prometheus_result import ProbeInconclusive
from gtm_agent.probes.scheduler import ProbeScheduler
from gtm_agent.services import WHOLE_SERVICE, ServiceEndpointKey
from gtm_agent.settings import PrometheusSettings, StaticServices
from gtm_agent.signal_settings import SignalQueries
from gtm_agent.signals.prometheus import PrometheusSignals
from gtm_agent.sources.static_document import desired_services
from tests.support.waiting import until

WEB = ServiceKey("shop", "web")


def probed_service(query="up"):
    probe = {"prometheus": {"query": query, "at_least": 1}, "interval": "1s", "timeout": "1s", "fall": 1}
    service = {"namespace": "shop", "name": "web", "port": 80, "probe": probe}
    return desired_services(StaticServices.model_validate({"services": [service]}), "services.yaml")


async def respond(request):
    if request.headers.get("Authorization") != "Bearer secret":
        return web.Response(status=401)
    value = "NaN" if (await request.post())["query"] == "NaN" else "1"
    return web.json_response({"status": "success", "data": {"resultType": "scalar", "result": [0, value]}})


@pytest.fixture
def token(tmp_path):
    (tmp_path / "token").write_text("secret\n")
    return tmp_path / "token"


@asynccontextmanager
async def client(token, **settings):
    async with RawTestServer(respond) as server:
        url = str(server.make_url("/"))
        prometheus = AgentPrometheusClient(PrometheusSettings(url=url, token_file=token, **settings))
        try:
            yield prometheus
        finally:
            await prometheus.close()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
async def test_a_token_from_windows_works(token, encoding):
    token.write_text("secret\n", encoding=encoding, newline="\r\n")
    async with client(token) as prometheus:
        assert (await prometheus.query("up", 90))[0] == 200


@pytest.mark.parametrize(
    ("content", "reason"),
    [(b"secret\nsecret\n", "has a line break"), (b"secret\xff", "is not UTF-8"), (b"wrong", "HTTP 401")],
)
async def test_a_bad_token_keeps_the_last_result(token, content, reason):
    key = ServiceEndpointKey(WEB, WHOLE_SERVICE, 0)
    async with (
        client(token) as prometheus,
        ProbeScheduler(lambda _: None, CollectorRegistry(), prometheus) as probes,
    ):
        probes.update(probed_service())
        await until(lambda: probes.status(key).up)
        token.write_bytes(content)
        await until(lambda: reason in probes.status(key).inconclusive_reason or not probes.status(key).up)
        assert probes.status(key).up
        assert "secret" not in probes.status(key).inconclusive_reason
        assert probes.alerts() == [
            "cannot query Prometheus for the health of shop/web; the last result stays in effect"
        ]
        token.write_text("secret")
        await until(lambda: not probes.alerts())


async def test_a_query_without_data_raises_no_alert(token):
    key = ServiceEndpointKey(WEB, WHOLE_SERVICE, 0)
    async with (
        client(token) as prometheus,
        ProbeScheduler(lambda _: None, CollectorRegistry(), prometheus) as probes,
    ):
        probes.update(probed_service("NaN"))
        await until(lambda: "only NaN" in probes.status(key).inconclusive_reason)
        assert not probes.alerts()


async def test_a_bad_ca_file_is_named(token):
    async with client(token, ca_file=token) as prometheus:
        with pytest.raises(ProbeInconclusive, match=r"prometheus\.ca_file .*token: is not a PEM file"):
            await prometheus.query("up", 90)


async def test_an_unexpected_exception_is_reported_and_fails_nothing():
    prometheus = AgentPrometheusClient(PrometheusSettings.model_construct(url=None))
    key, signals = ServiceEndpointKey(WEB, WHOLE_SERVICE, 0), PrometheusSignals(prometheus)
    async with (
        ProbeScheduler(lambda _: None, CollectorRegistry(), prometheus) as probes,
        asyncio.TaskGroup() as group,
    ):
        probes.update(probed_service())
        signals.set_queries({WEB: SignalQueries(requests="r", errors="e")}, group)
        await until(lambda: signals.problems and not probes.undecided_count)
        assert probes.status(key).up is None
        assert "internal error: AttributeError" in probes.status(key).inconclusive_reason
        assert "internal error: AttributeError" in signals.problems[WEB]
        assert signals.empty_signals(now=0) == {}
        assert signals.empty_signals(now=float("inf")) == {str(WEB): signals.problems[WEB]}
        signals.set_queries({}, group)
        assert signals.empty_signals(now=float("inf")) == {}
