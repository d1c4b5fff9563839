# SPDX-License-Identifier: Apache-2.0
"""Where a real browser sends and keeps the dashboard's token, and how logging out removes it."""

import json
from contextlib import asynccontextmanager, suppress

import aiohttp
import pytest
from aiohttp import web

from tests.integration.dashboard import fleet
from tests.support.browser import CHROMIUM
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]
LOG_OUT = "[...document.querySelectorAll('button')].find(b => b.innerText === 'Log out')"
FORM = "document.querySelector('form.login')"
IS_LIVE = "document.querySelector('.live').innerText.startsWith('live')"
STORED = "JSON.stringify([{...localStorage}, {...sessionStorage}, document.cookie, document.referrer])"


@asynccontextmanager
async def serving(handler):
    runner = web.ServerRunner(web.Server(handler, handler_cancellation=True), shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()


async def visit_other_server(browser) -> str:
    """Open another port of 127.0.0.1. Return all that its server receives and its page can read."""
    received = []

    async def record(request):
        received.append((request.path_qs, list(request.headers.items())))
        return web.Response(text="another server")

    async with serving(record) as url:
        await browser.run(f"location.href = '{url}'")
        await browser.until_text("another server")
        return json.dumps(received) + await browser.run(STORED)


async def reload(browser) -> None:
    await browser.run("window.isOld = true")
    await browser.ask("Page.reload")
    await browser.until("!window.isOld")


async def test_another_server_on_the_host_gets_no_token(screen):
    browser = screen.browser
    await screen.show("world", screen.operator)
    await browser.until(IS_LIVE)
    await reload(browser)
    await browser.until(IS_LIVE)
    assert (await browser.ask("Network.getCookies"))["cookies"] == []
    assert screen.operator not in await browser.run("JSON.stringify({...localStorage}) + location.href")
    assert screen.operator not in await visit_other_server(browser)
    assert any(url.endswith("/api/v1/events") for url in browser.requests)
    assert not [url for url in browser.requests if screen.operator in url]


async def test_a_cookie_with_a_token_does_not_log_in_and_is_expired(screen):
    browser = screen.browser
    async with TcpProxy(screen.url.removeprefix("http://")) as proxy:
        url = f"http://{proxy.endpoint}/"
        for name in ("gtm-local", "gtm-local-8083", "gtm-local-0a1b2c3d"):
            await browser.ask("Network.setCookie", url=url, name=name, value=screen.token, httpOnly=True)
        assert screen.token in await visit_other_server(browser)
        await browser.open(url)
        await browser.until(FORM)
        assert screen.token not in await visit_other_server(browser)


async def test_logging_out_needs_no_server_and_applies_to_every_tab(screen):
    first = screen.browser
    async with (
        TcpProxy(screen.url.removeprefix("http://")) as proxy,
        first.new_tab() as second,
        first.new_tab() as away,
    ):
        url = f"http://{proxy.endpoint}/"
        await first.open(f"{url}#token={screen.token}")
        await first.until(LOG_OUT)
        for tab in (second, away):
            await tab.open(url)
            await tab.until(LOG_OUT)
        await visit_other_server(away)
        proxy.refuse = True
        proxy.cut()
        await first.run(f"{LOG_OUT}.click()")
        await second.until_text("You are logged out")
        for tab in (first, second):
            await tab.until(FORM)
            assert screen.token not in await tab.run(STORED)
        proxy.refuse = False
        await away.open(url)
        for tab in (away, first, second):
            await tab.until(FORM)
            await reload(tab)
            await tab.until(FORM)
            assert screen.token not in await tab.run(STORED)


async def test_a_proxy_can_authenticate_the_user_and_the_event_stream_resumes(screen):
    browser, streams, authorizations = screen.browser, [], set()

    async def forward(request):
        authorizations.add(request.headers.get("Authorization"))
        headers = {**request.headers, "Authorization": f"Bearer {screen.token}"}
        async with client.get(screen.url + request.path_qs, headers=headers) as upstream:
            if request.path.endswith("/events"):
                streams.append(request)
            response = web.StreamResponse(status=upstream.status)
            response.content_type = upstream.content_type
            with suppress(ConnectionError):
                await response.prepare(request)
                async for chunk in upstream.content.iter_any():
                    await response.write(chunk)
            return response

    async with aiohttp.ClientSession() as client, serving(forward) as url:
        await browser.open(f"{url}/#/decisions")
        await browser.until(IS_LIVE)
        assert not await browser.run(f"Boolean({LOG_OUT})")
        await browser.until("performance.getEntries().some((entry) => entry.name.includes('decisions?'))")
        await screen.store.commit([], fleet.drain())
        await browser.until_text("br is drained")
        streams[0].transport.abort()
        await until(lambda: len(streams) > 1)
        assert streams[1].headers["Last-Event-ID"]
        await browser.until(IS_LIVE)
        await browser.open("about:blank")
    assert authorizations == {None}
