# SPDX-License-Identifier: Apache-2.0
"""A name server that is rolled back serves the last saved answers, before it has compiled any."""

import json
import shutil

import pytest
from prometheus_client import CollectorRegistry

from gtm.dns.ipc.state_dir import TABLE_FILE, load_table
from gtm.dns.supervisor.standalone import WorkerPool
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from tests.support.dns import CLIENT_MAP, plan, route, service
from tests.support.ports import free_port
from tests.support.waiting import until
from tests.upgrade.release import SCRIPTS, old_release

pytestmark = pytest.mark.integration

ZONE = '$TTL 60\n@ SOA ns admin 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\nweb.shop A 192.0.2.2\nweb.shop TXT "x"\n'
SMALL, LARGE = 200, 5000
AFTER_FAILOVER = {
    "web.shop.example.com A": ["NOERROR", "203.0.113.11"],
    "web.shop.example.com TXT": ["NOERROR", '"x"'],
    "ns.example.com A": ["NOERROR", "192.0.2.1"],
    "host-77.example.com TXT": ["NOERROR", f'"{"x" * 200}"'],
    "shop.example.com A": ["NOERROR"],
    "none.example.com A": ["NXDOMAIN"],
}


def new_pool(state_dir):
    return WorkerPool([("127.0.0.1", free_port())], 1, state_dir, CollectorRegistry())


async def fail_over(pool, record_count, source_data_age_s=0.0):
    hosts = "".join(f"host-{number} TXT {'x' * 200}\n" for number in range(record_count))
    zones = [parse_zone(ZONE + hosts, "example.com")]
    for shares in ({"eu": 100}, {"us": 100}):
        routes = route("east", **shares), route("west", **shares)
        table = compile_table(zones, plan(web=service(*routes)), CLIENT_MAP)
        await pool.publish(table, source_data_age_s=source_data_age_s)
    await until(lambda: not pool.disk_error)
    return table


async def old_answers(state_dir):
    ran = await old_release().python(SCRIPTS / "saved_answers.py", state_dir, free_port(), *AFTER_FAILOVER)
    return json.loads(ran.out.splitlines()[-1])


def copy_as_after_a_crash(state_dir, target):
    return shutil.copytree(state_dir, target, ignore=shutil.ignore_patterns("worker-*"))


@pytest.mark.parametrize("record_count", [SMALL, LARGE])
async def test_both_releases_start_on_the_answers_of_a_stopped_node(record_count, tmp_path):
    async with new_pool(tmp_path) as pool:
        table = await fail_over(pool, record_count)
    assert await old_answers(tmp_path) == AFTER_FAILOVER
    assert load_table(tmp_path) == table


async def test_the_previous_release_starts_on_the_answers_of_a_crashed_node(tmp_path):
    async with new_pool(tmp_path / "state") as pool:
        await fail_over(pool, SMALL)
        crashed = copy_as_after_a_crash(tmp_path / "state", tmp_path / "crashed")
    assert await old_answers(crashed) == AFTER_FAILOVER


async def test_a_failover_writes_no_large_zone_and_the_next_stop_makes_up_for_a_crash(tmp_path):
    async with new_pool(tmp_path / "state") as pool:
        await fail_over(pool, LARGE)
        crashed = copy_as_after_a_crash(tmp_path / "state", tmp_path / "crashed")
    assert (crashed / TABLE_FILE).stat().st_size < 10_000
    async with new_pool(crashed):
        pass
    assert await old_answers(crashed) == AFTER_FAILOVER


async def test_a_stop_does_not_make_expired_answers_current(tmp_path):
    async with new_pool(tmp_path) as pool:
        await fail_over(pool, LARGE, source_data_age_s=2 * 86400)
    assert await old_answers(tmp_path) == {question: ["SERVFAIL"] for question in AFTER_FAILOVER}
