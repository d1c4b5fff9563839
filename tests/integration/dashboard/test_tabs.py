# SPDX-License-Identifier: Apache-2.0
"""Any number of tabs stay live, although a browser opens only six connections to one server."""

from contextlib import AsyncExitStack

import pytest

from tests.integration.dashboard import fleet
from tests.integration.dashboard.test_old_data import IS_LIVE
from tests.support.browser import CHROMIUM
from tests.support.waiting import until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]
LOSSES = "document.body.innerText.split('→ LOST').length"


async def open_decisions(tab, screen):
    await tab.open(f"{screen.url}/#token={screen.token}")
    await tab.until(IS_LIVE)
    await tab.run("location.hash = '#/decisions'")


async def test_ten_tabs_get_every_change(screen):
    async with AsyncExitStack() as stack:
        tabs = [screen.browser] + [
            await stack.enter_async_context(screen.browser.new_tab()) for _ in range(9)
        ]
        for tab in tabs:
            await open_decisions(tab, screen)
        await screen.store.commit([], fleet.drain())
        for tab in tabs:
            await tab.until_text("br is drained: last fallback only")
            await tab.until(IS_LIVE)
            assert tab.console_errors == []


@pytest.mark.parametrize(("cluster", "ending"), [("ap", "closes"), ("us", "hangs")])
async def test_another_tab_takes_over_the_stream(screen, cluster, ending):
    first = screen.browser
    await open_decisions(first, screen)
    async with first.new_tab() as last:
        await open_decisions(last, screen)
        first.requests.clear()
        if ending == "closes":
            await last.open("about:blank")
        else:
            await last.ask("Debugger.enable")
            await last.ask("Debugger.pause")
        await until(lambda: any(url.endswith("/api/v1/events") for url in first.requests))
        await first.until_text("Weight, health and override changes")
        before = await first.run(LOSSES)
        await screen.store.commit([], fleet.loss(cluster))
        await first.until(f"{LOSSES} > {before} && {IS_LIVE}")
