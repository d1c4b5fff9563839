# SPDX-License-Identifier: Apache-2.0
"""Switchovers of targets without gateways, under `gtm up`."""

import asyncio
import json
import os
import subprocess

import pytest
from typer.testing import CliRunner

from gtm.cli.app import app
from tests.support.standalone import Standalone, zone

pytestmark = pytest.mark.integration
SERVICE = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: db}
spec:
  hosts: [db.shop.test]
  dns: {ttl: 1s}
  routing: {singleActive: manual}
  targets: [{cluster: fra, address: 127.0.0.1}, {cluster: nyc, address: 127.0.0.2}]
"""
DRILL = """\
title: Switch over and back
method: [{name: switch over, provider: {fault: switchover, service: shop/db, cluster: fra, to: nyc}}]
phases: [{hold: 1s}]
expect: {pause: 1h}
"""


async def test_a_drill_waits_out_the_ttl_and_reports_both_pauses(tmp_path):
    up, log, scenario, report = Standalone(tmp_path), *(tmp_path / name for name in ("log", "d.yaml", "r.md"))
    up.file.write_text(zone() + SERVICE)
    scenario.write_text(DRILL)
    environment = {"GTM_STATE_DIR": str(up.state)}

    async def gtm(command, *arguments, code=0):
        cli = CliRunner(env=environment)
        result = await asyncio.to_thread(
            cli.invoke, app, [*command.split(), *arguments], catch_exceptions=False
        )
        assert result.exit_code == code, result.output
        return result.stdout

    async with up.running():
        assert "`gtm switchover shop/db --to fra`" in await gtm("status", code=1)
        assert "One writer is not guaranteed" in await gtm("switchover shop/db --to fra")
        await up.until_answer("db.shop.test", "127.0.0.1")
        drill = f"drill run {scenario} --yes --reason test -o json --report {report} --run"
        words = [*up.program, *drill.split(), f"echo $GTM_TO >> {log}"]
        result = await asyncio.to_thread(
            subprocess.run, words, env=os.environ | environment, capture_output=True, timeout=180
        )
        assert result.returncode == 0, result
        times = json.loads(result.stdout)["times"]
        assert min(times["pause"], times["return_pause"]) >= 1
        assert "pause during the switchover" in report.read_text()
        assert log.read_text().split() == ["nyc", "fra"]
        # The TTL has passed when the command runs, so DNS must have moved before that.
        await gtm("switchover shop/db --to nyc --run false", code=1)
        await up.until_answer("db.shop.test", "127.0.0.2")
        await gtm("switchover shop/db --abort --fenced nyc")
        await up.until_answer("db.shop.test", "127.0.0.1")
