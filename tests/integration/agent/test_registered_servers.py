# SPDX-License-Identifier: Apache-2.0
"""`gtm server` with a real manager, agent, etcd and Envoy.

Servers cannot have loopback addresses, so each scenario runs in a process with its own network.
"""

import asyncio
import subprocess
import sys
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest
import yaml

from gtm.model.document import Witness
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.agent.stage import WEB, stage
from tests.integration.manager import stage as managers
from tests.support.command import Command
from tests.support.envoy import Backend
from tests.support.etcd import patient_store
from tests.support.network import SKIP_REASON, own_network

pytestmark = [pytest.mark.integration, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]


@pytest.mark.parametrize("scenario", ["drain_under_load_and_restart", "ignored_servers"])
def test_scenario(scenario, tmp_path):
    with own_network():
        subprocess.run([sys.executable, "-m", __name__, scenario, tmp_path], check=True, timeout=600)


@asynccontextmanager
async def fleet(directory, source, **settings):
    """Yield the agent's stage, the manager's node and a function that runs `gtm server`."""
    async with stage(directory) as eu, AsyncExitStack() as stack:
        config = yaml.safe_load(eu.config.read_text()) | {"sources": [{"static": source}], **settings}
        eu.config.write_text(yaml.safe_dump(config))
        store = patient_store(eu.etcd.endpoints)
        stack.push_async_callback(store.close)
        witness = Witness.model_validate({"metadata": {"name": "m1"}, "spec": {"site": "m1", "region": "m1"}})
        await store.commit([], [Put(keys.document(witness.key), codec.encode(witness))])
        control = managers.Stage(eu.etcd, eu.pki, directory, store)
        node = control.node("m1", dns=None, xds={"listen": f"127.0.0.1:{eu.manager_port}"})
        command = Command(directory, GTM_API=node.api, GTM_IDENTITY=str(eu.pki.operator().directory))

        async def server(verb, socket, *options, code=0):
            result = await command("server", verb, "shop/web", socket, "--cluster=eu", "--wait=90", *options)
            print(result.out, result.err)
            assert result.code == code, (result, (directory / "agent.log").read_text()[-3000:])
            return " ".join(f"{result.out} {result.err}".split())

        yield eu, node, server


async def drain_under_load_and_restart(directory):
    backends = [await Backend(f"s{number}").start(f"10.0.0.{number + 1}") for number in range(3)]
    s0, s1, s2 = (f"{each.address}:{each.port}" for each in backends)
    async with fleet(directory, {"registered_servers": True}) as (eu, node, server):
        async with managers.running(node) as app, eu.agent(), eu.envoy():
            for socket in (s0, s1, s2):
                assert "passes its health check" in await server("add", socket)
            assert "fails its health check (connect refused)" in await server("add", "10.0.0.9:1")
            assert app.world.services[WEB]["eu"].total == 3
            await eu.answered_by("s0", "s1", "s2")
            await server("remove", "10.0.0.9:1")

            responses, is_done = Counter(), asyncio.Event()

            async def call():
                while not is_done.is_set():
                    responses[await eu.ask()] += 1

            for backend in backends:
                backend.delay_s = 0.2  # so that each drain meets requests in progress
            async with asyncio.TaskGroup() as group:
                for _ in range(9):
                    group.create_task(call())
                await eu.until(lambda: len(responses) >= 3, "every server has load")
                assert "no new requests" in await server("drain", s0)
                count = responses.total()
                await eu.until(lambda: responses.total() > count + 30, "the requests in progress end")
                received = backends[0].requests.total()
                assert "no new requests" in await server("add", s0)
                await server("remove", s1)
                assert "last healthy servers in eu" in await server("drain", s2, code=3)
                assert "last healthy servers in eu" in await server("remove", s2, code=3)
                assert backends[0].requests.total() == received
                await backends[0].close()
                assert "passes its health check" in await server("add", s1)
                is_done.set()
            print(responses)
            assert responses.keys() == {"s0", "s1", "s2"}
            await backends[0].start("10.0.0.1", backends[0].port)

        # The agent was killed. A new Envoy can get its endpoints only from the new agent.
        await eu.etcd.members[0].kill()
        async with eu.agent(), eu.envoy():
            await eu.answered_by("s1", "s2")
            await backends[1].close()
            await eu.answered_by("s2")
    for backend in backends:
        await backend.close()


async def ignored_servers(directory):
    backend = await Backend("registered").start("10.0.0.1")
    socket = f"10.0.0.1:{backend.port}"
    source, checks = {"path": "services.yaml", "registered_servers": True}, ["10.0.0.0/24", "127.0.0.0/8"]
    async with (
        fleet(directory, source, checks={"allowed_networks": checks}) as (eu, node, server),
        managers.running(node) as app,
        eu.envoy(),
    ):

        def has_alert(text):
            heartbeat = app.world.heartbeats.get("eu")
            return text in " ".join((heartbeat and heartbeat.task_alerts) or ())

        async with eu.agent():
            assert "that file wins" in await server("add", socket, code=1)
            await eu.answered_by("b0", "b1")
            await eu.until(lambda: has_alert("because services.yaml lists it"), "the agent warns")

            eu.services.write_text("services: []")
            await eu.answered_by("registered")
            assert "outside checks.allowed_networks" in await server("add", "10.0.1.1:80", code=1)
            assert "gtm itself uses" in await server("add", f"10.0.0.1:{eu.egress}", code=1)
            assert app.world.services[WEB]["eu"].total == 1

        eu.write_config()  # without `registered_servers`
        async with eu.agent():
            await eu.until(lambda: has_alert("servers of shop/web are ignored"), "the agent warns")
            await eu.until(lambda: not app.world.profiles["eu"].accepts_servers, "it reports")
            assert "does not accept registered servers" in await server("add", "10.0.0.2:80", code=2)
            await eu.answered_by("b0", "b1")
    await backend.close()


if __name__ == "__main__":
    asyncio.run(globals()[sys.argv[1]](Path(sys.argv[2])))
