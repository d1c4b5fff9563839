# SPDX-License-Identifier: Apache-2.0
"""The map, the address lookup and the pages without gateways, in a real browser."""

import json

import dns.asyncquery
import dns.edns
import dns.message
import pytest
import pytest_asyncio

from gtm.model.geography.areas import AREAS
from tests.integration.dashboard.regions import ADDRESSES, HOST, running_regions
from tests.integration.dashboard.screen import BEYOND_THE_EDGE, check_accessibility
from tests.support.browser import CHROMIUM, open_browser
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]
TEXT = "document.querySelector('main').innerText"


def texts(selector):
    return f"[...document.querySelectorAll({json.dumps(selector)})].map((e) => e.textContent)"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_browser(tmp_path_factory):
    async with open_browser(tmp_path_factory.mktemp("browser")) as opened:
        yield opened


@pytest_asyncio.fixture(loop_scope="module")
async def browser(shared_browser):
    await shared_browser.size(1200)
    yield shared_browser
    await shared_browser.open("about:blank")
    await shared_browser.until("location.href === 'about:blank'")
    shared_browser.console_errors.clear()
    shared_browser.requests.clear()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def regions(tmp_path_factory):
    """Three regions, of which eu-central-1 is down."""
    async with running_regions(tmp_path_factory.mktemp("regions")) as running:
        running.fail("eu-central-1")

        async def has_failed_over():
            return (
                await dns_answer(running, "192.0.2.9")
                == [ADDRESSES["us-east-1"]]
                != await dns_answer(running, "203.0.113.9")
            )

        await until_answered(has_failed_over)
        yield running


async def dns_answer(regions, client):
    subnet = dns.edns.ECSOption(client, 64 if ":" in client else 32)
    query = dns.message.make_query(HOST, "A", options=[subnet])
    reply = await dns.asyncquery.tcp(query, "127.0.0.1", timeout=45, port=regions.up.port)
    return sorted(rdata.to_text() for rrset in reply.answer for rdata in rrset)


async def look_up(browser, text):
    await browser.until("document.querySelector('[name=address]')")
    await browser.run(
        "{const field = document.querySelector('[name=address]'); field.focus(); field.select()}"
    )
    await browser.ask("Input.insertText", text=text)
    await browser.press("Enter", 13)


@pytest.mark.parametrize("scheme", ["light", "dark"])
async def test_the_map_draws_every_area_and_marks_the_dead_site(browser, regions, scheme):
    await browser.ask(
        "Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}]
    )
    await regions.show(browser, "map")
    await browser.until("document.querySelector('[data-site=eu-central-1][data-state=down] .sign')")
    routes = "[...document.querySelectorAll('.route')].map((e) => [e.dataset.source, e.dataset.to])"
    site_by_source = dict(await browser.run(routes))
    assert site_by_source.keys() == {f"clients:{area.name}" for area in AREAS}
    assert site_by_source["clients:western-europe"] == "us-east-1"
    assert site_by_source["clients:japan"] == "ap-southeast-1"
    assert "eu-central-1" not in site_by_source.values()
    assert "eu-central-1 · down" in await browser.run(texts(".label"))
    assert "Down: eu-central-1" in await browser.run("document.querySelector('.atlas').ariaLabel")
    assert "unlocated (50 %)" in await browser.run(
        "document.querySelector('[data-key=us-east-1]').textContent"
    )
    await look_up(browser, "192.0.2.9")
    await browser.until(
        "document.querySelector('.route.chosen')?.dataset.source === 'clients:western-europe'"
    )
    await check_accessibility(browser)
    assert all(url.startswith(f"http://{regions.up.api}/") for url in browser.requests), browser.requests


async def test_the_map_and_the_lookup_follow_an_order_of_sites(browser, tmp_path):
    async with running_regions(tmp_path, routing="{orderByLocality: {japan: [eu-central-1]}}") as regions:
        await regions.show(browser, "map")
        await browser.until(
            "document.querySelector('.route[data-source=\"clients:japan\"]')?.dataset.to === 'eu-central-1'"
        )
        await look_up(browser, "203.0.113.9")
        await browser.until(f"{TEXT}.includes('eu-central-1 is the first cluster in rotation')")


async def test_the_lookup_agrees_with_dns_and_gtm_explain(browser, regions):
    await regions.show(browser, "map")
    localities = {
        "192.0.2.9": "western-europe",
        "203.0.113.9": "japan",
        "2001:db8:1::9": "eastern-south-america",
    }
    for client, locality in localities.items():
        await look_up(browser, f" {client} ")
        await browser.until_text(f"{client} is in client locality {locality}")
        assert await browser.run(texts("[data-type=A] code")) == await dns_answer(regions, client)
    explained = await regions.up.gtm("explain", "demo/www", "--client", client, "-o", "json")
    lines = [
        line["text"] for line in json.loads(explained.out) if line.get("source") and not line.get("is_detail")
    ]
    page = await browser.run(TEXT)
    assert lines
    assert [line for line in lines if line not in page] == []
    await look_up(browser, "10.1.2.3")
    await browser.until_text("10.1.2.3 is in client locality unlocated")
    assert await browser.run(texts("[data-type=A] code")) == [
        ADDRESSES["us-east-1"],
        ADDRESSES["ap-southeast-1"],
    ]
    assert await browser.run("document.activeElement.name") == "address"


@pytest.mark.parametrize("text", ["192.0.2.300", "192.0.2.0/24", "fe80::1%eth0", "<img src=x>"])
async def test_the_lookup_rejects_text_that_is_no_address(browser, regions, text):
    await regions.show(browser, "map")
    await look_up(browser, text)
    await browser.until_text(f"'{text}' is not an IPv4 or IPv6 address")
    assert await browser.run("document.activeElement.ariaInvalid") == "true"


async def test_pages_without_gateways_lead_with_the_addresses(browser, regions):
    for view in ("world", "services/demo/www"):
        await regions.show(browser, view)
        await browser.until("document.querySelector('main .card')?.innerText.includes('503')")
        first_row = "document.querySelector('main .card tbody tr').innerText"
        assert ADDRESSES["eu-central-1"] in await browser.run(first_row)
        page = await browser.run("document.body.innerText")
        for untrue in ("gateways in rotation", "Gateways", "demand", "etcd", "Requests/s", "arrivals", "p99"):
            assert untrue not in page, view
    assert len(await browser.run(texts("[aria-labelledby=shares] .row"))) == 3
    await browser.run("location.hash = '#/graph'")
    await browser.until("document.querySelector('svg.graph rect.bad')")
    assert await browser.run(texts("svg.graph g:has(rect.bad) text")) == ["eu-central-1", "✕ down"]


async def test_a_site_has_the_same_colour_on_the_map_and_the_dns_page(browser, regions):
    await regions.show(browser, "map")
    await browser.until("document.querySelector('article[data-key=us-east-1]')")
    on_map = await browser.run("document.querySelector('article[data-key=us-east-1]').className")
    await browser.run("location.hash = '#/dns'")
    bar = "[...document.querySelectorAll('.mix span')].find((e) => e.textContent.startsWith('us-east-1'))"
    await browser.until(bar)
    assert on_map == "ink-" + await browser.run(f"{bar}.className")


async def test_every_page_fits_a_phone(browser, regions):
    await browser.size(390)
    await regions.show(browser, "map")
    views = {"map": "Serves", "world": "503", "services/demo/www": "Routing explanation", "graph": "✕ down"}
    for view, text in (views | {"dns": "client localities", "checks": "503"}).items():
        await browser.run(f"location.hash = '#/{view}'")
        await browser.until_text(text)
        await check_accessibility(browser)
        assert await browser.run("document.documentElement.scrollWidth") <= 390, view
        assert await browser.run(BEYOND_THE_EDGE) == [], view


async def test_the_login_form_names_the_token_of_gtm_up(browser, regions):
    await regions.show(browser, "map")
    await browser.run("[...document.querySelectorAll('button')].find(b => b.innerText === 'Log out').click()")
    await browser.until_text("Enter the content of token in the state directory.")


async def draw(browser, regions, sites, clients, width):
    """Draw a map of made-up sites and clients in place of the page."""
    await regions.show(browser, "map")
    await browser.until("document.querySelector('.atlas')")
    picture = f"atlas({json.dumps(sites)}, {json.dumps(clients)}, null, {width})"
    place = f"Object.assign(document.body.appendChild({picture}), {{id: 'drawn'}}).style.width = '{width}px'"
    await browser.run(f"import('/dashboard/atlas.js').then(({{atlas}}) => {{ {place} }})")


def site(cluster, latitude, longitude):
    position = {"latitude": latitude, "longitude": longitude}
    return {"cluster": cluster, "state": "in rotation", "tone": "c0", "coordinates": position}


async def test_a_flow_takes_the_short_way_across_the_pacific(browser, regions):
    client = {
        "source": "clients:fiji",
        "coordinates": {"latitude": -18, "longitude": 178},
        "targets": {"a": 100},
    }
    await draw(browser, regions, [site("a", 21, -158)], [client], 1000)
    # Both halves together are far shorter than one line across the whole map.
    assert await browser.run("document.querySelector('#drawn .route').getTotalLength()") < 400


@pytest.mark.parametrize("width", [332, 1140])
async def test_neighboring_sites_keep_separate_markers_and_labels(browser, regions, width):
    sites = [
        site("frankfurt-a", 50, 8.7),
        site("frankfurt-b", 50, 8.7),
        site("paris", 49, 2),
        site("london", 51, 0),
    ]
    await draw(browser, regions, [*sites, site("pole", -90, -180)], [], width)
    boxes = "[...document.querySelectorAll('#drawn %s')].map((e) => e.getBBox())"
    boxes += ".map((box) => [box.x, box.y, box.width, box.height])"
    labels, markers = await browser.run(boxes % ".label rect"), await browser.run(boxes % ".marker")
    assert len(labels) == len({tuple(marker) for marker in markers}) == 5
    for index, (x, y, w, h) in enumerate(labels):
        assert 0 <= x <= width - w + 0.01
        for other_x, other_y, other_w, other_h in [*labels[:index], *markers]:
            assert min(x + w, other_x + other_w) - max(x, other_x) < 0.01 or (
                min(y + h, other_y + other_h) - max(y, other_y) < 0.01
            )
