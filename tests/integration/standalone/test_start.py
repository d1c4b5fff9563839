# SPDX-License-Identifier: Apache-2.0
"""What clients get while `gtm up` starts: for the first time, after a reboot and after a restart."""

import asyncio
import itertools
import os
import re
import signal
import sys
from contextlib import AsyncExitStack

import dns.asyncquery
import dns.message
import pytest

from gtm.dns.ipc.state_dir import SUPERVISED_FILE, load_table
from gtm.manager.outputs.saved_results import RESULTS_FILE
from tests.support import network
from tests.support.query_stream import PRIMARY, STANDBY, UNAVAILABLE, WWW, QueryStream, node_with_sites
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until, until_answered

pytestmark = pytest.mark.integration

RARE_CHECKS = "interval: 60s, timeout: 30s, fall: 3, rise: 1"
_WITHOUT_AGE_LIMIT = """\
import runpy
from gtm.manager.outputs import saved_results
saved_results.RECENT_S = 3600
runpy.run_module("gtm.cli.app", run_name="__main__")
"""
"""Runs gtm so that a restart counts as recent on the slowest machine."""
_WITH_LATE_SAVES = f"""\
from gtm.manager.outputs import first_answers
first_answers._MIN_SAVE_INTERVAL_S = 3600
{_WITHOUT_AGE_LIMIT}"""
"""Runs gtm so that a crash always falls between a change of the answers and the next save."""


_UNCHECKED = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: plain}
spec:
  hosts: [plain.shop.test]
  targets: [{cluster: standby, address: 127.0.32.1}]
"""


async def outcomes_of_start(up, until_true=lambda: True):
    """Return what a stream of queries gets from the first one that finds the port open."""
    async with QueryStream(up.port, transports=[dns.asyncquery.tcp]).running() as stream, up.running():
        await until(until_true)
        await stream.some_more()
    return set(stream.outcomes) - {"lost"}


async def test_a_first_start_holds_only_checked_names_and_never_names_a_dead_primary(tmp_path):
    async with node_with_sites(tmp_path, check=RARE_CHECKS) as (up, _), AsyncExitStack() as stack:
        up.file.write_text(up.file.read_text() + _UNCHECKED)
        up.words[up.words.index("--listen") + 1] = f"0.0.0.0:{up.port}"
        checks, port = [], int(re.search(r"port: (\d+)", up.file.read_text())[1])
        up.file.write_text(up.file.read_text().replace(PRIMARY, "127.0.33.1"))
        may_respond = asyncio.Event()

        async def respond_late(reader, writer):
            checks.append(await reader.read(4096))
            await may_respond.wait()
            writer.write(UNAVAILABLE)
            writer.close()

        await stack.enter_async_context(await asyncio.start_server(respond_late, "127.0.33.1", port))

        async def ask(name, transport=dns.asyncquery.udp):
            reply = await transport(dns.message.make_query(name, "A"), "127.0.0.2", timeout=60, port=up.port)
            return [rdata.address for rrset in reply.answer for rdata in rrset]

        async def ask_during_the_first_check():
            await until(lambda: checks)
            held = asyncio.gather(ask(WWW), ask(WWW.upper()), ask(WWW, dns.asyncquery.tcp))
            early = [await ask(f"{name}.shop.test") for name in ("ns1", "plain")]
            was_held = not held.done()
            may_respond.set()
            return early, was_held, await held

        asking = asyncio.create_task(ask_during_the_first_check())
        async with up.running():
            assert await asking == ([["127.0.0.1"], [STANDBY]], True, [[STANDBY]] * 3)


def has_saved_its_answers(up):
    table, results = load_table(up.state / "dns"), up.state / RESULTS_FILE
    return table and results.exists() and table.digest in results.read_text()


async def restart_and_fail_one_check(tmp_path, stop):
    """Return what clients get from the restart on."""
    async with node_with_sites(tmp_path, check=RARE_CHECKS) as (up, sites):
        up.program = (sys.executable, "-c", _WITHOUT_AGE_LIMIT)
        async with up.running():
            await until(lambda: has_saved_its_answers(up))
            os.utime(up.state / RESULTS_FILE, (-7200, -7200))  # the results have not changed for long
            await up.stop(stop)
            await until((up.state / "dns" / SUPERVISED_FILE).exists)
        sites[PRIMARY].response = UNAVAILABLE
        requests = sites[PRIMARY].requests = []
        return await outcomes_of_start(up, lambda: requests)


async def test_a_restart_after_a_crash_answers_at_once_and_one_failed_check_moves_no_name(tmp_path):
    assert await restart_and_fail_one_check(tmp_path, signal.SIGKILL) == {PRIMARY}


async def test_a_crash_just_after_a_failover_does_not_bring_the_dead_site_back(tmp_path):
    async with node_with_sites(tmp_path) as (up, sites):
        up.program = (sys.executable, "-c", _WITH_LATE_SAVES)
        async with up.running():
            await until((up.state / RESULTS_FILE).exists)
            sites[PRIMARY].response = UNAVAILABLE
            for index in range(3):
                await up.until_answer(f"www{index}.shop.test", STANDBY)
            await up.stop(signal.SIGKILL)
            await until((up.state / "dns" / SUPERVISED_FILE).exists)
            assert await outcomes_of_start(up) == {STANDBY}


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
            assert await status() == (0, [*hosts])
            assert f"{hosts[0]}:{up.port} (not on this machine yet)" in up.log.read_text()
            for host in hosts:
                add = await asyncio.create_subprocess_exec("ip", "address", "add", host, "dev", "lo")
                assert await add.wait() == 0
            await until_answered(is_well)
            for host, ask in itertools.product(hosts, (dns.asyncquery.udp, dns.asyncquery.tcp)):
                assert (await ask(query, host, timeout=60, port=up.port)).answer
