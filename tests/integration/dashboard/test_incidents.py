# SPDX-License-Identifier: Apache-2.0
"""The views that an engineer uses during an incident, in a real browser."""

import json

import msgspec
import pytest

from gtm.model.vote import GatewayReachability, Vantage
from gtm.store import codec, keys
from gtm.store.protocol import Delete, Put
from tests.integration.dashboard import fleet
from tests.integration.dashboard.screen import check_accessibility
from tests.support import targets
from tests.support.browser import CHROMIUM
from tests.support.checked_servers import Site
from tests.support.ports import free_port
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]

SLOW_FLOWS = """{
  const [now, send] = [Date.now, fetch];
  let skipped = 0;
  Date.now = () => now() + skipped;
  window.fetch = async (url, options) => {
    const response = await send(url, options);
    if (url.endsWith('/flows') && !skipped) { skipped = 8000; window.delayed = true; }
    return response;
  };
}"""
"""Makes the next request for the flows appear to take 8 s, by moving the page's clock."""
SKIP_A_MINUTE = """{
  const now = Date.now;
  let skipped = 0;
  const send = fetch;
  Date.now = () => now() + skipped;
  window.fetch = (url, options) => {
    if (!url.includes('/graph')) return send(url, options);
    skipped = 60000;
    return new Promise(() => {});
  };
}"""
"""The next request for the graph never gets a response, and a minute passes."""


NO_TIMELINE = """{
  const send = fetch;
  window.fetch = (url, options) => (url.includes('/timeline') ? new Promise(() => {}) : send(url, options));
}"""
"""Requests for the timeline never get a response, as when etcd hangs."""


def cells(caption, column):
    """A script for the text of one column of the table with this caption."""
    cell = f'[aria-label^="{caption}"] tbody tr > :nth-child({column})'
    return f"[...document.querySelectorAll('{cell}')].map(e => e.textContent).join('|')"


async def click(browser, text):
    button = f"[...document.querySelectorAll('main button')].find(b => b.innerText.startsWith('{text}'))"
    await browser.until(f"!{button}.disabled && !{button}.click()")


async def select(browser, name, value):
    found = f"document.querySelector('select[name={name}]')"
    await browser.until(found)
    await browser.run(f"{found}.value = '{value}'; {found}.dispatchEvent(new Event('change'))")


async def type_into(browser, selector, text):
    await browser.until(f"document.querySelector('{selector}')")
    await browser.run(f"document.querySelector('{selector}').focus()")
    await browser.ask("Input.insertText", text=text)


async def test_a_gray_failure_shows_in_the_list_the_charts_and_the_graph(screen):
    browser = screen.browser
    await screen.show("services")
    await browser.until_text("No agent reports request rates")
    await screen.store.commit([], [put for name in fleet.CLUSTERS for put in fleet.signals(name)])
    await screen.store.commit([], fleet.signals("eu", failing="checkout"))
    await browser.until(f"{cells('Current traffic', 5)} === '✕15.2 %|0 %|0 %'")
    assert await browser.run(cells("Current traffic", 1)) == "shop/checkout|shop/web|shop/search"
    assert " in eu|" in await browser.run(cells("Current traffic", 2))
    await click(browser, "Requests/s")
    assert await browser.run(cells("Current traffic", 4)) == "715|429|286"
    await click(browser, "Requests/s")
    assert await browser.run(cells("Current traffic", 4)) == "286|429|715"
    await check_accessibility(browser)

    await browser.run("location.hash = '#/world'")
    await browser.until(
        "document.querySelector('.cluster.held[data-key=eu] a').innerText === 'shop/checkout'"
    )

    await browser.run("location.hash = '#/graph'")
    await browser.until("document.querySelector('svg.graph path.bad')")
    red = "[...document.querySelectorAll('svg.graph path.bad')].map(e => e.textContent)"
    assert await browser.run(red) == ["shop/checkout → eu: 124 req/s · 35 % errors"]
    await check_accessibility(browser)

    await browser.run("location.hash = '#/services/shop/checkout'")
    await browser.until(f"{cells('Errors', 2)} === '0 %|0 %|35 %|0 %'")
    assert await browser.run(cells("Current traffic", 3)) == "43.4 %|33.6 %|16.8 %|6.3 %|"
    assert await browser.run(cells("Current traffic", 2)) == "43.4 %|33.6 %|16.8 %|6.3 %|"
    classes = "[...document.querySelectorAll('[data-response-class] dd')].map(e => e.innerText)"
    assert await browser.run(classes) == ["79.8 %", "5 %", "15.2 %"]
    assert await browser.run(cells("Subsets", 4)) == "286"
    await screen.store.commit([], fleet.signals("eu"))
    await browser.until(f"{cells('Errors', 2)} === '0 %|0 %|0 %|0 %'")
    await select(browser, "range", 21600)
    scale = "document.querySelector('gtm-chart').plot.scales.x"
    await browser.until(f"{scale}.max - {scale}.min > 21000")
    assert await browser.run(cells("Errors", 4)) == "0 %|0 %|35 %|0 %"
    await check_accessibility(browser)


async def test_a_chart_without_a_time_axis_is_drawn_and_its_names_stay_text(screen):
    """The drills view draws its trend this way."""
    await screen.show("gateways")
    spec = {
        "label": "Trend",
        "unit": "s",
        "series": [{"name": "<b>x</b>", "colour": "c0", "points": [[0, 3], [2, 5]]}],
    }
    figure = f"module.lines({json.dumps(spec)})"
    await screen.browser.run(f"import('/dashboard/lines.js').then(module => document.body.append({figure}))")
    await screen.browser.until("document.querySelector('.u-legend').textContent.endsWith('<b>x</b>5 s')")
    assert screen.browser.console_errors == []


async def test_old_data_is_not_called_live(screen):
    browser = screen.browser
    await screen.show("graph")
    await browser.until("document.querySelector('svg.graph')")
    await browser.until("/^live · \\d+ s old$/.test(document.querySelector('.live').innerText)")
    await browser.run(SKIP_A_MINUTE)
    await browser.until(
        "/^stale · ([6-9]\\d s|\\d min) old$/.test(document.querySelector('.live').innerText)"
    )


async def test_a_viewer_cannot_drain(screen):
    browser = screen.browser
    await screen.show("drain/us")
    await browser.until_text("Draining needs the operator role")
    assert await browser.run("document.querySelectorAll('main form, a[href*=drain]').length") == 0


async def test_an_operator_drains_and_undrains_with_a_forecast(screen):
    browser, reason = screen.browser, "<b>kernel</b> update"
    await screen.show("drain", screen.operator)
    await select(browser, "cluster", "ap")
    await browser.until_text("Forecast: if ap is drained")
    await browser.until_text("240 now → 0 after")
    await select(browser, "expiry", 900)
    await browser.until_text("of 3 services.")  # the demand forecast
    await click(browser, "Drain ap")
    assert await browser.run("document.activeElement.name") == "reason"  # the browser demands it
    await type_into(browser, "input[name=reason]", reason)
    await check_accessibility(browser)
    await click(browser, "Drain ap")
    await browser.until_text(f"Drain set by bob, “{reason}”")
    (stored,) = await screen.get("overrides")
    assert (stored["cluster"], stored["expires_at"] - stored["created_at"]) == ("ap", pytest.approx(900))
    await type_into(browser, "input[name=reason]", "done")
    await click(browser, "Undrain ap")
    await browser.until_text("Forecast: if ap is drained")
    assert await screen.get("overrides") == []


async def test_a_failed_safety_check_disables_the_drain(screen):
    browser = screen.browser
    document = targets.service(
        {"order": ["solo"]}, "solo", targets=[{"cluster": "solo", "cname": targets.CDN, "check": False}]
    )
    await screen.store.commit([], [Put(keys.document(document.key), codec.encode(document))])
    await screen.show("drain/solo", screen.operator)
    await browser.until("document.querySelector('main form button').disabled")
    assert "shop/solo" in await browser.run("document.querySelector('main .alarm').innerText")


async def test_the_witnesses_votes_on_a_gateway_are_shown(screen):
    browser = screen.browser
    seen = Vantage(gateways={"gw-0": GatewayReachability(ingress=False, public=True)})
    await screen.store.commit([], [Put(keys.vantage("us", "ap"), msgspec.json.encode(seen))])
    await screen.show("checks")
    await type_into(browser, "input[type=search]", "127.0.77.1")
    await browser.until(f"{cells('Checked', 2)} === 'ap|ap'")
    await browser.until(f"/us[^|]*: fails, unreachable.*us[^|]*: passes/.test({cells('Checked', 4)})")
    await check_accessibility(browser)


SERVICE = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  hosts: [www.shop.test]
  targets: [{cluster: fra, address: 127.0.23.1}, {cluster: nyc, address: 127.0.23.2}]
  healthCheck: {protocol: HTTP, port: %d, interval: 1s, timeout: 1s, fall: 2, rise: 2}
"""


async def test_gtm_up_shows_its_targets_their_history_and_dns_rates(screen, tmp_path):
    browser, up, port, fra = screen.browser, Standalone(tmp_path), free_port(), Site()
    up.file.write_text(zone() + SERVICE % port)
    async with (
        fra.running("127.0.23.1", port),
        Site().running("127.0.23.2", port),
        up.running("--allow-network", "127.0.0.0/8"),
    ):
        await browser.open(f"http://{up.api}/#token={(up.state / 'token').read_text().strip()}")
        await browser.until("document.querySelector('nav') && !location.hash")
        await browser.run("location.hash = '#/services/shop/web'")
        await browser.until(f"{cells('Checked', 3)} === '✓healthy|✓healthy'")
        fra.response = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"
        await browser.until(f"{cells('Checked', 3)} === '✕unhealthy|✓healthy'")
        await browser.until(f"/unhealthy: [^|]*503[^|]* healthy/.test({cells('Checked', 5)})")
        assert "503" in await browser.run(cells("Checked", 4))
        await check_accessibility(browser)

        await browser.run("location.hash = '#/dns'")

        async def shows_queries():
            await up.answer("www.shop.test")
            return "nyc" in await browser.run(cells("Steered answers", 1))

        await until_answered(shows_queries, 60)
        assert await browser.run(cells("Queries by response code", 1)) == "NOERROR"
        await check_accessibility(browser)
        await browser.open("about:blank")
        await browser.until("location.href === 'about:blank'")


async def test_one_slow_response_does_not_freeze_the_overview(screen):
    browser = screen.browser
    await screen.show("gateways")
    await browser.until_text("gw-0")
    await browser.run(NO_TIMELINE + SLOW_FLOWS + "location.hash = '#/world'")
    await browser.until("window.delayed && document.querySelector('svg .flow')")
    await screen.store.commit([], fleet.drain())
    await browser.until_text("no traffic · drained")
    await browser.run(SLOW_FLOWS + "window.delayed = false")
    await browser.until("window.delayed")
    await screen.store.commit([], [Delete(keys.load("br", "0"))])  # a change that is not an override
    await browser.until_text("1340 requests/s")


async def test_a_lost_clusters_numbers_do_not_look_current(screen):
    browser, card = screen.browser, "document.querySelector('.cluster[data-key=eu]')"
    await screen.show("world")
    await browser.until(f"{card}.querySelector('meter')")
    await screen.store.commit([], [*fleet.loss("eu"), *fleet.drain(), Delete(keys.load("br", "0"))])
    await browser.until("document.querySelector('[data-incident=\"cluster-lost/eu\"]')")
    await browser.until_text("no traffic · LOST")
    await browser.until(
        f"/last report, \\d+ (s|min) old/.test({card}.innerText) && !{card}.querySelector('meter')"
    )
    await browser.until_text("720 requests/s of demand")
    await check_accessibility(browser)

    await browser.run("location.hash = '#/dns'")
    await browser.until_text("us: 100 % expected, 100 % arrive (smoothed)")
    assert "eu:" not in await browser.run("document.querySelector('[aria-labelledby=landed]').innerText")

    await browser.run("location.hash = '#/services/shop/web'")
    await browser.until_text("All reporting clusters")
    assert await browser.run("document.querySelector('[data-incident=\"cluster-lost/eu\"]') !== null")
    await browser.until(
        "document.querySelector('[data-activity=drain]') && document.querySelector('[data-event]')"
    )
    await browser.until("document.querySelector('gtm-chart').spec.marks.length")
    await check_accessibility(browser)


async def test_without_etcd_no_cluster_or_service_looks_healthy(screen):
    browser = screen.browser
    await screen.show("world")
    await screen.etcd.members[0].kill()
    try:
        await browser.until_text("m1 reaches 0 of")
        await browser.until_text("checks by this manager")
        await browser.until("!document.querySelector('main .tag.good')")
        for view in ("services", "services/shop/search"):
            await screen.show(view)
            await browser.until_text("the health on this page is")
            await browser.until("document.querySelector('main .tag.idle')?.textContent.includes('was ')")
    finally:
        await screen.etcd.members[0].start()
