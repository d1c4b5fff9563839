# SPDX-License-Identifier: Apache-2.0
"""The drills view in a real browser."""

import msgspec
import pytest

from gtm.drill.records import State, state_key
from gtm.model.override import Action, Override
from gtm.store import codec, keys
from gtm.store.protocol import Delete, Put
from tests.integration.dashboard import fleet
from tests.support.browser import CHROMIUM

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]
CARD = "document.querySelector('[aria-labelledby=drill]').innerText"


def button(text: str) -> str:
    return (
        f"[...document.querySelectorAll('main button:enabled')].find(b => b.innerText.startsWith('{text}'))"
    )


async def click(browser, text: str, *counts: int) -> None:
    """Click once for each of `counts`, without a pause. A double-click has the counts 1 and 2."""
    events = "".join(
        f"target.dispatchEvent(new MouseEvent('click', {{bubbles: true, detail: {n}}}));" for n in counts
    )
    reason = "document.querySelectorAll('[name=reason]').forEach((field) => { field.value = 'practice'; });"
    await browser.until(f"((target) => {{ {reason} {events} return true; }})({button(text)})")


async def test_an_unknown_drill_is_not_found(screen):
    await screen.show("drills/nope")
    await screen.browser.until_text("Not found")
    await screen.browser.until_text("there is no such drill")


async def test_a_double_click_starts_one_drill_and_an_abort_says_whether_routing_is_back(screen):
    browser = screen.browser
    await screen.store.commit([], [fleet.drill()])
    await screen.show("drills/evacuation", screen.operator)
    await browser.until(f"{CARD}.includes('Evacuate eu')")
    await browser.run(
        "{ const s = document.querySelector('main select'); s.value = 'drain:br';"
        "s.dispatchEvent(new Event('change')); }"
    )
    await click(browser, "Start", 1, 1)
    await browser.until(
        f"document.querySelector('h1').innerText.includes('Drain br') && {CARD}.includes('Drain br')"
    )
    await click(browser, "Abort", 2)  # after a fast response, the second click can hit the next button
    await browser.until(f"{CARD}.includes('phase 1')")
    writes = [url.rpartition("/")[2] for url in browser.requests if url.endswith(("/start", "/abort"))]
    assert writes == ["start"]

    await browser.run("location.hash = '#/drills/evacuation'")
    await browser.until_text("This page shows an earlier drill")
    assert await browser.run("document.querySelector('h1').innerText") == "Drills"
    await browser.run("document.querySelector('.view > .alarm a').click()")
    await click(browser, "Abort", 1)
    await browser.until(f"{CARD}.includes('aborted') && /Routing is (not )?back/.test({CARD})")


async def test_a_drill_whose_manager_died_is_lost_and_says_whether_routing_is_back(screen):
    browser, drill_id = screen.browser, "drill-20200101-000000-0000"
    state = State(
        id=drill_id, title="t", owner="o", reason="r", began_at=0, wall_time_s=0, clusters=("ap",), phase="1"
    )
    override = Override(cluster="ap", action=Action.DRAIN, owner="o", reason="r", created_at=0)
    key = keys.override(f"{drill_id}-1")
    await screen.store.commit(
        [], [Put(state_key(drill_id), msgspec.json.encode(state)), Put(key, codec.encode(override))]
    )
    await screen.show(f"drills/{drill_id}")
    await browser.until(f"{CARD}.includes('lost') && {CARD}.includes('overrides are still in effect')")
    await screen.store.commit([], [Delete(key)])
    await browser.until(f"/Routing is (back|not back for)/.test({CARD})")
