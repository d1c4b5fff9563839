# SPDX-License-Identifier: Apache-2.0
"""The pages stay truthful after a bad change, a lost response and the loss of clusters."""

import json

import pytest
import pytest_asyncio

from gtm.model.change_samples import ChangeSample, Outcome, OutcomeCount
from gtm.model.ids import ServiceKey
from gtm.model.signals import RESPONSES_SHARD, SignalReport
from gtm.store import codec, keys
from gtm.store.protocol import Delete, Put
from tests.integration.dashboard import fleet
from tests.integration.dashboard.screen import check_accessibility, open_screen
from tests.integration.dashboard.test_forecasts import choose
from tests.integration.dashboard.test_incidents import cells, click, type_into
from tests.integration.dashboard.test_old_data import IS_LIVE, intercept
from tests.support.browser import CHROMIUM
from tests.support.records import report

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]
WEB = ServiceKey("shop", "web")
ABORT_HALF = """\
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web.shop.global]
  http:
    - fault: {abort: {httpStatus: 503, percentage: {value: 50}}}
      route: [{destination: {host: web.shop.global}}]
"""
ERRORS_RISE_AT_THE_MARK = """(() => {
  const { spec } = [...document.querySelectorAll('gtm-chart')].find(({ spec }) => spec.label === 'Errors');
  const { at } = spec.marks.find(({ label }) => label.startsWith('apply'));
  const all = spec.series.flatMap(({ points }) => points);
  const step = all[1][0] - all[0][0];
  const isCalmBefore = all.every(([x, percent]) => x >= at - step || !percent);
  return isCalmBefore && all.some(([x, percent]) => x >= at && percent === 50);
})()"""
MAIN = "document.querySelector('main').innerText"
ALL_CURRENT = f"{cells('Losing one', 2)}.split('|').filter((text) => !/out of date/.test(text)).length === 4"
ALL_OUT_OF_DATE = f"{cells('Losing one', 2)}.match(/out of date/g)?.length === 4"


@pytest_asyncio.fixture(loop_scope="module")
async def screen(tmp_path):
    """Each test damages a fleet of its own."""
    async with open_screen(tmp_path) as opened:
        yield opened


def aborted_calls(cluster, record):
    half = round(10 * fleet.CALLS[cluster])
    aborts = OutcomeCount(
        outcome=Outcome.REJECTED,
        status=503,
        count=half,
        new=half,
        reports=4,
        began_after=record,
        is_ongoing=True,
    )
    sample = ChangeSample(
        record=record,
        service=str(WEB),
        baseline_s=60,
        usual_per_s=fleet.CALLS[cluster],
        window_s=20,
        successes=half,
        outcomes=(aborts,),
    )
    return Put(keys.signals(cluster, RESPONSES_SHARD), codec.encode(SignalReport(changes=(sample,))))


async def test_the_charts_show_the_errors_of_a_bad_change(screen):
    browser = screen.browser
    await screen.store.commit([], [put for name in fleet.CLUSTERS for put in fleet.signals(name)])
    await screen.show("services/shop/web", screen.operator)
    await browser.until(f"{cells('Errors', 2)} === '0 %|0 %|0 %|0 %'")
    body = json.dumps({"text": ABORT_HALF, "reason": "a bad change"})
    await browser.run(f"import('/dashboard/api.js').then((api) => api.post('documents', {body}))")
    await screen.store.commit([], [aborted_calls(name, record=1) for name in fleet.CLUSTERS])
    await browser.until_text("gtm rollback 1")
    await browser.until(f"{cells('Errors', 2)} === '50 %|0 %|0 %|0 %|0 %'")
    await browser.until(ERRORS_RISE_AT_THE_MARK)
    assert "Prometheus" not in await browser.run(MAIN)
    await check_accessibility(browser)

    await browser.run("location.hash = '#/world'")
    await browser.until("document.querySelectorAll('.cluster.held').length === 4")
    await browser.until_text("gtm rollback 1")
    assert await browser.run("document.querySelectorAll('main a[href*=drain]').length") == 0

    await screen.store.commit([], [Delete(keys.signals(name, RESPONSES_SHARD)) for name in fleet.CLUSTERS])
    await browser.run("location.hash = '#/services/shop/web'")
    await browser.until(f"{cells('Errors', 2)} === '\N{EN DASH}|0 %|0 %|0 %|0 %'")
    assert await browser.run(cells("Errors", 4)) == "50 %|0 %|0 %|0 %|0 %"


async def test_a_drain_without_a_response_is_unknown_until_it_appears(screen):
    browser = screen.browser
    await screen.show("drain/ap", screen.operator)
    await type_into(browser, "input[name=reason]", "disk")
    lost = "(window.deliver = () => send(url, options), Promise.reject(new TypeError('Failed to fetch')))"
    await browser.run(
        intercept("overrides", f"(options.body?.includes('disk') ? {lost} : send(url, options))")
    )
    await click(browser, "Drain ap")
    await browser.until_text("The result is unknown")
    await browser.run("deliver().then((response) => response.text())")
    await browser.until_text("Drain set by bob")
    assert await browser.run("document.querySelectorAll('main [role=alert]').length") == 0


async def test_an_offline_page_offers_no_drain_and_counts_no_healthy_time(screen):
    browser, button = screen.browser, "document.querySelector('main form button')"
    await screen.show("drain/ap", screen.operator)
    await browser.until(f"{button}.disabled === false")
    await browser.run(intercept("", "(window.isDown ? Promise.reject(new TypeError()) : send(url, options))"))
    await browser.run("window.isDown = true")
    await browser.until_text("No response from")
    assert await browser.run(f"{button}.disabled")
    await browser.run("window.isDown = false")
    await browser.until(f"{button}.disabled === false")

    await browser.run("location.hash = '#/checks'")
    await browser.until(f"{IS_LIVE} && / for at least /.test({MAIN})")
    await browser.run("window.isDown = true; { const now = Date.now; Date.now = () => now() + 3600000; }")
    await browser.until_text("No response from")
    assert "60 min" not in await browser.run(MAIN)


async def test_a_drained_cluster_that_is_the_last_one_must_stay_up(screen):
    card = "document.querySelector('.cluster[data-key=br]')"
    await screen.store.commit([], fleet.drain())
    await screen.show("world")
    await screen.browser.until(f"{card}.matches('.idle')")
    standby_down = Put(keys.service_report("us", WEB), codec.encode(report(0, 8)))
    elsewhere = [Delete(keys.service_report(name, WEB)) for name in ("ap", "eu")]
    await screen.store.commit([], [standby_down, *elsewhere])
    await screen.browser.until(f"{card}.matches('.held')")
    await screen.browser.until_text("It still gets 100 % of the traffic of shop/web, so it must stay up.")


async def test_a_cluster_that_is_out_for_one_small_service_is_not_healthy(screen):
    browser, search = screen.browser, ServiceKey("shop", "search")
    many = Put(keys.service_report("eu", WEB), codec.encode(report(300, 300)))
    await screen.store.commit([], [many, Put(keys.service_report("eu", search), codec.encode(report(0, 6)))])
    await screen.show("world")
    await browser.until_text("Repair eu")
    await browser.until_text("3 of 4 clusters healthy")
    await browser.until_text("It is out of rotation for shop/search.")


async def test_lost_clusters_count_as_lost(screen):
    browser = screen.browser
    await screen.store.commit([], fleet.loss("eu"))
    await screen.show("services")
    await browser.until(f"{cells('Current traffic', 3)}.includes('24 of 32, 8 not reporting')")
    await browser.run("location.hash = '#/whatif'")
    await browser.until(f"{cells('Losing one', 2)}.split('|')[2] === '✕already lost'")
    await choose(browser, "without", "ap", "br", "us")
    await browser.until_text("All traffic is lost")
    assert "Traffic moved" not in await browser.run(MAIN)


@pytest.mark.parametrize(
    "response", ["new Promise(() => {})", "Promise.reject(new TypeError())"], ids=["hangs", "fails"]
)
async def test_forecasts_that_are_not_renewed_are_out_of_date(screen, response):
    await screen.show("whatif")
    await screen.browser.until(ALL_CURRENT)
    await screen.browser.run(intercept("whatif", response))
    await screen.browser.until(f"{IS_LIVE} && {ALL_OUT_OF_DATE}")


async def test_forecasts_from_before_an_incident_are_out_of_date(screen):
    browser = screen.browser
    await screen.show("world")
    # After a slow computation, the page waits ten times as long before it asks again.
    slow = "new Promise((resolve) => setTimeout(resolve, 10000)).then(() => send(url, options))"
    await browser.run(f"{intercept('whatif', slow)}; location.hash = '#/whatif'")
    await browser.until(ALL_CURRENT)
    await screen.store.commit([], [Put(keys.service_report("eu", WEB), codec.encode(report(0, 8)))])
    await browser.until("document.title.startsWith('(1)')")
    assert await browser.run(ALL_OUT_OF_DATE)
