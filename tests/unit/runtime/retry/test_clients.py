# SPDX-License-Identifier: Apache-2.0
"""HTTP clients honour Retry-After, and NOTIFY outlasts a closed port."""

import asyncio
from itertools import pairwise
from types import SimpleNamespace

import jwt
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from prometheus_client import CollectorRegistry

from gtm.api.auth.oidc import OidcVerifier
from gtm.api.client import ApiClient, ApiThrottled
from gtm.api.http.responses import UpstreamError
from gtm.api.settings import OidcSettings
from gtm.cli import watch
from gtm.dns.transfer.notify import Notifier
from gtm.federation.fetch import BundleEndpointConfig, FetchFailed, fetch_bundle
from gtm.manager.tasks import bundle_refresh
from gtm.model.document import Federation
from gtm.model.errors import GtmError, StoreUnavailable
from gtm.model.world import World
from tests.support.bundle_server import BundleServer, bundle_server, make_web_pki
from tests.support.pki import make_pki
from tests.support.virtual_time import run_in_virtual_time


@pytest.fixture
async def server():
    """Responds with 429 to the first `rejections` requests."""
    state = SimpleNamespace(rejections=100, retry_after="1", times=[])

    async def respond(_request):
        state.times.append(asyncio.get_running_loop().time())
        if len(state.times) > state.rejections:
            return web.json_response("done")
        body = {"error": {"faults": ["too many"]}}
        return web.json_response(body, status=429, headers={"Retry-After": state.retry_after})

    async with RawTestServer(respond) as running:
        state.address = f"127.0.0.1:{running.port}"
        yield state


@pytest.fixture
async def client(server, tmp_path):
    made = ApiClient([server.address], make_pki(tmp_path).operator().directory)
    made.scheme = "http"
    async with made:
        yield made


async def test_the_api_client_sends_a_throttled_request_again_after_retry_after(server, client):
    server.rejections = 1
    assert await client.post("overrides", {}) == "done"
    assert server.times[1] - server.times[0] >= 0.99


async def test_the_api_client_gives_up_at_once_if_retry_after_exceeds_the_timeout(server, client):
    server.retry_after = "45"
    with pytest.raises(GtmError, match="too many"):
        await client.get("status")
    with pytest.raises(ApiThrottled) as caught:
        await anext(client.events())
    assert (len(server.times), caught.value.retry_after_s) == (2, 45)


def test_watch_opens_a_throttled_event_stream_again_after_retry_after():
    times = []

    def events():
        times.append(round(asyncio.get_running_loop().time()))
        raise ApiThrottled("too many", 7)

    listening = watch._listen(SimpleNamespace(events=events), asyncio.Event())
    with pytest.raises(TimeoutError):
        run_in_virtual_time(asyncio.wait_for(listening, 20))
    assert times == [0, 7, 14]


async def test_oidc_keys_are_fetched_again_only_after_retry_after(server):
    server.retry_after = "30"
    verifier = OidcVerifier(
        OidcSettings(issuer=f"http://{server.address}", audience="gtm", roles={"a": "admin"})
    )
    token = jwt.utils.base64url_encode(b'{"alg": "ES256"}').decode() + ".e30.e30"
    for now_s, requests in ((0, 1), (29, 1), (31, 2)):
        with pytest.raises(UpstreamError):
            await verifier.verify(token, now_s)
        assert len(server.times) == requests


def polled_federation():
    follower, election = SimpleNamespace(world=World()), SimpleNamespace(publish_notes=lambda *_: None)
    refresh = bundle_refresh.BundleRefresh(None, follower, "us.test", election, CollectorRegistry())
    endpoint = {"url": "https://127.0.0.1:1/", "profile": "https_web"}
    document = {"metadata": {"name": "f"}, "spec": {"trustDomain": "eu.test", "bundleEndpoint": endpoint}}
    return refresh, bundle_refresh._BundlePollState(Federation.model_validate(document), 0.0)


@pytest.mark.parametrize(("header", "delay_s"), [("120", 120), ("86400", 300), ("1", 15), ("soon", 15)])
async def test_federation_polling_honours_a_bounded_retry_after(header, delay_s, tmp_path, monkeypatch):
    pki = make_web_pki(tmp_path / "web")
    busy = BundleServer(status="503 Service Unavailable", headers={"Retry-After": header})
    async with bundle_server(pki.server(), busy):
        with pytest.raises(FetchFailed, match="HTTP 503") as caught:
            await fetch_bundle(
                BundleEndpointConfig(trust_domain="eu.test", url=busy.url),
                web_context=pki.client(),
                timeout_s=60,
            )

    def fetch_again(*_arguments):
        raise caught.value

    refresh, watch = polled_federation()
    monkeypatch.setattr(bundle_refresh, "fetch_bundle", fetch_again)
    await asyncio.to_thread(run_in_virtual_time, refresh._poll(watch))
    assert watch.next_poll_at == pytest.approx(delay_s, rel=0.11)


def test_failing_etcd_writes_do_not_make_federation_poll_its_peer_every_second():
    def fetch_and_write(_document):
        raise StoreUnavailable("no space")

    refresh, watch = polled_federation()
    refresh._fetch = fetch_and_write
    for _ in range(5):
        run_in_virtual_time(refresh._poll(watch))
    assert 7.5 <= watch.next_poll_at <= 15


def test_notify_spreads_its_attempts_when_the_port_is_closed():
    times = []

    async def refuse(*_arguments, **_keywords):
        times.append(asyncio.get_running_loop().time())
        raise ConnectionRefusedError

    async def notify():
        asyncio.get_running_loop().create_datagram_endpoint = refuse
        notifier = Notifier(CollectorRegistry())
        notifier._soas[b"\0"], notifier._message = None, lambda *_: b""
        await notifier._notify(b"\0", ("127.0.0.1", 1, b""))

    run_in_virtual_time(notify())
    gaps = [after - before for before, after in pairwise(times)]
    assert len(gaps) == 5
    assert all(2**step <= gap <= 1.501 * 2**step for step, gap in enumerate(gaps))
