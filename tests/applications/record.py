# SPDX-License-Identifier: Apache-2.0
"""Starts the fleet in a network namespace, runs every conversation, and writes DIRECTORY/results.json."""

import asyncio
import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, nullcontext
from functools import partial
from pathlib import Path

from tests.applications.clients import Client
from tests.applications.fleet import Fleet
from tests.applications.paths import NODE, PATHS, PORTS, SERVER_POD
from tests.applications.requests import Request
from tests.applications.servers import running_servers
from tests.applications.sidecars import running_sidecars
from tests.bystander.fleet import wait_until
from tests.support.command import Command
from tests.support.network import own_network
from tests.support.pods import Pod


async def _accepts(address, port):
    _, writer = await asyncio.open_connection(address, port)
    writer.close()
    return True


class Recorder:
    def __init__(self, directory, fleet):
        self._directory, self._fleet = directory, fleet
        self._pods = {"server": Pod(1), "client": Pod(2)}
        self._ca_file = fleet.paths.root / "identities" / "public-anchors.pem"
        self._clients = {
            name: Client(path, directory / f"probe-{name}", self._ca_file) for name, path in PATHS.items()
        }
        manager = fleet.topology.managers[0]
        self._gtm = Command(directory, GTM_API=manager.api_address, GTM_IDENTITY=str(fleet.paths.operator))

    async def start(self, stack):
        for address, network in ((NODE, nullcontext()), (SERVER_POD, self._pods["server"].network())):
            with network:
                await stack.enter_async_context(
                    running_servers(self._fleet.processes, self._directory / address, address)
                )
            for service, port in PORTS.items():
                await wait_until(partial(_accepts, address, port), f"{service} on {address}")
        await stack.enter_async_context(running_sidecars(self._fleet, self._directory, self._pods))
        await stack.enter_async_context(self._fleet.running_partner())
        for path in ("gateway", "across-clusters", "public", "sidecars", "partner"):
            await wait_until(partial(self._passes_a_gateway, path), f"a response on the path {path}")

    async def record(self):
        conversations = asyncio.gather(*map(self._converse, PATHS))
        statuses = []
        while not conversations.done():
            await asyncio.wait([conversations], timeout=10)
            statuses.append((await self._gtm("status", "-o", "json")).json())
        # Loops are real failures, so they come after the last status.
        loops = {path: await self._call(path, Client.loop) for path in PATHS if path != "direct"}
        return {
            "paths": dict(zip(PATHS, conversations.result(), strict=True)),
            "statuses": statuses,
            "loops": loops,
        }

    def _network(self, path):
        return self._pods["client"].network() if path == "sidecars" else nullcontext()

    async def _call(self, path, method, *arguments):
        def call():
            with self._network(path):
                return method(self._clients[path], *arguments)

        return await asyncio.to_thread(call)

    async def _passes_a_gateway(self, path):
        response = await self._call(path, Client.send, "echo", Request())
        return response["status"] == 200 and "x-gtm-cluster" in dict(response["headers"])

    async def _converse(self, path):
        command = [
            sys.executable,
            "-m",
            "tests.applications.conversations",
            path,
            self._directory / path,
            self._ca_file,
        ]

        def run():
            with self._network(path):
                return json.loads(subprocess.check_output(command))

        return await asyncio.to_thread(run)


async def record(directory):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(2 * len(PATHS)))
    async with Fleet(directory) as fleet, AsyncExitStack() as stack:
        recorder = Recorder(directory, fleet)
        await recorder.start(stack)
        return await recorder.record()


if __name__ == "__main__":
    output_directory = Path(sys.argv[1])
    with own_network():
        results = asyncio.run(record(output_directory))
    (output_directory / "results.json").write_text(json.dumps(results))
