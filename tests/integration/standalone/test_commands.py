# SPDX-License-Identifier: Apache-2.0
"""`gtm dns check` and `gtm explain` against two independent nodes."""

import sys

import pytest

from tests.support.command import finish
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until

pytestmark = pytest.mark.integration

SERVICE = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  hosts: [www.shop.test, "*.apps.shop.test"]
  targets: [{cluster: fra, address: 127.0.21.1, check: false}]
"""


async def test_two_healthy_nodes_pass_the_check_and_a_host_name_can_be_explained(tmp_path):
    first, second = Standalone(tmp_path, "a"), Standalone(tmp_path, "b")
    for up in (first, second):
        up.file.write_text(zone() + SERVICE)
    async with first.running():
        for host in ("WWW.shop.test.", "a.b.apps.shop.test"):
            explained = await first.gtm("explain", host)
            assert (explained.code, "fra" in explained.out) == (0, True), explained
        assert "no service lists this host" in (await first.gtm("explain", "ftp.shop.test")).err
        for address in ("127.0.21.2", "127.0.21.3", "127.0.21.1"):  # moves the first node's serial
            first.file.write_text(zone() + SERVICE.replace("127.0.21.1", address))
            await first.until_answer("www.shop.test", address)
        async with second.running():
            servers = [f"--server=127.0.0.1:{up.port}" for up in (first, second)]
            checked = await finish(await first.gtm.start("dns", "check", "--origin=shop.test", *servers))
    assert (checked.code, checked.err) == (0, ""), checked


WITH_SLOW_START = """\
import runpy, signal
from gtm.standalone import process
process._load_server = lambda _: (print("loading", flush=True), signal.pause())
runpy.run_module("gtm.cli.app", run_name="__main__")
"""


async def test_commands_say_that_a_node_is_still_starting(tmp_path):
    up = Standalone(tmp_path)
    up.file.write_text(zone())
    up.program = (sys.executable, "-c", WITH_SLOW_START)
    process = await up.spawn(up.log)
    try:
        await until(lambda: "loading" in up.log.read_text())
        for ran in (
            await up.gtm("status"),
            await up.gtm("status", environment={"GTM_STATE_DIR": str(up.state)}),
            await up.gtm("dns", "query", "shop.test"),
        ):
            assert (ran.code, "`gtm up` is starting" in ran.err) == (2, True), ran
        elsewhere = await up.gtm("status", environment={"GTM_STATE_DIR": str(tmp_path)})
        assert "no `gtm up` or lab is running" in elsewhere.err
    finally:
        process.kill()
        await process.wait()
    assert "no `gtm up` or lab is running" in (await up.gtm("status")).err
