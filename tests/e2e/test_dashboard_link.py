# SPDX-License-Identifier: Apache-2.0
"""The link that `gtm lab up` prints shows the loss of each site, in a real browser."""

import asyncio
from urllib.parse import urlsplit

import pytest

from tests.e2e.world import MARKS, eventually
from tests.support.browser import CHROMIUM, open_browser
from tests.support.command import Command

pytestmark = [
    *MARKS,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]
IS_LIVE = "document.querySelector('.live')?.innerText.startsWith('live')"


async def until_live(browser, condition):
    """Wait until the page shows current data that meets a condition. A failback can take minutes."""
    await eventually(lambda: browser.run(f"Boolean({IS_LIVE} && {condition})"), condition, timeout_s=300)


async def lose_and_restore(browser, lab, site):
    card = f".cluster[data-key={site}]"
    incident = f"document.querySelector('[data-incident=\"cluster-lost/{site}\"]')"
    await lab("kill", site)
    await until_live(
        browser, f"document.querySelector('{card}.bad') && {incident}?.innerText.includes('What gtm did')"
    )
    await browser.run("location.hash = '#/services'")
    await until_live(browser, "document.querySelector('tbody')?.innerText.includes('shop/web')")
    await browser.run("location.hash = '#/world'")
    await lab("start", site)
    await until_live(browser, f"document.querySelector('{card}:not(.bad)') && !{incident}")


async def test_the_printed_link_survives_the_loss_of_each_site_and_ends_with_the_lab(tmp_path):
    async def lab(*arguments):
        ran = await Command(tmp_path)("lab", *arguments, "--dir", str(tmp_path / "lab"), timeout_s=400)
        assert ran.code == 0, ran.out + ran.err
        return ran.out

    async with open_browser(tmp_path) as browser:
        try:
            link = (await lab("up")).partition("Dashboard: ")[2].split()[0]
            await browser.open(link)
            await browser.until_text("3 of 3 clusters healthy")
            for site in ("eu", "us", "ap"):
                await lose_and_restore(browser, lab, site)
        finally:
            await lab("down")
        await browser.until("document.querySelector('.view.grey') && document.title.startsWith('Offline')")
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection("127.0.0.1", urlsplit(link).port)
