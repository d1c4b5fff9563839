# SPDX-License-Identifier: Apache-2.0
"""An HTTP server as the ingress of the cluster `us`, and the witness of `eu` that checks it."""

import asyncio

from prometheus_client import CollectorRegistry

from gtm.model.ids import ServiceKey
from gtm.monitor.witness.loop import WitnessLoop
from gtm.monitor.witness.registry import WitnessView
from gtm.monitor.witness.settings import WitnessTiming
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import keys
from gtm.store.codec import decode, encode
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from tests.support.ingress_records import balancer, ingress_report
from tests.support.waiting import until_answered
from tests.unit.monitor.witness.worlds import cluster, puts

WEB, HOST, HERE = ServiceKey("shop", "web"), "www.shop.test", "127.0.0.1"
QUICK = WitnessTiming(probe_interval_s=0.02, heartbeat_interval_s=0.05)


class Ingress:
    """Responds with `status`, a redirect target and a body that never ends, after `delay_s`."""

    def __init__(self, address=HERE):
        self.address, self.delay_s = address, 0.0
        self.status, self.requests, self.port, self.connections = 200, [], 0, 0
        self.store, self.tasks = MemoryStore(), []

    async def handle(self, reader, writer):
        self.connections += 1
        try:
            self.requests.append((await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")[:2])
            await asyncio.sleep(self.delay_s)
            writer.write(f"HTTP/1.1 {self.status} X\r\nLocation: /login\r\n\r\nendless".encode())
            await reader.read()
        except asyncio.IncompleteReadError, ConnectionError:
            pass  # a TCP check
        finally:
            writer.close()

    async def export(self, *hosts, tls=False):
        gateway = balancer(self.address, self.port)
        report = Put(keys.service_report("us", WEB), encode(ingress_report(gateway, *hosts, tls=tls)))
        await self.store.commit([], [*puts([cluster("eu"), cluster("us")], {"us": [gateway]}, {}), report])

    async def restart_witness(self, checks=None):
        await self.stop_witness()
        registry = CollectorRegistry()
        view = WitnessView("eu", self.store, registry)
        loop = WitnessLoop("eu", "eu", self.store, None, lambda: view.world, QUICK, registry, (), (), checks)
        self.tasks = [asyncio.create_task(view.run()), asyncio.create_task(loop.run())]

    async def stop_witness(self):
        for task in self.tasks:
            await cancel_and_wait(task)

    async def gets_vote(self, *, healthy, service=WEB):
        found = []

        async def has_vote():
            for entry in (await self.store.list(keys.target_votes("eu", service))).entries:
                targets = decode(entry.key, entry.value).targets.values()
                votes = (results[self.address] for results in targets if self.address in results)
                found.extend(vote for vote in votes if vote.healthy == healthy)
            return found

        await until_answered(has_vote)
        return found[0]
