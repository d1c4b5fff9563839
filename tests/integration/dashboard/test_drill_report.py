# SPDX-License-Identifier: Apache-2.0
"""A drill's HTML report in a real browser."""

import pytest

from gtm.drill.report.html import page
from tests.support.browser import CHROMIUM, open_browser
from tests.support.drill_reports import FAULT_END, LAST_PHASE, START, drain_report, visits

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]
_HEADINGS = "[...document.querySelectorAll('h2')].filter(h => h.checkVisibility()).map(h => h.textContent)"
_CLIPPED = (
    "[...document.querySelectorAll('td')]"
    ".filter(cell => cell.getBoundingClientRect().right > innerWidth).map(cell => cell.textContent)"
)


async def test_the_details_are_folded_and_no_column_is_clipped_on_a_phone(tmp_path):
    sites = {START: "us", LAST_PHASE: "ap-southeast-2", FAULT_END - 2: ("ap-southeast-2", "HTTP 503")}
    samples = visits("southeastern_australia", sites) + visits("eu", {START: "eu"}, service="shop/checkout")
    path = tmp_path / "report.html"
    path.write_text(page(drain_report(samples, expect="{failedShare: 1%}")), encoding="utf-8")
    async with open_browser(tmp_path) as browser:
        await browser.size(320)
        await browser.open(path.as_uri())
        await browser.until_text("Details")
        assert await browser.run(_HEADINGS) == ["Requests over time", "Expectations", "Not tested"]
        await browser.run("document.querySelector('summary').click()")
        assert "Site of each client" in await browser.run(_HEADINGS)
        assert await browser.run(_CLIPPED) == []
