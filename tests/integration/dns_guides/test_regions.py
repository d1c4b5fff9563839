# SPDX-License-Identifier: Apache-2.0
"""The guide to routing by region. A local server with a small city file replaces DB-IP's download."""

import gzip
import re
from contextlib import asynccontextmanager

import pytest
import yaml
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from tests.integration.dns_guides.shell import Guide, needs
from tests.support.mmdb import write_mmdb

pytestmark = [*needs("dig", "curl"), pytest.mark.faults]

GUIDE = Guide("docs/routing/regions.md")
INIT, UP = GUIDE.block("gtm init").splitlines()
*QUERIES, EXPLAIN = GUIDE.block("gtm explain").splitlines()
AMSTERDAM = QUERIES[0]
EUROPE, AMERICA, ASIA = "127.0.0.11", "127.0.0.12", "127.0.0.13"
CITIES = {
    "193.0.6.0/24": ("NL", 52.4, 4.9),
    "128.59.0.0/16": ("US", 40.8, -74.0),
    "137.132.0.0/16": ("SG", 1.3, 103.8),
    "146.141.0.0/16": ("ZA", -26.2, 28.0),
}
MIRROR = "192.0.2.80"
# The drill waits for the TTL and the ramp, and a stall of the web servers must not fail a check.
TEST_TIMES = "timeout: 45s}\n  dns: {ttl: 5s}\n  routing: {ramp: {step: 100%}}"


def city_download(shell, cities):
    records = {
        network: {"country": {"iso_code": country}, "location": {"latitude": north, "longitude": east}}
        for network, (country, north, east) in cities.items()
    }
    write_mmdb(shell.path("download.mmdb"), records)
    return gzip.compress(shell.path("download.mmdb").read_bytes())


async def update_geoip(shell, download):
    """Install and run the guide's script. Without `download`, the month's file is not published yet."""

    async def respond(request):
        is_found = download and re.fullmatch(r"/free/dbip-city-lite-\d{4}-\d\d\.mmdb\.gz", request.path)
        return web.Response(body=download) if is_found else web.Response(status=404, text="Not found")

    script = GUIDE.block("curl").replace("https://download.db-ip.com/", f"http://{MIRROR}/")
    assert "https:" not in script
    shell.write("update-geoip", script)
    async with RawTestServer(respond, host=MIRROR, port=80):
        return await shell.run(GUIDE.block("sudo install").replace("sudo ", ""))


@asynccontextmanager
async def started(shell):
    await shell.output(INIT)
    manifest = shell.path("gtm.yaml").read_text()
    _zone, *resources = yaml.safe_load_all(manifest)
    assert resources == list(yaml.safe_load_all(GUIDE.block("kind: ClientMap")))
    async with shell.gtm_up(UP, ".", manifest.replace("timeout: 1s}", TEST_TIMES)):
        yield


@asynccontextmanager
async def in_background(shell, name, script):
    """Keep a script's background jobs running. It saves `$europe` in `NAME/variables`."""
    shell.write(f"{name}/script", f"cd ..\n{script}\necho europe=$europe > {name}/variables\necho done; wait")
    async with shell.server("bash -e script", name, "done"):
        yield


async def until_printed_answers(shell, queries):
    """Ask several times, because one answer for an unlocated client can be right by chance."""
    for query in queries:
        await until_only_answer(shell, query, query.split()[-1])


async def until_only_answer(shell, query, address):
    await shell.until_output(f"for _ in 1 2 3 4; do {query}\ndone", rf"\A({address}\n){{4}}\Z")


async def test_the_starter_file_serves_without_a_geoip_file_and_follows_its_updates(shell):
    async with started(shell):
        await shell.until_output("! gtm status", r"city\.mmdb can't be read")
        await shell.until_output(
            f"for _ in $(seq 12); do {AMSTERDAM}\ndone | sort -u", rf"\A{EUROPE}\n{AMERICA}\n{ASIA}\n\Z"
        )

        assert (await update_geoip(shell, city_download(shell, CITIES))).code == 0
        await shell.until_output("gtm status", r"(?s)\A(?!.*city\.mmdb)")
        await until_printed_answers(shell, QUERIES)
        assert "western-europe" in await shell.output(EXPLAIN)

        database = shell.path("/var/lib/GeoIP/city.mmdb")
        installed = database.read_bytes()
        moved = city_download(shell, CITIES | {"193.0.6.0/24": CITIES["137.132.0.0/16"]})
        for failed_download in (None, moved[:-20]):
            assert (await update_geoip(shell, failed_download)).code != 0
            assert database.read_bytes() == installed
        assert (await update_geoip(shell, moved)).code == 0
        await until_only_answer(shell, AMSTERDAM, ASIA)


async def test_a_drill_a_failover_and_a_new_site_move_clients_as_printed(shell):
    assert (await update_geoip(shell, city_download(shell, CITIES))).code == 0
    async with started(shell), in_background(shell, "sites", GUIDE.block("mkdir www")):
        for address in (EUROPE, AMERICA, ASIA):
            await shell.until_output(f"curl -fs http://{address}:8080/")
        await shell.until_output("gtm explain demo/www", r"(?s)\A(?!.*not checked)")
        await shell.until_output("gtm status")
        await until_printed_answers(shell, QUERIES)

        drill = await shell.output(f"{GUIDE.block('gtm drill').strip()} --yes")
        assert "passed" in drill.splitlines()
        assert "only the health check path" not in drill
        report = shell.path("drill.html").read_text()
        assert re.search(r"western-europe.*<td>eu-central-1</td><td>us-east-1</td>", report)

        await until_printed_answers(shell, QUERIES)
        kill, *queries = GUIDE.block("kill").splitlines()
        await shell.output(f". sites/variables; {kill}")
        await until_printed_answers(shell, queries)

        target = GUIDE.inline("cluster: johannesburg")
        manifest = shell.path("gtm.yaml").read_text().replace("  targets:\n", f"  targets:\n    {target}\n")
        # `shell.write` would relocate the GeoIP file's path a second time.
        shell.path("gtm.new").write_text(manifest + GUIDE.block("kind: Cluster"))
        shell.path("gtm.new").replace(shell.path("gtm.yaml"))
        server, query = GUIDE.block("# Johannesburg").splitlines()
        async with in_background(shell, "new-site", server):
            await until_printed_answers(shell, [query, *queries])
