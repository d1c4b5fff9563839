# SPDX-License-Identifier: Apache-2.0
"""Which open streams and sessions end when access is withdrawn, with real agents and gateways."""

import asyncio
import json

import aiohttp
import pytest

from gtm.control.writes.revocations import plan_revocation, revoke
from gtm.control.writes.transactions import Actor
from gtm.federation.record import StoredBundle, render_stored_bundle
from gtm.manager.tasks._partner_grants import grant_writes
from gtm.model.document import Federation
from gtm.model.document.federation import federated_server_name
from gtm.model.ids import DocumentKey
from gtm.store import keys
from gtm.store.protocol import Put
from gtm.xds.resources.names import SUBSET_HEADER, subset_header_value
from tests.integration.agent.two_clusters import two_clusters
from tests.integration.gateways.test_identity import client_context
from tests.support.envoy import eventually
from tests.support.pki import cluster_trust_domain

pytestmark = [pytest.mark.integration, pytest.mark.faults]

HOST = {"host": "db.shop.global:80"}
PARTNERS = ("acme", "globex")


async def grant(fleet, partner, *services):
    domain = cluster_trust_domain(partner)
    inbound = [{"callers": [f"spiffe://{domain}/gtm/gateway/{partner}"], "services": list(services)}]
    spec = {"trustDomain": domain, "bundle": json.dumps({"keys": []}), "inbound": inbound}
    document = Federation.model_validate({"metadata": {"name": partner}, "spec": spec})
    await fleet.apply(document)
    await eventually(lambda: fleet.manager.world.documents.get(document.key) == document, "it is stored")
    for compares, write in grant_writes(fleet.manager.world):
        await fleet.manager.store.commit(compares, [write])
    await eventually(lambda: not list(grant_writes(fleet.manager.world)), "the grants are recorded")


class Callers:
    """Keeps one stream to eu open for each kind of caller."""

    def __init__(self, fleet, session):
        self.fleet, self.session, self.streams = fleet, session, {}

    async def open(self, *names):
        for name in names:
            await eventually(lambda name=name: self._try_to_open(name), f"{name} has a stream")

    async def _try_to_open(self, name):
        fleet = self.fleet
        try:
            if name == "us TCP":
                self.streams[name] = await asyncio.open_connection(fleet.us.address, fleet.db_port)
                fleet.stack.callback(self.streams[name][1].close)
            elif name in PARTNERS:
                self.streams[name] = await self.session.ws_connect(
                    f"https://{fleet.eu.address}:{fleet.eu.ingress}/socket",
                    headers=HOST | {SUBSET_HEADER: subset_header_value("", 80)},
                    ssl=client_context(fleet.pki.gateway(name)),
                    server_hostname=federated_server_name(cluster_trust_domain(name)),
                )
            else:
                site = getattr(fleet, name)
                url = f"http://{site.address}:{site.egress}/socket"
                self.streams[name] = await self.session.ws_connect(url, headers=HOST)
        except OSError, aiohttp.ClientError:
            return False
        return await self._works(name)

    async def _works(self, name):
        try:
            if name == "us TCP":
                reader, writer = self.streams[name]
                writer.write(b"hello\n")
                return bool(await reader.read(1000))
            await self.streams[name].send_str("hello")
            return (await self.streams[name].receive()).data == "eu: hello"
        except OSError, aiohttp.ClientError:
            return False

    async def only_these_close(self, *names):
        async def closed():
            return {name for name in self.streams if not await self._works(name)}

        async def are_closed():
            return await closed() >= set(names)

        await eventually(are_closed, f"the streams of {names} close")
        await asyncio.sleep(2)  # Longer than the drain time, so that any other chain would have closed too.
        assert await closed() == set(names)
        await self.open(*names)


async def test_revoking_access_closes_only_the_revoked_callers_streams(tmp_path):
    def prepare(fleet):
        fleet.envoy_arguments = ("--drain-time-s", "1")

    async with two_clusters(tmp_path, prepare) as fleet, aiohttp.ClientSession() as session:
        for partner in PARTNERS:
            fleet.pki.add_cluster(partner)
            stored = StoredBundle(
                bundle=fleet.pki.clusters[partner].bundle(), source="document", fetched_at=0
            )
            put = Put(keys.trust(cluster_trust_domain(partner)), render_stored_bundle(stored).encode())
            await fleet.manager.store.commit((), [put])
            await grant(fleet, partner, "shop/db")
        await fleet.record("eu")
        await fleet.eu.reports(is_open=True)
        callers, actor = Callers(fleet, session), Actor(name="ann", reason="leaked")
        await callers.open("eu", "us", "us TCP", *PARTNERS)

        await grant(fleet, "acme", "shop/db", "shop/cart")
        await callers.only_these_close()
        await grant(fleet, "acme", "shop/db")
        await callers.only_these_close("acme")
        await revoke(fleet.manager, fleet.manager.world, DocumentKey("Federation", "", "globex"), actor)
        await callers.only_these_close("globex")

        us = DocumentKey("Cluster", "", "us")
        plan = plan_revocation(fleet.manager.world, us)
        assert (plan.http_services, plan.tcp_services) == (["shop/db"], ["shop/db", "shop/other"])
        await revoke(fleet.manager, fleet.manager.world, us, actor)
        await callers.only_these_close("us", "us TCP")
