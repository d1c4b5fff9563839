# SPDX-License-Identifier: Apache-2.0
"""What if and Drain show the server's verdict in a real browser, and drop outdated choices."""

import time

import pytest
import pytest_asyncio

from gtm.model.override import Action, Override
from gtm.store import codec, keys
from gtm.store.protocol import Delete, Put
from tests.integration.dashboard import fleet
from tests.integration.dashboard.test_incidents import click, select, type_into
from tests.support.browser import CHROMIUM
from tests.support.gateway_world import cluster_document

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]

VERDICT = "document.querySelector('.verdict .tag')"
GAUGES = "[...document.querySelectorAll('.gauge')].map((each) => each.dataset.key).join()"
FAIL_CHANGES = """{
  const send = fetch;
  const conflict = () => new Response('{"error": {"faults": ["a conflict"]}}', { status: 412 });
  window.fetch = async (url, init) => (init.body?.includes('"reason"') ? conflict() : send(url, init));
}"""


@pytest_asyncio.fixture(loop_scope="module")
async def steady(screen):
    """The screen, whose fleet is healthy again after the test."""
    yield screen
    leftovers = [Delete(keys.cluster_ledger("us")), Delete(keys.override("slow"))]
    await screen.store.commit([], [*fleet.steady(), *leftovers])


async def until_verdict(browser, tone, text):
    await browser.until(f"{VERDICT}?.matches('.{tone}') && {VERDICT}.innerText.includes('{text}')")


async def choose(browser, way, *names):
    await browser.until("document.querySelector('fieldset button')")
    scenario = "document.querySelector('fieldset select')"
    await browser.run(f"{scenario}.value = '{way}'; {scenario}.dispatchEvent(new Event('change'))")
    for name in names:
        await click(browser, name)


async def test_details_show_one_cluster_and_the_slider_keeps_its_value(screen):
    browser = screen.browser
    await screen.show("whatif")
    for name in ("eu", "us"):
        button = f"document.querySelector('[aria-label=\"Details of losing {name}\"]')"
        await browser.until(f"{button} && !{button}.click()")
        await browser.until_text(f"If {name} is lost")
    await choose(browser, "drain")
    slider = "document.querySelector('input[type=range]')"
    await browser.until(slider)
    await browser.run(f"{slider}.value = 30; {slider}.dispatchEvent(new Event('input'))")
    await click(browser, "br")
    await browser.until_text("If us and br are drained")
    await browser.until_text("Drain progress: 30 %")
    assert await browser.run(f"{slider}.value") == "30"


async def test_a_drain_of_every_cluster_would_be_rejected(screen):
    await screen.show("whatif")
    await choose(screen.browser, "drain", *fleet.CLUSTERS)
    await screen.browser.until_text("removes the last cluster in rotation")
    await until_verdict(screen.browser, "bad", "the drain would be rejected")


async def test_a_removed_cluster_leaves_the_selection(screen):
    browser, cluster = screen.browser, cluster_document("za", "za.test")
    await screen.store.commit([], [Put(keys.document(cluster.key), codec.encode(cluster))])
    await screen.show("whatif")
    await browser.until("document.querySelectorAll('fieldset button').length === 5")
    await choose(browser, "without", "za", "br")
    await browser.until_text("If za and br are lost")
    await screen.store.commit([], [Delete(keys.document(cluster.key))])
    await browser.until_text("If br is lost")
    await browser.until(f"{VERDICT} && !document.body.innerText.includes('no such cluster')")


async def test_each_drain_form_starts_fresh(screen):
    browser = screen.browser
    await screen.show("drain/ap", screen.operator)
    await select(browser, "expiry", "")
    await browser.run(FAIL_CHANGES)
    await type_into(browser, "input[name=reason]", "disk")
    await click(browser, "Drain ap")
    await browser.until_text("a conflict")
    await browser.run("location.hash = '#/drain/eu'")
    await browser.until_text("Forecast: if eu is drained")
    assert await browser.run("[...new FormData(document.querySelector('main form')).values()]") == [
        "",
        "3600",
    ]
    assert "a conflict" not in await browser.run("document.body.innerText")


async def test_a_drain_is_green_only_within_the_limits(steady):
    await steady.show("drain/br", steady.operator)
    await until_verdict(steady.browser, "good", "enough capacity remains")
    await steady.store.commit([], fleet.services(rps_per_endpoint=34))
    await until_verdict(steady.browser, "bad", "over the limit")


async def test_a_dead_cluster_has_no_load(steady):
    browser = steady.browser
    await steady.store.commit([], fleet.loss("us"))
    await steady.show("drain/br", steady.operator)
    await browser.until(f"{GAUGES} === 'ap,br,eu'")
    await browser.run("location.hash = '#/drain/us'")
    await browser.until_text("Forecast: if us is drained")
    await browser.until_text("The traffic split does not change.")


async def test_a_cluster_that_still_has_traffic_is_draining(steady):
    drain = Override(
        cluster="ap", action=Action.DRAIN, owner="ann", reason="slow", created_at=time.time(), every_s=3600
    )
    await steady.store.commit([], [Put(keys.override("slow"), codec.encode(drain))])
    await steady.show("drain/ap", steady.operator)
    await steady.browser.until("document.querySelector('main .head .tag')?.innerText.includes('draining')")


async def test_the_drain_view_lists_the_drain_of_one_service(steady):
    drain = Override(
        cluster="ap",
        service="shop/web",
        action=Action.DRAIN,
        owner="ann",
        reason="bad release",
        created_at=time.time(),
    )
    await steady.store.commit([], [Put(keys.override("slow"), codec.encode(drain))])
    await steady.show("drain/ap", steady.operator)
    for text in ("Drain of shop/web set by ann", "gtm undrain ap --service shop/web", "if ap is drained"):
        await steady.browser.until_text(text)
    assert "1 service" in await steady.browser.run("document.querySelector('option[value=ap]').text")


async def test_without_etcd_the_verdict_is_unknown_and_nothing_is_submitted(screen):
    browser = screen.browser
    await screen.show("whatif", screen.operator)
    await choose(browser, "without", "br")
    await browser.until(VERDICT)
    await screen.etcd.members[0].kill()
    try:
        await until_verdict(browser, "held", "unknown: etcd is unreachable")
        await browser.until("!document.querySelector('main .tag.good')")
        await browser.run("location.hash = '#/drain/eu'")
        await browser.until_text("Nothing was submitted")
        assert "may or may not" not in await browser.run("document.body.innerText")
    finally:
        await screen.etcd.members[0].start()
