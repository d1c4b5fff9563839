# SPDX-License-Identifier: Apache-2.0
"""The pages show holds, certificates, sites and each service's own failure, and one verdict on a loss."""

import asyncio
import json
import threading
import time
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio
from msgspec.structs import replace

from gtm.api import client as api_client
from gtm.api.dashboard.proxy import serve_dashboard
from gtm.api.handlers import fleet as fleet_handlers
from gtm.api.http import progress
from gtm.control.safety import assessment
from gtm.model.certificate_report import CertificateReport, CertificateStatus, HostCertificateState
from gtm.model.document import GlobalService, Witness
from gtm.model.expiry import format_date
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.dashboard import fleet
from tests.integration.dashboard.screen import BEYOND_THE_EDGE, Screen, check_accessibility, open_screen
from tests.integration.dashboard.test_forecasts import VERDICT, choose, until_verdict
from tests.integration.dashboard.test_incidents import cells, click, type_into
from tests.support.browser import CHROMIUM, open_browser
from tests.support.checked_servers import Site
from tests.support.gateway_world import cluster_document
from tests.support.ports import free_port
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]
INCIDENTS = "document.querySelector('[aria-label=Incidents]').innerText"
CHECKED_SERVICE = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: %(name)s}
spec:
  hosts: [%(name)s.shop.test]
  routing: {strategy: failover, order: [fra, nyc]}
  targets: [%(targets)s, {cluster: nyc, address: 192.0.2.2, check: false}]
  healthCheck: {protocol: HTTP, port: %(port)d, interval: 1s, timeout: 1s, fall: 2, rise: 2}
---
"""
UNCHECKED = "{cluster: fra, address: 192.0.2.1, check: false}"
CHECKED = "{cluster: fra, address: 127.0.25.1}"
ZONE_FILE = """\
$TTL 300
@ SOA ns1.shop.test. hostmaster.shop.test. 1 3600 600 86400 60
@ NS ns1.shop.test.
www A 192.0.2.9
"""
LIMIT_S = 6
"""Replaces the time limits of the page and of `gtm dashboard`. It exceeds the interval between events."""
SHORTEN_LIMITS = f"""{{
  const [later, timeout] = [setTimeout, AbortSignal.timeout];
  const shortened = (ms) => (ms === 60000 ? {1000 * LIMIT_S} : ms);
  window.setTimeout = (callback, ms) => later(callback, shortened(ms));
  AbortSignal.timeout = (ms) => timeout.call(AbortSignal, shortened(ms));
}}"""


@pytest_asyncio.fixture(loop_scope="module")
async def screen(tmp_path):
    """Each test damages a fleet of its own."""
    async with open_screen(tmp_path) as opened:
        yield opened


@pytest_asyncio.fixture(loop_scope="module")
async def stack():
    async with AsyncExitStack() as opened:
        yield opened


async def open_gtm_up(stack, up, *flags):
    await stack.enter_async_context(up.running("--allow-network", "127.0.0.0/8", *flags))
    browser = await stack.enter_async_context(open_browser(up.directory))
    token = (up.state / "token").read_text().strip()
    return Screen(browser, None, f"http://{up.api}", token, token)


def checked_service(name, targets, port):
    return CHECKED_SERVICE % {"name": name, "targets": targets, "port": port}


def stored(resource):
    return Put(keys.document(resource.key), codec.encode(resource))


async def until_shown(browser, element, *texts):
    await browser.until(f"{json.dumps(texts)}.every((text) => {element}.includes(text))")


async def check_on_a_phone(browser):
    await browser.size(360)
    await browser.until("document.documentElement.scrollWidth <= innerWidth")
    await browser.until(f"{BEYOND_THE_EDGE}.length === 0")
    await browser.size(1200)
    await check_accessibility(browser)


async def test_held_and_rejected_files_show_in_the_words_of_gtm_status(stack, tmp_path):
    up, zones = Standalone(tmp_path), tmp_path / "zones"
    zones.mkdir()
    for origin in ("held.test", "broken.test", "kept.test"):
        (zones / origin).write_text(ZONE_FILE)
    resources = zone() + checked_service("www", UNCHECKED, 80)
    up.file.write_text(resources)
    screen = await open_gtm_up(stack, up, "--zones-dir", str(zones))
    await up.until_answer("www.shop.test", "192.0.2.1")
    await up.until_answer("www.held.test", "192.0.2.9")
    up.file.write_text(resources.replace("www.shop", "wwww.shop"))
    (zones / "held.test").unlink()
    (zones / "broken.test").write_text(ZONE_FILE + "mail <b>A</b> 192.0.2.9\n")
    await screen.show("world")
    texts = ("gtm.yaml is held", "gtm confirm --zone held.test", "broken.test is rejected", "<b>A</b>")
    await until_shown(screen.browser, INCIDENTS, *texts)
    incidents = json.loads((await up.gtm("status", "-o", "json")).out)["incidents"]
    sentences = [incident[field] for incident in incidents for field in ("summary", "effect", "next_step")]
    await until_shown(screen.browser, INCIDENTS, *(text.replace("`", "") for text in sentences))
    await check_on_a_phone(screen.browser)


async def test_each_certificate_shows_its_error_and_its_next_attempt(screen):
    browser, now_s = screen.browser, time.time()
    valid = HostCertificateState(status=CertificateStatus.VALID, until_s=now_s + 5 * 86400, is_acme=True)
    failing = replace(valid, is_late=True, next_attempt_s=now_s + 3600)
    hosts = dict.fromkeys((f"{name}.example.org" for name in fleet.SERVICES), valid)
    in_eu = {
        "checkout.example.org": replace(failing, error="too many certificates (5) already issued"),
        "search.example.org": replace(failing, status=CertificateStatus.MISSING, until_s=0, error="timeout"),
        "web.example.org": replace(failing, status=CertificateStatus.MISSING, until_s=0, error="<b>`CAA`"),
    }
    reports = {name: CertificateReport(hosts=in_eu if name == "eu" else hosts) for name in fleet.CLUSTERS}
    await screen.store.commit([], [Put(keys.certificates(n), codec.encode(r)) for n, r in reports.items()])
    await screen.show("world")
    listed = "document.querySelector('[aria-labelledby=certificates]').innerText"
    attempt = f"next attempt at {format_date(failing.next_attempt_s)}"
    web = f"eu has no certificate for web.example.org: <b>`CAA`; {attempt}"
    await until_shown(browser, listed, web, "search.example.org: timeout", "has not been renewed: too many")
    await browser.until_text("3 of 4 clusters healthy")
    await check_on_a_phone(browser)
    await browser.run("location.hash = '#/services/shop/web'")
    await browser.until(f"{listed}.includes({json.dumps(web)}) && !{listed}.includes('search')")
    await until_shown(browser, INCIDENTS, "eu has no certificate for web.example.org: <b>'CAA'")


async def test_a_site_shows_its_clusters_and_can_be_lost_as_a_whole(screen):
    browser, clusters = screen.browser, [cluster_document(name, f"{name}.test") for name in ("br", "us")]
    moved = [
        each.model_copy(update={"spec": each.spec.model_copy(update={"site": "nyc"})}) for each in clusters
    ]
    await screen.store.commit([], [*map(stored, moved), *fleet.loss("us")])
    await screen.show("world")
    await browser.until(f"{cells('Sites', 1)} === 'ap|eu|nyc'")
    await browser.until(f"/br.*healthy.*us.*LOST$/.test({cells('Sites', 2)})")
    await browser.until("document.querySelector('.cluster[data-key=us]').innerText.includes('site nyc')")
    await check_on_a_phone(browser)
    await browser.run("location.hash = '#/recovery'")
    await browser.until(f"{cells('Losing one site', 1)} === 'ap|eu|nyc br, us'")
    await browser.run("location.hash = '#/whatif'")
    await click(browser, "site nyc")
    await browser.until_text("If br and us are lost")


@pytest.mark.parametrize("spare", ["", f", {UNCHECKED}"], ids=["only address", "one of two"])
async def test_two_of_many_services_fail_for_their_own_reasons(stack, tmp_path, spare):
    up, site, port = Standalone(tmp_path), Site(), free_port()
    site.response = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"
    await stack.enter_async_context(site.running("127.0.25.1", port))
    others = [checked_service(f"other-{number}", UNCHECKED, port) for number in range(298)]
    failing = [
        checked_service("api", CHECKED + spare, port),
        checked_service("www", CHECKED + spare, free_port()),
    ]
    up.file.write_text("".join([zone(), *failing, *others]))
    screen = await open_gtm_up(stack, up)
    browser = screen.browser
    await screen.show("world")
    await until_shown(browser, INCIDENTS, "(HTTP 503) for shop/api", "refused) for shop/www")
    await browser.until_text("1 of 2 clusters healthy · 300 services")
    await browser.run("location.hash = '#/services/shop/www'")
    await until_shown(browser, INCIDENTS, "refused", "gtm explain shop/www")
    facts, _, related = (await browser.run(INCIDENTS)).partition("\nServices\n")
    assert "503" not in facts
    assert "shop/api" not in facts
    assert related.startswith("shop/api, shop/www")


async def test_a_link_keeps_its_service_among_rows_with_the_same_address(stack, tmp_path):
    up, sites = Standalone(tmp_path), {free_port(): Site(), free_port(): Site()}
    for port, site in sites.items():
        await stack.enter_async_context(site.running("127.0.25.1", port))
    api_port, www_port = sites
    services = [checked_service("api", CHECKED, api_port), checked_service("www", CHECKED, www_port)]
    up.file.write_text("".join([zone(), *services]))
    screen = await open_gtm_up(stack, up)
    browser, first_link = screen.browser, "document.querySelector('tbody a')"
    await screen.show("checks")
    await type_into(browser, "input[type=search]", "127.0.25.1")
    await browser.until(f"{cells('Checked addresses', 3)} === '✓healthy|✓healthy'")
    await browser.until(f"(window.link = {first_link}).innerText === 'shop/api'")
    sites[www_port].response = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"
    await browser.until(f"{first_link}.innerText === 'shop/www'")
    assert await browser.run("[link.isConnected, link.hash]") == [True, "#/services/shop/api"]


async def test_what_if_and_recovery_agree_on_the_loss_of_the_last_manager(screen):
    browser = screen.browser
    witness = Witness.model_validate({"metadata": {"name": "m1"}, "spec": {"site": "us", "region": "us"}})
    spec = {"ports": [{"name": "http", "port": 80}]}  # Without hosts, no service needs a DNS node.
    services = [
        GlobalService.model_validate({"metadata": {"namespace": "shop", "name": name}, "spec": spec})
        for name in fleet.SERVICES
    ]
    await screen.store.commit([], [*map(stored, [witness, *services]), *fleet.loss("eu")])
    await screen.show("recovery")
    await browser.until(f"{cells('Losing one site', 2)}.endsWith('✕no')")
    await browser.until_text("no manager is running at another site")
    await browser.run("location.hash = '#/whatif'")
    await choose(browser, "without", "us")
    await until_verdict(browser, "bad", "no manager is running at another site")
    await browser.until(f"{cells('Losing one', 2)}.endsWith('lost|✕no manager is running at another site')")


async def test_a_dead_site_without_an_agent_is_not_green_in_what_if(stack, tmp_path):
    up = Standalone(tmp_path)
    up.file.write_text(zone() + checked_service("www", CHECKED, free_port()))
    screen = await open_gtm_up(stack, up)
    await screen.show("whatif")
    await screen.browser.until(f"{cells('Losing one', 2)}.startsWith('✕already down')")


async def test_slow_forecasts_end_with_their_results(screen, stack, monkeypatch):
    browser, forecast_loss = screen.browser, fleet_handlers.forecast_loss
    started, may_end = [], threading.Event()

    def slow(*arguments, **options):
        started.append(True)
        may_end.wait()
        return forecast_loss(*arguments, **options)

    monkeypatch.setattr(api_client, "REQUEST_TIMEOUT_S", LIMIT_S)
    monkeypatch.setattr(progress, "_HEARTBEAT_S", 0.1)
    monkeypatch.setattr(fleet_handlers, "forecast_loss", slow)
    client = api_client.ApiClient([screen.url.removeprefix("http://")], None, token=screen.operator)
    await stack.enter_async_context(client)
    await browser.open(await stack.enter_async_context(serve_dashboard(client)))
    await browser.until_text("4 of 4 clusters healthy")
    try:
        await browser.run(f"{SHORTEN_LIMITS}; location.hash = '#/whatif'")
        await choose(browser, "without", "us")
        await until(lambda: len(started) == 2)  # The table of all losses, and the selected loss.
        await asyncio.sleep(1.5 * LIMIT_S)
        assert len(started) == 2, "the page gave up and asked again"
    finally:
        may_end.set()
    await browser.until(VERDICT)
    await browser.until("!document.body.innerText.includes('Computing')")


@pytest.mark.parametrize("is_rejected", [False, True])
async def test_a_slow_safety_check_ends_with_its_result(screen, stack, monkeypatch, is_rejected):
    browser, find_harm = screen.browser, assessment._find_harm
    has_started, may_end = threading.Event(), threading.Event()

    def slow(comparison):
        has_started.set()
        may_end.wait()
        return find_harm(comparison)

    monkeypatch.setattr(api_client, "REQUEST_TIMEOUT_S", LIMIT_S)
    monkeypatch.setattr(progress, "_HEARTBEAT_S", 0.1)
    client = api_client.ApiClient([screen.url.removeprefix("http://")], None, token=screen.operator)
    await stack.enter_async_context(client)
    await browser.open(await stack.enter_async_context(serve_dashboard(client)))
    await browser.until_text("4 of 4 clusters healthy")
    await browser.run(f"{SHORTEN_LIMITS}; location.hash = '#/drain/ap'")
    await type_into(browser, "input[name=reason]", "disk")
    monkeypatch.setattr(assessment, "_find_harm", slow)
    try:
        await click(browser, "Drain ap")
        await until(has_started.is_set)
        if is_rejected:
            await client.post("overrides/lock", {"reason": "a release freeze"})
        await asyncio.sleep(1.5 * LIMIT_S)
        assert "The result is unknown" not in await browser.run("document.body.innerText")
        await browser.until_text("Waiting for the result")
    finally:
        may_end.set()
    if is_rejected:
        alert = "document.querySelector('main [role=alert]').innerText"
        await browser.until(f"{alert}.includes('a release freeze') && !{alert}.includes('unknown')")
    else:
        await browser.until_text("Drain set by bob")
