# SPDX-License-Identifier: Apache-2.0
"""Searches, lists and the navigation keep the user's place."""

import pytest

from gtm.model.ids import ServiceKey
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.dashboard.test_incidents import cells, click, type_into
from tests.support.browser import CHROMIUM
from tests.support.records import report

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]


async def test_a_token_of_spaces_is_empty(screen):
    await screen.browser.open(f"{screen.url}/")
    await type_into(screen.browser, "input[name=token]", "   ")
    await screen.browser.press("Enter", 13)
    await screen.browser.until_text("Login failed: the token is empty.")


async def test_the_arrow_keys_move_through_the_clusters_to_drain(screen):
    browser = screen.browser
    await screen.show("drain", screen.operator)
    await browser.until("(document.querySelector('select[name=cluster]').focus(), true)")
    for name in ("ap", "br"):
        await browser.press("ArrowDown", 40)
        await browser.until_text(f"Forecast: if {name} is drained")
        assert await browser.run("document.activeElement.name") == "cluster"


async def test_a_phone_shows_on_which_side_the_other_views_are(screen):
    browser = screen.browser
    cues = "['::before', '::after'].map((side) => getComputedStyle(document.querySelector('nav'), side))"
    cues += """.map(({ content, visibility }) => content !== 'none' && visibility === 'visible').join()"""
    await screen.show("world")
    await browser.size(360)
    await browser.until(f"{cues} === 'false,true'")
    await browser.run("document.querySelector('nav').scrollLeft = 9999")
    await browser.until(f"{cues} === 'true,false'")
    await browser.size(1280)
    await browser.until(f"{cues} === 'false,false'")


async def test_a_link_keeps_its_target_when_the_rows_move(screen):
    browser = screen.browser
    await screen.show("services")
    await browser.until("window.link = document.querySelector('tbody a[href$=web]')")
    for first in ("shop/checkout", "shop/web"):
        await click(browser, "Service")
        await browser.until(f"{cells('Current traffic', 1)}.startsWith('{first}')")
        assert await browser.run("[link.isConnected, link.hash]") == [True, "#/services/shop/web"]


@pytest.mark.parametrize("word", ["us", "degraded"])
async def test_a_search_finds_the_words_of_a_row_and_back_keeps_it(screen, word):
    browser, is_found = screen.browser, f"{cells('Current traffic', 1)} === 'shop/web'"
    half = Put(keys.service_report("us", ServiceKey("shop", "web")), codec.encode(report(5, 8)))
    await screen.store.commit([], [half])
    await screen.show("services")
    await type_into(browser, "input[type=search]", word)
    await browser.until(is_found)
    await browser.press("Enter", 13)
    await browser.until("document.querySelector('h1').innerText === 'shop/web'")
    await browser.run("history.back()")
    await browser.until(f"{is_found} && document.querySelector('input[type=search]').value === '{word}'")
