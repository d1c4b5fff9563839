# SPDX-License-Identifier: Apache-2.0
import subprocess
import sys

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
