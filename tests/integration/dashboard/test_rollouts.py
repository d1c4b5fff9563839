# SPDX-License-Identifier: Apache-2.0
"""The rollouts view in a real browser. No agent sends signals, so the test writes the measurements."""

import json

import pytest
from msgspec.structs import replace

from gtm.model.ids import ServiceKey
from gtm.model.rollout import RequestSample, RolloutPhase
from gtm.policy.load import load_documents
from gtm.routing.rollout.transitions import enter_phase
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.dashboard.screen import open_screen
from tests.support.browser import CHROMIUM
from tests.support.rollout_guide import EXAMPLE

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]
KEY = keys.rollout(ServiceKey("shop", "web"))


async def click(browser, text):
    button = f"[...document.querySelectorAll('main button')].find(b => b.innerText === {json.dumps(text)})"
    await browser.until(f"!{button}.disabled && !{button}.click()")


async def test_an_operator_controls_a_rollout_and_a_viewer_sees_why_it_failed(tmp_path):
    async with open_screen(tmp_path) as screen:
        browser = screen.browser
        await screen.show("rollouts", screen.operator)
        await browser.until_text("There are no rollouts")
        documents = load_documents(EXAMPLE)[0]
        await screen.store.commit(
            [], [Put(keys.document(each.key), codec.encode(each)) for each in documents]
        )
        await browser.run("location.hash = '#/rollouts/shop/web-v2'")
        await browser.until("document.querySelector('#rollout').innerText.includes('web-v2')")
        await browser.run("document.querySelector('main input[name=reason]').value = 'release 2.0'")
        await click(browser, "Start")
        await browser.until_text("started by bob: release 2.0")
        await browser.until("document.querySelector('.mix').title === 'v1 95 %, v2 5 %'")
        await browser.run("location.hash = '#/services/shop/web'")
        await browser.until("document.querySelector('[data-rollout] .mix').title === 'v1 95 %, v2 5 %'")
        await browser.until_text("rollout shop/web-v2 (")
        assert "no change is scheduled" not in await browser.run("document.body.innerText")
        await browser.run("history.back()")
        await click(browser, "Pause")
        await browser.until_text("paused by bob")
        await click(browser, "Resume")
        await browser.until_text("resumed by bob")
        await click(browser, "Abort and roll back")
        await browser.until_text("aborted by bob")

        record = replace(
            codec.decode(KEY, (await screen.store.list(KEY)).entries[0].value),
            old=RequestSample(requests=1900, errors=2, latency=(0, 0, 0, 0, 1900)),
            new=RequestSample(requests=100, errors=35, latency=(0, 0, 0, 0, 0, 100)),
        )
        failed = enter_phase(record, RolloutPhase.ROLLED_BACK, record.started_at + 12, "v2 fails too often")
        await screen.store.commit([], [Put(KEY, codec.encode(failed))])
        await screen.show("rollouts")
        await browser.until("document.querySelector('#rollout .tag').innerText.includes('rolled back')")
        await browser.until_text("Success rate\t99.89 %\t65.00 %")
        await browser.until_text("v2 fails too often")
        assert await browser.run("document.querySelectorAll('main button').length") == 0
        await browser.run("location.hash = '#/services/shop/web'")
        await browser.until(
            "/rolled back.*fails too often/s.test(document.querySelector('[data-rollout]').innerText)"
        )
        assert browser.console_errors == []
