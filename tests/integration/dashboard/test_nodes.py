# SPDX-License-Identifier: Apache-2.0
"""The dashboard of a `gtm up` node with a peer, in a real browser."""

import pytest

from tests.integration.dashboard.regions import Regions
from tests.integration.dashboard.screen import BEYOND_THE_EDGE, check_accessibility
from tests.support.browser import CHROMIUM, open_browser
from tests.support.name_server_pair import make_peers, node_pair, resources
from tests.support.secondaries import NODE_A, NODE_B

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]
NODES = "document.querySelector('[aria-labelledby=nodes]')?.innerText"


async def test_the_dashboard_names_its_node_lists_the_peer_and_reports_a_missed_drain(tmp_path):
    first, second = nodes = node_pair(tmp_path, resources())
    make_peers(nodes)
    async with open_browser(tmp_path) as browser, first.running():
        async with second.running():
            for up, name in ((second, NODE_B), (first, NODE_A)):
                await Regions(up, {}).show(browser, "world")
                await browser.until(f"{NODES}?.includes('synced')")
                await browser.until(f"document.title === 'Overview · {name} · gtm'")
            second.file.write_text("kind: [")
            await browser.until(f"{NODES}.includes('1 incident')")
        await browser.until(f"{NODES}.includes('refused the connection')")
        await browser.size(390)
        await check_accessibility(browser)
        assert await browser.run(BEYOND_THE_EDGE) == []
        await browser.run("location.hash = '#/drain/eu'")
        await browser.until("document.querySelector('form button.main:enabled')")
        await browser.run("document.querySelector('[name=reason]').value = 'disk'")
        await browser.run("document.querySelector('form button.main').click()")
        await browser.until_text(f"This node made the change, but peer {NODE_B}")


async def test_the_drain_preview_warns_that_a_peer_would_reject_the_change(tmp_path):
    first, second = nodes = node_pair(tmp_path, resources())
    make_peers(nodes)
    async with open_browser(tmp_path) as browser, first.running(), second.running():
        assert (await second.gtm("override", "lock", "--reason", "freeze")).code == 0
        await Regions(first, {}).show(browser, "drain/eu")
        await browser.until("document.querySelector('form button.main:enabled')")
        preview = await browser.run("document.querySelector('.verdict').parentNode.innerText")
        assert f"would miss peer {NODE_B}" in preview
        assert "rejected it: overrides are locked" in preview
        assert await browser.run("document.querySelector('.verdict .held') !== null")
        await browser.run("document.querySelector('[name=reason]').value = 'disk'")
        await browser.run("document.querySelector('form button.main').click()")
        await browser.until_text(f"This node made the change, but peer {NODE_B}")
        assert "is back" not in await browser.run("document.body.innerText")

        await second.stop()
        dry_run = await first.gtm("undrain", "eu", "--cluster-wide", "--dry-run", "-o", "json")
        assert (dry_run.code, dry_run.json()["refused"]) == (1, [])
        assert dry_run.json()["forecast"]["verdict"]["result"] == "caveat"
