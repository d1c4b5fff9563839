# SPDX-License-Identifier: Apache-2.0
import asyncio
import subprocess
import sys
from contextlib import AsyncExitStack

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from gtm.api.client import ApiClient
from gtm.installer import connection
from gtm.installer.fleet_file import FleetFile
from gtm.model.errors import StoreUnavailable

_TERMINATED_COMMAND = """
import asyncio, signal, sys, tempfile
from gtm.installer.connection import FleetClient
from gtm.installer.fleet_file import FleetFile

async def main():
    fleet = FleetFile(domain="gtm.test", clusters=[{"name": "eu", "region": "eu", "context": "eu"}])
    async with FleetClient(fleet):
        with tempfile.TemporaryDirectory(dir=sys.argv[1]):
            signal.raise_signal(signal.SIGTERM)
            await asyncio.Event().wait()

asyncio.run(main())
"""


def test_a_command_with_a_fleet_client_cleans_up_on_sigterm(tmp_path):
    process = subprocess.run([sys.executable, "-c", _TERMINATED_COMMAND, tmp_path], check=False)
    assert process.returncode == 143
    assert list(tmp_path.iterdir()) == []


async def test_a_lost_cluster_does_not_hold_back_the_advice_of_a_survivor(tmp_path, monkeypatch):
    kubectl = tmp_path / "kubectl"
    kubectl.write_text("#!/bin/sh\nexec /bin/sleep 120\n")
    kubectl.chmod(0o700)

    async def no_quorum(_request):
        return web.json_response(
            {"error": {"faults": ["take over"]}}, status=503, headers={"Retry-After": "1"}
        )

    clusters = [{"name": name, "region": name, "context": name} for name in ("eu", "us")]
    client = connection.FleetClient(
        FleetFile(domain="gtm.test", clusters=clusters), connect_timeout_s=600, alternative_s=1
    )
    async with RawTestServer(no_quorum) as us, ApiClient([f"127.0.0.1:{us.port}"], None) as survivor:
        client._connection = connection._ManagerTunnel("us", survivor, AsyncExitStack())
        monkeypatch.setenv("PATH", str(tmp_path))
        with pytest.raises(StoreUnavailable, match="take over"):
            await asyncio.wait_for(client.post("overrides", {}), 90)
