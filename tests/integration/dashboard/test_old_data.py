# SPDX-License-Identifier: Apache-2.0
"""The dashboard never shows old data as current, and no state outlives its view."""

import json
import re
from pathlib import Path

import pytest

from gtm.api.client import ApiClient
from gtm.api.dashboard.proxy import serve_dashboard
from tests.integration.dashboard import fleet
from tests.integration.dashboard.screen import check_accessibility
from tests.support.browser import CHROMIUM
from tests.support.tcp_proxy import TcpProxy

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]
GUIDE = Path(__file__).parents[3] / "docs" / "operations" / "monitor.md"
IS_LIVE = "document.querySelector('.live').innerText.startsWith('live') && !document.querySelector('.grey')"
IS_OFFLINE = "document.querySelector('.view.grey') && document.title === 'Offline · Overview · gtm'"
HIDDEN_TABS = """[...document.querySelectorAll('nav a')].filter((link) =>
  link.getBoundingClientRect().right > document.querySelector('nav').getBoundingClientRect().right + 1
).map((link) => link.innerText)"""
WAKE_UP_AN_HOUR_LATER = """{
  const now = Date.now;
  Date.now = () => now() + 3600000;
  document.dispatchEvent(new Event('visibilitychange'));
  [document.title, document.querySelector('.view').className, document.querySelector('h1').innerText];
}"""
"""Returns the page as it is before any new response can arrive."""


def intercept(path, response):
    """A script that gives each request for `path` the value of the expression `response`."""
    return f"""{{
      const send = fetch;
      window.fetch = (url, options) => (url.includes('/v1/{path}') ? {response} : send(url, options));
    }}"""


async def test_a_hanging_server_turns_the_page_grey_until_it_responds_again(screen):
    browser = screen.browser
    await browser.size(1280)
    async with TcpProxy(screen.url.removeprefix("http://")) as proxy:
        await browser.open(f"http://{proxy.endpoint}/#token={screen.operator}")
        await browser.until_text("4 of 4 clusters healthy")
        proxy.stall()
        try:
            await browser.until(IS_OFFLINE)
            text = await browser.run("document.querySelector('main').innerText")
            assert f"No response from {proxy.endpoint}. This page shows what m1 knew at " in text
            assert "Run gtm dashboard" in text
            assert "No active incidents" not in text
            assert "clusters healthy" not in text
            assert await browser.run(HIDDEN_TABS) == []
            await check_accessibility(browser)
            await browser.run("location.hash = '#/services'")
            await browser.until_text("This view has no data")
        finally:
            proxy.flow()
        await browser.until(f"{IS_LIVE} && document.body.innerText.includes('shop/checkout')")


async def test_the_notice_names_the_site_and_puts_other_sites_first(screen):
    sites = {"m1": "eu", "dns-1": "eu", "m2": "us", "us": "us"}
    witnesses = [{"name": name, "site": site} for name, site in sites.items()]
    status = {"name": "m1", "witnesses": witnesses, "clusters": [{"name": "us"}]}
    await screen.show("gateways")
    text = await screen.browser.run(
        "import('/dashboard/freshness.js').then(({ notices }) => "
        f"notices({{ status: {status} }}, {{}}, {{ isOffline: true, dataAt: 0 }}).textContent)"
    )
    assert "what m1 at site eu knew" in text
    assert text.endswith("open the dashboard of m2 at site us or dns-1 at site eu.")


async def test_the_notice_puts_lost_sites_and_silent_processes_last(screen):
    sites = {"m1": "us", "dns-1": "fra", "dns-2": "sa", "dns-3": "us", "dns-4": "ap", "eu": "fra"}
    witnesses = [{"name": name, "site": site, "silent": name == "dns-2"} for name, site in sites.items()]
    fleet_status = {"name": "m1", "witnesses": witnesses, "clusters": [{"name": "eu", "liveness": "LOST"}]}
    nodes = [{"name": "a"}, {"name": "b", "error": "refused the connection"}, {"name": "c", "error": ""}]
    await screen.show("gateways")
    for status, order in (
        (fleet_status, "dns-4 at site ap or dns-3 at site us or dns-1 at site fra or dns-2 at site sa"),
        ({"standalone": True, "nodes": nodes}, "c or b"),
    ):
        text = await screen.browser.run(
            "import('/dashboard/freshness.js').then(({ notices }) => "
            f"notices({{ status: {json.dumps(status)} }}, {{}}, "
            "{ isOffline: true, dataAt: 0 }).textContent)"
        )
        assert text.endswith(f"the dashboard of {order}.")


async def test_a_tab_that_slept_is_grey_until_new_data_arrives(screen):
    browser = screen.browser
    await screen.show("world")
    await browser.until(f"{IS_LIVE} && document.querySelector('svg .flow')")
    assert await browser.run(WAKE_UP_AN_HOUR_LATER) == [
        "Offline · Overview · gtm",
        "view grey",
        "The current state is unknown",
    ]
    await browser.until(IS_LIVE)


@pytest.mark.parametrize("path", ["traffic", "status"])
async def test_a_view_that_cannot_load_says_why(screen, path):
    browser = screen.browser
    failure = "Promise.resolve(Response.json({ error: { faults: ['out of order'] } }, { status: 500 }))"
    await screen.show("gateways")
    await browser.until_text("gw-0")
    await browser.run(intercept(path, failure) + "location.hash = '#/services'")
    await browser.until_text("out of order")
    await browser.until(
        "document.querySelector('.grey') || document.body.innerText.includes('This view has no data')"
    )
    assert "Loading" not in await browser.run("document.body.innerText")


async def test_the_local_dashboard_leaves_a_manager_that_hangs(screen):
    browser, manager = screen.browser, screen.url.removeprefix("http://")
    async with (
        TcpProxy(manager) as first,
        ApiClient([first.endpoint, manager], None, token=screen.token) as client,
        serve_dashboard(client) as link,
    ):
        await browser.open(link)
        await browser.until_text("4 of 4 clusters healthy")
        first.stall()
        try:
            await screen.store.commit([], [fleet.refusal()])
            await browser.until(f"{IS_LIVE} && document.title === '(1) Overview · gtm'")
        finally:
            first.flow()
        await browser.run("document.querySelector('.who button').click()")
        assert await browser.run("document.title") == "gtm"


async def test_a_search_stays_with_its_view(screen):
    browser, box = screen.browser, "document.querySelector('input[type=search]')"
    await screen.show("dns")
    await browser.until_text("checkout.example.org")
    await browser.run(f"{box}.focus()")
    await browser.ask("Input.insertText", text="search")
    await browser.until("!document.body.innerText.includes('checkout.example.org')")
    await browser.run("location.hash = '#/decisions'")
    await browser.until_text("Decision log")
    assert await browser.run(f"{box}.value") == ""
    await browser.run(f"{box}.focus()")
    await browser.ask("Input.insertText", text="no such entry")
    await browser.run("history.back()")
    await browser.until_text("search.example.org")
    assert await browser.run(f"{box}.value") == "search"


async def test_leaving_a_view_cancels_its_requests(screen):
    browser = screen.browser
    await screen.show("gateways")
    await browser.until_text("gw-0")
    unanswered = "new Promise(() => { window.signal = options.signal; })"
    await browser.run(intercept("graph", unanswered) + "location.hash = '#/graph'")
    await browser.until("window.signal")
    await browser.run("location.hash = '#/gateways'")
    await browser.until("window.signal.reason.name === 'AbortError'")


async def test_an_unknown_route_is_not_found(screen):
    browser = screen.browser
    await screen.show("gateways")
    for route in ("services/100%", "nope", "constructor", "services/shop", "services/shop/nope", "dns/x"):
        await browser.run("location.hash = '#/gateways'")
        await browser.until_text("Gateways by state")
        await browser.run(f"location.hash = '#/{route}'")
        await browser.until("document.querySelector('h1').innerText === 'Not found'")
    assert browser.console_errors == []


async def test_the_guide_lists_every_view(screen):
    await screen.show("world", screen.operator)
    await screen.browser.until_text("Traffic flow")
    tabs = await screen.browser.run("[...document.querySelectorAll('nav a')].map((link) => link.innerText)")
    table = GUIDE.read_text().partition("| View | Shows |\n")[2].partition("\n\n")[0]
    assert re.findall(r"^\| (.+?) \|", table, re.MULTILINE) == tabs


async def test_without_etcd_no_view_is_green(screen):
    browser = screen.browser
    await screen.show("checks")
    await browser.until("document.querySelector('.tag.good')")
    await screen.etcd.members[0].kill()
    try:
        await browser.until_text("m1 cannot reach etcd")
        assert re.match("Stale|Offline", await browser.run("document.title"))
        style = "getComputedStyle(document.querySelector('.view'))"
        good, idle = await browser.run(f"['--good', '--idle'].map((name) => {style}.getPropertyValue(name))")
        assert good == idle
    finally:
        await screen.etcd.members[0].start()


async def test_a_view_that_needs_etcd_says_so_in_plain_words(screen):
    browser = screen.browser
    await screen.show("gateways")
    await browser.until(IS_LIVE)
    await screen.etcd.members[0].kill()
    try:
        await browser.until_text("m1 cannot reach etcd")
        await browser.run("location.hash = '#/drills'")
        await browser.until_text("This view has no data")
        await browser.until("document.querySelector('.alarms [role=alert]')")
        alerts = await browser.run("document.querySelector('.alarms').innerText")
        assert "This view needs etcd, which is unreachable." in alerts
        assert "UNAVAILABLE" not in alerts
    finally:
        await screen.etcd.members[0].start()
