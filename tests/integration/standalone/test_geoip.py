# SPDX-License-Identifier: Apache-2.0
"""`gtm up` answers and fails over while its GeoIP file is read, replaced or broken."""

import asyncio
from contextlib import AsyncExitStack
from functools import partial

import pytest

from tests.support.checked_servers import OK, Site
from tests.support.geoip_reader import (
    FIRST_CLIENT,
    FRANKFURT,
    NEW_YORK,
    SECOND_CLIENT,
    answer_for,
    reader_paused,
    replace_large_file,
    until_answer_for,
)
from tests.support.ports import free_port
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until, until_answered

pytestmark = [pytest.mark.integration, pytest.mark.faults]

WWW, EU, US = "www.shop.test", "127.0.41.1", "127.0.42.1"
SHORT_TTL, LONG_TTL = 5, 60
ALLOW = ("--allow-network", "127.0.0.0/8")
DOWN = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"
RESOURCES = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  hosts: [www.shop.test]
  dns: {ttl: {min: 5s, max: 60s}}
  routing: {ramp: {step: 100%%}}
  targets:
    - {cluster: eu-central-1, address: 127.0.41.1}
    - {cluster: us-east-1, address: 127.0.42.1}
  healthCheck: {protocol: HTTP, port: %d, interval: 1s, timeout: 1s, fall: 1, rise: 1}
---
apiVersion: gtm.internal/v1alpha1
kind: ClientMap
metadata: {name: default}
spec: {maxmind: %s}
"""


@pytest.fixture
async def set_up(tmp_path):
    up, port, path = Standalone(tmp_path), free_port(), tmp_path / "city.mmdb"
    up.file.write_text(zone() + RESOURCES % (port, path))
    replace_large_file(path, FRANKFURT, NEW_YORK)
    sites = {EU: Site(), US: Site()}
    async with AsyncExitStack() as stack:
        for address, site in sites.items():
            await stack.enter_async_context(site.running(address, port))
        yield up, path, sites


async def start_with_paused_reader(stack, up):
    up.process = None
    async with asyncio.TaskGroup() as group:
        group.create_task(stack.enter_async_context(up.running(*ALLOW)))
        await until(lambda: up.process is not None)
        await stack.enter_async_context(reader_paused(up.process.pid))


async def test_clients_are_unlocated_and_fail_over_during_the_first_read(set_up):
    up, _, sites = set_up
    async with AsyncExitStack() as stack:
        await start_with_paused_reader(stack, up)
        status = await up.gtm("status", "-o", "json")
        assert any("count as unlocated, with the short TTL" in line for line in status.json()["findings"])

        async def are_answers_from(*addresses):
            answers = [await answer_for(up.port, WWW, FIRST_CLIENT) for _ in range(20)]
            return {(address, ttl) for (address,), ttl in answers} == {
                (address, SHORT_TTL) for address in addresses
            }

        assert await are_answers_from(EU, US)
        assert f"cached for {SHORT_TTL} s" in (await up.gtm("explain", "shop/web")).out
        query = await up.gtm("dns", "query", WWW, "--client", FIRST_CLIENT, "-o", "json")
        trace = query.json()["trace"]
        assert (trace["locality"], trace["ttl_s"]) == ("unlocated", SHORT_TTL)
        sites[EU].response = DOWN
        await until_answered(partial(are_answers_from, US))


async def test_the_previous_table_serves_and_fails_over_during_an_update(set_up):
    up, path, sites = set_up
    until_first_gets = partial(until_answer_for, up.port, WWW, FIRST_CLIENT)
    async with up.running(*ALLOW):
        await until_first_gets(EU, LONG_TTL)
        assert await answer_for(up.port, WWW, SECOND_CLIENT) == ([US], LONG_TTL)
        assert not (await up.gtm("status", "-o", "json")).json()["findings"]
        replace_large_file(path, NEW_YORK, NEW_YORK)
        async with reader_paused(up.process.pid):
            assert await answer_for(up.port, WWW, FIRST_CLIENT) == ([EU], LONG_TTL)
            sites[US].response = DOWN
            await until_answer_for(up.port, WWW, SECOND_CLIENT, EU)
        sites[US].response = OK
        await until_first_gets(US)


async def test_restarts_and_a_half_written_file_keep_the_table(set_up):
    up, path, _ = set_up
    async with up.running(*ALLOW):
        await until((up.state / "geoip.bin").exists)
        await until_answer_for(up.port, WWW, FIRST_CLIENT, EU, LONG_TTL)
    async with up.running(*ALLOW):
        await until_answer_for(up.port, WWW, FIRST_CLIENT, EU, LONG_TTL)
        path.write_bytes(path.read_bytes()[:100_000])

        async def has_incident():
            status = await up.gtm("status", "-o", "json")
            return status.code == 1 and "it is incomplete" in str(status.json()["incidents"])

        await until_answered(has_incident)
        assert await answer_for(up.port, WWW, SECOND_CLIENT) == ([US], LONG_TTL)
    log = up.log.read_text()
    assert ("client_map_file_read" in log, log.count("client_map_file_unreadable")) == (False, 1)


async def test_an_upgrade_keeps_the_localities_of_the_saved_answers(set_up):
    up, _, _ = set_up
    async with up.running(*ALLOW):
        await until((up.state / "geoip.bin").exists)
        await until_answer_for(up.port, WWW, FIRST_CLIENT, EU, LONG_TTL)
    (up.state / "geoip.bin").unlink()
    async with AsyncExitStack() as stack:
        await start_with_paused_reader(stack, up)
        for client, address in ((FIRST_CLIENT, EU), (SECOND_CLIENT, US)) * 5:
            assert await answer_for(up.port, WWW, client) == ([address], SHORT_TTL)


async def test_a_missing_file_is_reported_once_with_its_fix(set_up):
    up, path, _ = set_up
    path.unlink()
    async with up.running(*ALLOW):

        async def has_incident():
            return "No such file" in (await up.gtm("status")).out

        await until_answered(has_incident)
        status = (await up.gtm("status", "-o", "json")).json()
        (incident,) = [found for found in status["incidents"] if str(path) in found["summary"]]
        assert incident["summary"].endswith("count as unlocated, with the short TTL")
        assert "spec.maxmind" in incident["next_step"]
        assert not status["findings"]


async def test_clients_fail_over_while_a_new_site_waits_for_the_read_and_then_get_it(set_up):
    up, path, sites = set_up
    paris, until_first_gets = "127.0.45.1", partial(until_answer_for, up.port, WWW, FIRST_CLIENT)
    replace_large_file(path, {"country_code": "FR", "latitude": 48.86, "longitude": 2.35}, FRANKFURT)
    until_second_gets = partial(until_answer_for, up.port, WWW, SECOND_CLIENT)
    async with up.running(*ALLOW):
        await until_first_gets(EU, LONG_TTL)
        target = f"  targets:\n    - {{cluster: eu-west-3, address: {paris}, check: false}}\n"
        up.file.write_text(up.file.read_text().replace("  targets:\n", target))
        async with reader_paused(up.process.pid):
            await until_first_gets(EU, SHORT_TTL)
            sites[EU].response = DOWN
            await until_second_gets(paris)
            sites[EU].response = OK
            await until_second_gets(EU)
        await until_first_gets(paris)
        query = await up.gtm("dns", "query", WWW, "--client", FIRST_CLIENT, "-o", "json")
        trace = query.json()["trace"]
        assert trace["locality"] == "western-europe-near-eu-west-3"
        assert trace["shares"]
