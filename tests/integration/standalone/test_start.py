# SPDX-License-Identifier: Apache-2.0
"""What clients get while `gtm up` starts: for the first time, after a reboot and after a restart."""

import asyncio
import itertools
import json
import signal
import sys

import dns.asyncquery
import dns.message
import pytest

from gtm.manager.outputs.first_answers import STOP_FILE
from tests.support import network
from tests.support.query_stream import PRIMARY, STANDBY, UNAVAILABLE, WWW, QueryStream, node_with_sites
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until, until_answered

pytestmark = pytest.mark.integration

_RARE_CHECKS = "interval: 60s, timeout: 30s, fall: 3, rise: 1"
_WITHOUT_AGE_LIMIT = """\
import runpy
from gtm.manager.outputs import first_answers
first_answers.RECENT_S = 3600
runpy.run_module("gtm.cli.app", run_name="__main__")
"""
"""Runs gtm so that a restart counts as recent on the slowest machine."""


def change_last_stop(up, **fields):
    path = up.state / STOP_FILE
    path.write_text(json.dumps(json.loads(path.read_text()) | fields))


async def outcomes_of_start(up, until_true=lambda: True):
    """Return what a stream of queries gets from the first one that finds the port open."""
    async with QueryStream(up.port, transports=[dns.asyncquery.tcp]).running() as stream, up.running():
        await until(until_true)
        await stream.some_more()
    return set(stream.outcomes) - {"lost"}


async def test_no_answer_of_a_first_start_names_a_primary_that_is_down(tmp_path):
    async with node_with_sites(tmp_path, check=_RARE_CHECKS) as (up, sites):
        sites[PRIMARY].response = UNAVAILABLE
        assert await outcomes_of_start(up) - {"SERVFAIL"} == {STANDBY}


@pytest.mark.parametrize("last_stop", [{"boot_id": "another boot"}, {"uptime_s": 0}, None])
async def test_no_answer_names_a_primary_that_died_while_the_node_was_down(tmp_path, last_stop):
    async with node_with_sites(tmp_path, check=_RARE_CHECKS) as (up, sites):
        async with up.running():
            assert await up.answer(WWW) == [PRIMARY]
            if last_stop is None:
                await up.stop(signal.SIGKILL)
        if last_stop:
            change_last_stop(up, **last_stop)
        sites[PRIMARY].response = UNAVAILABLE
        up.file.write_text("kind: [")
        assert await outcomes_of_start(up) - {"SERVFAIL"} == {STANDBY}


async def test_failed_checks_after_a_handover_count_toward_fall(tmp_path):
    """Each process checks once, so the third failure is the first one that may move a name."""
    async with node_with_sites(tmp_path, names=1, check=_RARE_CHECKS) as (up, sites), up.running():
        primary = sites[PRIMARY]
        primary.response = UNAVAILABLE
        async with QueryStream(up.port, 1).running() as stream:
            for count in (2, 3):
                await up.replace()
                await until(lambda count=count: len(primary.requests) == count)
                await stream.some_more()
        assert set(stream.outcomes) == {PRIMARY}
        await up.replace()
        await up.until_answer(WWW, STANDBY)


async def test_a_restart_answers_at_once_and_one_failed_check_moves_no_name(tmp_path):
    async with node_with_sites(tmp_path, check=_RARE_CHECKS) as (up, sites):
        up.program = (sys.executable, "-c", _WITHOUT_AGE_LIMIT)
        async with up.running():
            pass
        sites[PRIMARY].response = UNAVAILABLE
        requests = sites[PRIMARY].requests = []
        assert await outcomes_of_start(up, lambda: requests) == {PRIMARY}


@pytest.mark.skipif(bool(network.SKIP_REASON), reason=network.SKIP_REASON)
async def test_a_missing_listen_address_is_reported_and_served_once_it_appears(tmp_path):
    hosts, query = ("192.0.2.53", "2001:db8::53"), dns.message.make_query("ns1.shop.test", "A")
    with network.own_network():
        up = Standalone(tmp_path)
        up.file.write_text(zone())

        async def status():
            process = await asyncio.create_subprocess_exec(
                *up.program, "status", stdout=asyncio.subprocess.PIPE, env={"TMPDIR": str(tmp_path)}
            )
            output, _ = await process.communicate()
            return process.returncode, [host for host in hosts if f"address {host}" in output.decode()]

        async def is_well():
            return await status() == (0, [])

        async with up.running("--listen", f"{hosts[0]}:{up.port}", "--listen", f"[{hosts[1]}]:{up.port}"):
            assert await up.answer("ns1.shop.test") == ["127.0.0.1"]
            assert await status() == (1, [*hosts])
            for host in hosts:
                add = await asyncio.create_subprocess_exec("ip", "address", "add", host, "dev", "lo")
                assert await add.wait() == 0
            await until_answered(is_well)
            for host, ask in itertools.product(hosts, (dns.asyncquery.udp, dns.asyncquery.tcp)):
                assert (await ask(query, host, timeout=60, port=up.port)).answer
