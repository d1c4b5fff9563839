# SPDX-License-Identifier: Apache-2.0
"""The dashboard in a real browser, before a real manager with a fleet's records."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from gtm.drill.records import report_key
from gtm.drill.report.html import page
from gtm.drill.report.result import Outcome
from gtm.store import codec, keys
from gtm.store.protocol import Delete, Put
from tests.integration.dashboard import fleet
from tests.integration.dashboard.screen import AXE, BEYOND_THE_EDGE, VIOLATIONS, Screen
from tests.support.browser import CHROMIUM
from tests.support.gateway_world import cluster_document
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import until_answered
from tests.unit.drill.report.test_measurements import report

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]


async def test_who_has_no_token_sees_a_form_and_nothing_else(screen: Screen) -> None:
    browser = screen.browser
    await browser.open(f"{screen.url}/")
    await browser.until("document.activeElement.name === 'token'")
    await browser.ask("Input.insertText", text="gtm_guess")
    await browser.press("Enter", 13)
    await browser.until_text("the token is unknown")
    assert "shop" not in await browser.run("document.body.innerText")
    await browser.run("document.querySelector('input').value = ''; document.querySelector('input').focus()")
    await browser.ask("Input.insertText", text=screen.token)
    await browser.press("Enter", 13)
    await browser.until_text("No active incidents")
    await browser.run("[...document.querySelectorAll('button')].find(b => b.innerText === 'Log out').click()")
    await browser.until("document.querySelector('form')")
    assert await browser.run("fetch('/api/v1/status').then(r => r.status)") == 401


async def test_an_operator_rehearses_a_failure_and_ends_it(screen: Screen) -> None:
    browser = screen.browser
    await screen.show("drills")
    await browser.until_text("No drills have run yet")
    assert "Start a drill" not in await browser.run("document.body.innerText")
    await screen.show("drills", screen.operator)
    await browser.until("document.querySelector('main select option[value=\"drain:us\"]')")
    choose = (
        "{const s = document.querySelector('main select'); s.value = 'drain:us'; s.onchange({target: s})}"
    )
    await browser.run(choose)
    await browser.until("document.querySelector('main input[name=reason]')")
    await browser.run("document.querySelector('main input[name=reason]').focus()")
    await browser.ask("Input.insertText", text="to see what happens")
    await browser.press("Enter", 13)
    await browser.until_text("phase 1 of 3: 25% of drain us")
    assert await browser.run("document.activeElement.innerText") == "“Drain us” is running"
    await browser.until_text("to see what happens")
    await browser.until_text("drills started here send no requests")
    await browser.run(
        "[...document.querySelectorAll('button')].find(b => b.innerText.startsWith('Abort')).click()"
    )
    await browser.until_text("aborted by bob: requested on the dashboard")
    await browser.until("document.querySelector('table .tag')?.innerText.includes('aborted')")
    await browser.until("document.querySelector('[data-key=summary]')?.innerText.includes('The drill ')")
    assert not (await screen.store.list(keys.override("drill-"))).entries
    assert browser.console_errors == []


async def test_a_drill_that_failed_says_what_was_expected_and_what_came(screen: Screen) -> None:
    browser, drill = screen.browser, fleet.drill()
    ended = msgspec.json.encode(report(Outcome.FAILED, id="evacuation"))
    await screen.store.commit([], [drill, Put(report_key("evacuation"), ended)])
    await screen.show("drills/evacuation")
    await browser.until_text("Expectations")
    assert "failed" in await browser.run("document.querySelector('#drill .tag').innerText")
    row = "[...document.querySelectorAll('[aria-labelledby=drill] tbody tr > *')].map(e => e.innerText)"
    assert await browser.run(row) == ["moved", "w", "m", "✕\nno"]
    await browser.open("about:blank")  # an open page could request the deleted drill and log a 404
    await browser.until("location.href === 'about:blank'")
    await screen.store.commit([], [Delete(drill.key), Delete(report_key("evacuation"))])
    assert browser.console_errors == []


async def test_a_manager_without_dns_shows_the_planned_answer(screen: Screen) -> None:
    browser = screen.browser
    await screen.show("map/shop/web")
    await browser.until("document.querySelector('[name=address]')")
    await browser.run("document.querySelector('[name=address]').focus()")
    await browser.ask("Input.insertText", text="192.0.2.9")
    await browser.press("Enter", 13)
    await browser.until_text("This process does not answer DNS queries for web.example.org")
    assert await browser.run("document.querySelectorAll('[data-type=A] code').length") > 0
    assert browser.console_errors == []


async def test_a_service_is_found_by_a_part_of_its_name(screen: Screen) -> None:
    browser = screen.browser
    await screen.show("services")
    await browser.until_text("shop/checkout")
    await browser.run("document.querySelector('input[type=search]').focus()")
    await browser.ask("Input.insertText", text="sear")
    await browser.press("Enter", 13)
    await browser.until("document.querySelector('h1').innerText === 'shop/search'")
    await browser.run("history.back()")
    await browser.until("document.querySelector('h1').innerText === 'Services'")
    assert browser.console_errors == []


async def test_a_failure_shows_by_itself_with_its_reason(screen: Screen) -> None:
    browser = screen.browser
    await screen.show("world")
    await browser.until_text("No active incidents")
    # Until an earlier test's drain has ramped back, there are more flows.
    await browser.until("document.querySelectorAll('svg .flow.good').length === 8")
    await screen.store.commit([], [Delete(keys.heartbeat("ap")), fleet.silence(), fleet.refusal()])
    await browser.until_text("2 active incidents")
    await browser.until("document.querySelector('.cluster.held .tag').innerText.includes('STALE')")
    await browser.until_text("What gtm did\nIts last report stays in effect")
    assert await browser.run("document.querySelector('[data-incident=\"agent-silent/ap\"]') !== null")
    await browser.until("document.querySelectorAll('svg .flow.old').length === 2")
    await browser.until_text("1190 requests/s of demand (smoothed, without silent clusters)")
    await screen.store.commit([], fleet.drain())
    await browser.until(
        "/^br .* ann: kernel update/.test(document.querySelector('[data-activity=drain]').innerText)"
    )
    assert await browser.run("document.querySelector('h1').innerText") == "2 active incidents"
    await browser.run("location.hash = '#/decisions'")
    await browser.until_text("br is drained: last fallback only")
    await browser.until_text("FRESH → STALE")
    await browser.until("document.querySelector('[aria-label=Timeline]').innerText.includes('kernel update')")
    await browser.run("location.hash = '#/gateways'")
    await browser.until_text("EnvoyFilter/shop/limits")
    assert browser.console_errors == []


async def test_a_manager_that_goes_away_is_told_and_what_was_known_stays(screen: Screen) -> None:
    browser = screen.browser
    async with TcpProxy(screen.url.removeprefix("http://")) as proxy:
        await browser.open(f"http://{proxy.endpoint}/#token={screen.token}")
        await browser.until_text("Traffic flow")
        proxy.refuse = True
        proxy.cut()
        await browser.until_text(f"No response from {proxy.endpoint}. This page shows what m1 knew at ")
        assert await browser.run("document.querySelectorAll('.cluster').length") == len(fleet.CLUSTERS)
        await browser.until_text("offline")
        proxy.refuse = False
        await browser.until("document.querySelector('.live') && !document.querySelector('main [role=alert]')")
        await browser.open("about:blank")
        await browser.until("location.href === 'about:blank'")


async def test_a_page_that_is_opened_later_shows_what_was_before(screen: Screen) -> None:
    browser = screen.browser
    await screen.show("services/shop/web")
    await browser.until("document.querySelector('[aria-labelledby=lately] canvas')")
    address = "services/shop/web/history?from=clients:eu"
    past: dict[str, Any] = {}

    async def known() -> bool:
        past.update(await screen.get(address))
        return bool(past["series"])

    await until_answered(known)
    (eu,) = [each for each in past["series"] if each["cluster"] == "eu"]
    assert (eu["planned"][0], eu["measured"][0]) == (100, 100)
    assert browser.console_errors == []


async def test_a_drills_report_is_one_file_that_opens_by_itself(screen: Screen, tmp_path: Path) -> None:
    browser, path = screen.browser, tmp_path / "drill.html"
    path.write_text(page(report()))
    await browser.open("about:blank")  # the page before would go on asking for a moment
    await browser.until("location.href === 'about:blank'")
    browser.requests.clear()
    await browser.size(360)
    await browser.open(path.as_uri())
    await browser.until_text("Details")
    assert await browser.run("document.querySelectorAll('svg').length") == 1
    assert await browser.run("document.documentElement.scrollWidth") <= 360
    if AXE.exists():
        await browser.ask("Runtime.evaluate", expression=AXE.read_text())
        assert await browser.run(VIOLATIONS) == []
    await browser.size(1280)
    assert (browser.requests, browser.console_errors) == ([path.as_uri()], [])


VIEWS = {
    "services/shop/web": "Split of the traffic from",
    "services": "shop/checkout",
    "map": "Where does this address go",
    "graph": "errors not measured",
    "checks": "gateway gw-0, public listener",
    "drain/eu": "Drain or undrain a cluster",
    "dns": "web.example.org",
    "gateways": "gw-0",
    "decisions": "Weight, health and override changes",
    "drills": "Forecast and measured split",
    "recovery": "Losing one site at a time",
    "whatif": "Losing one cluster at a time",
    "world": "Traffic flow",
}
"""Each with what it shows once it has loaded."""


async def test_every_view_fits_a_telephone_and_asks_nobody_else(screen: Screen) -> None:
    browser = screen.browser
    await screen.store.commit([], [fleet.drill()])
    browser.requests.clear()
    choose_first = "document.querySelector('fieldset button').click()"
    choose_drain = "document.querySelector('fieldset select').onchange({target: {value: 'drain'}})"
    await screen.show("world")
    await browser.size(360)
    for view, text in VIEWS.items():
        await browser.run(f"location.hash = '#/{view}'")
        await browser.until_text(text)
        if view == "whatif":
            await browser.run(choose_first)
            await browser.until("document.querySelector('.gauge')")
            assert await browser.run("document.documentElement.scrollWidth") <= 360
            await browser.run(choose_drain)  # a loss that the witnesses would not detect changes no weight
            await browser.until_text("Weight changes")
        await browser.run("document.querySelectorAll('details').forEach((each) => { each.open = true; })")
        assert await browser.run("document.documentElement.scrollWidth") <= 360, view
        assert await browser.run(BEYOND_THE_EDGE) == [], view
        unnamed = "[...document.querySelectorAll('button, select, input, a')].filter(e => "
        unnamed += "!(e.innerText ?? e.textContent).trim()"  # a link in an SVG has no innerText
        unnamed += " && !e.ariaLabel && !e.labels?.length).map(e => e.outerHTML)"
        assert await browser.run(unnamed) == [], view
        assert await browser.run("document.querySelectorAll('h1').length") == 1
    await browser.size(1280)
    assert all(url.startswith(screen.url) for url in browser.requests), browser.requests
    assert browser.console_errors == []


@pytest.mark.skipif(not AXE.exists(), reason="no axe-core; `.ci/setup browser` installs it")
@pytest.mark.parametrize("scheme", ["light", "dark"])
async def test_everybody_can_use_every_view(screen: Screen, scheme: str) -> None:
    browser = screen.browser
    await screen.store.commit([], [fleet.drill()])
    feature = {"name": "prefers-color-scheme", "value": scheme}
    await browser.ask("Emulation.setEmulatedMedia", features=[feature])
    await screen.show("world", screen.operator)
    await browser.ask("Runtime.evaluate", expression=AXE.read_text())
    for view, text in VIEWS.items():
        await browser.run(f"location.hash = '#/{view}'")
        await browser.until_text(text)
        assert await browser.run(VIOLATIONS) == [], view


async def test_a_forecast_goes_by_keyboard(screen: Screen) -> None:
    browser = screen.browser
    await screen.show("whatif")
    await browser.until("document.querySelector('fieldset button')")
    await browser.run("document.querySelector('fieldset button:nth-of-type(3)').focus()")
    await browser.press("Enter", 13)
    await browser.until_text("If eu is lost")
    await browser.until("document.querySelectorAll('.gauge').length === 3")
    assert await browser.run("document.activeElement.innerText") == "eu"
    await browser.run(
        "{const s = document.querySelector('fieldset select'); s.value = 'drain'; s.onchange({target: s})}"
    )
    await browser.until("document.querySelector('input[type=range]')")
    loads = "[...document.querySelectorAll('.gauge .number')].map(e => e.innerText).join()"
    whole = await browser.run(loads)
    await browser.run("document.querySelector('input[type=range]').focus()")
    await browser.press("Home", 36)
    await browser.until_text("Drain progress: 0 %")
    assert await browser.run(loads) != whole


async def test_who_skips_the_navigation_stays_in_the_view(screen: Screen) -> None:
    browser = screen.browser
    await screen.show("gateways")
    await browser.until("document.querySelector('h1')")
    await browser.run("document.querySelector('.skip').focus()")
    await browser.press("Enter", 13)
    assert await browser.run("[location.hash, document.activeElement.id]") == ["#/gateways", "main"]


async def test_what_the_keyboard_reaches_is_never_behind_the_header(screen: Screen) -> None:
    browser = screen.browser
    await browser.size(360, 300)
    await screen.show("dns")
    await browser.until("document.querySelectorAll('article a').length === 3")
    await browser.run("document.querySelectorAll('article a')[2].focus()")
    above = "document.querySelectorAll('article a')[1].getBoundingClientRect().top"
    await browser.run(f"scrollBy(0, {above} - 10)")
    assert await browser.run(above) == pytest.approx(10, abs=1)
    await browser.press("Tab", 9, shift=True)
    assert await browser.run("document.activeElement === document.querySelectorAll('article a')[1]")
    assert await browser.run(f"{above} - document.querySelector('header').offsetHeight") >= 0
    await browser.size(1280)


async def test_who_opens_a_link_on_a_telephone_sees_which_view_it_is(screen: Screen) -> None:
    browser = screen.browser
    await browser.size(360)
    await screen.show("drills")
    await browser.until("document.querySelector('h1').innerText === 'Drills'")
    await browser.run("window.before = true")
    await browser.ask("Page.reload")
    await browser.until("!window.before && document.querySelector('h1').innerText === 'Drills'")
    assert await browser.run("document.querySelector('[aria-current]').getBoundingClientRect().right") <= 360
    await browser.size(1280)


async def test_names_never_become_markup(screen: Screen) -> None:
    value = {"cluster": "us", "action": "weight", "weight": 1, "owner": "<img src=x onerror=alert(1)>"}
    record = msgspec.json.encode({**value, "reason": "<b>x</b>", "created_at": 0.0})
    await screen.store.commit([], [Put(keys.override("markup"), record)])
    await screen.show("world")
    await screen.browser.until_text("by <img src=x onerror=alert(1)>")
    # The timeline's own steps begin with a bold time.
    markup = "main img, main b:not(.steps > li > b:first-child)"
    assert await screen.browser.run(f"document.querySelectorAll('{markup}').length") == 0
    assert screen.browser.console_errors == []


async def test_many_clusters_are_shown_by_region_and_only_those_in_trouble_one_by_one(screen: Screen) -> None:
    more = [cluster_document(f"z{number}", f"z{number}.test") for number in range(20)]
    await screen.store.commit([], [Put(keys.document(each.key), codec.encode(each)) for each in more])
    await screen.show("world")
    await screen.browser.until_text("Traffic flow by region")
    await screen.browser.until_text("All 24 clusters")
    assert await screen.browser.run("document.querySelectorAll('.cluster').length") <= 14
    assert await screen.browser.run("document.querySelectorAll('.cluster.good').length") == 0
    assert screen.browser.console_errors == []
