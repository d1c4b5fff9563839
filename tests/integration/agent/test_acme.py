# SPDX-License-Identifier: Apache-2.0
"""ACME with a real agent, Envoy, manager, name server, etcd and Pebble.

Each scenario runs in a process with its own network, where it can use port 53 and can reach no real CA.
"""

import asyncio
import ssl
import subprocess
import sys
import time
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import aiohttp
import dns.asyncquery
import dns.message
import pytest
import yaml
from cryptography import x509

from gtm.model.certificate_report import CertificateStatus
from gtm.model.document import DnsZone, Witness
from gtm.model.report import ClusterProfile, Gateway, GatewayPorts
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.agent.stage import WEB, stage
from tests.integration.gateways.streams import CHUNK, ClientEnvoy, StreamBackend
from tests.integration.manager import stage as managers
from tests.support.etcd import patient_store
from tests.support.gateway_world import cluster_document, service_document
from tests.support.network import SKIP_REASON, own_network
from tests.support.pebble import NEEDS_PEBBLE, pebble, problem
from tests.support.ports import free_port
from tests.support.records import heartbeat, report
from tests.support.stream_server import StreamServer, stay_silent
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
    NEEDS_PEBBLE,
]

HOST, WILDCARD, BLOCKED = "web.shop.example.com", "*.apps.shop.example.com", "blocked.shop.example.com"
NS1, STOPPED_NS, PRIMARY = "10.0.0.53", "10.0.0.54", "10.0.0.20"


@pytest.mark.parametrize("scenario", ["standby_and_restarts", "renewals_and_outage"])
def test_scenario(scenario, tmp_path):
    with own_network():
        subprocess.run([sys.executable, "-m", __name__, scenario, tmp_path], check=True, timeout=590)


def zone(**spec):
    addresses = {"ns1": NS1, "ns2": STOPPED_NS}
    spec |= {
        "origin": "shop.example.com",
        "soa": {"mname": "ns1.shop.example.com", "rname": "hostmaster.example.com"},
        "ns": [f"{name}.shop.example.com" for name in addresses],
        "records": [{"name": name, "type": "A", "values": [address]} for name, address in addresses.items()],
    }
    return DnsZone.model_validate({"metadata": {"name": "shop"}, "spec": spec})


def service(*hosts):
    return service_document(
        str(WEB), hosts, spec={"routing": {"strategy": "failover", "order": ["us", "eu"]}}
    )


class Site:
    """The site `eu`, which is the standby of `us`."""

    def __init__(self, eu, ca, store):
        self.eu, self.ca, self.store, self.manager = eu, ca, store, None
        self.trust = ssl.create_default_context(cadata=ca.root)

    async def apply(self, *documents):
        await self.store.commit([], [Put(keys.document(each.key), codec.encode(each)) for each in documents])

    def state(self, host=HOST):
        stored = self.manager.world.certificates.get("eu")
        return stored.hosts.get(host) if stored else None

    async def until_reported(self, host, condition):
        await self.eu.until(
            lambda: bool(self.state(host) and condition(self.state(host))), f"{host}'s report"
        )

    async def until_valid(self, host=HOST):
        await self.until_reported(host, lambda state: state.status is CertificateStatus.VALID)
        await until_answered(lambda: self.served(host.replace("*", "any")))

    async def served(self, host=HOST):
        """Return the certificate that a verifying client accepts, or None."""
        try:
            _, writer = await asyncio.open_connection(
                "127.0.0.1", self.eu.public, ssl=self.trust, server_hostname=host
            )
        except OSError:
            return None
        der = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        writer.transport.abort()
        return x509.load_der_x509_certificate(der)

    def orders(self, host=HOST):
        return [order for order in self.ca.orders if order["identifiers"][0]["value"] == host]

    async def alerts(self):
        async with self.control.client(self.node) as client:
            return str(await client.get("status"))


@asynccontextmanager
async def standby(directory, **ca_settings):
    async with stage(directory) as eu, AsyncExitStack() as stack:
        ca = await stack.enter_async_context(pebble(directory / "ca", name_server=f"{NS1}:53", **ca_settings))
        backend = await StreamBackend("eu").start("127.0.0.1")
        stack.push_async_callback(backend.close)
        endpoints = [{"address": backend.address, "port": backend.port}]
        web = {"namespace": "shop", "name": "web", "port": 80, "endpoints": endpoints}
        eu.services.write_text(yaml.safe_dump({"services": [web]}))
        config = yaml.safe_load(eu.config.read_text()) | {"acme": ca.settings}
        config["gateways"][0] |= {"public_http": free_port(), "http3": True}
        eu.config.write_text(yaml.safe_dump(config))
        store = patient_store(eu.etcd.endpoints)
        stack.push_async_callback(store.close)
        site = Site(eu, ca, store)
        witness = Witness.model_validate({"metadata": {"name": "m1"}, "spec": {"site": "m1", "region": "m1"}})
        await site.apply(witness)
        site.control = managers.Stage(eu.etcd, eu.pki, directory, store)
        site.node = site.control.node(
            "m1", dns={"listen": [f"{NS1}:53"], "workers": 1}, xds={"listen": f"127.0.0.1:{eu.manager_port}"}
        )
        site.manager = await stack.enter_async_context(managers.running(site.node))
        await stack.enter_async_context(eu.envoy())
        yield site


async def add_primary(site):
    """Its load balancer only accepts connections."""
    gateway = Gateway(name="gw-0", addresses=(PRIMARY,), ports=GatewayPorts(public=443), connect_only=True)
    await site.apply(cluster_document("us", "us.example.org"))
    records = {
        keys.heartbeat("us"): heartbeat(),
        keys.profile("us"): ClusterProfile(gateways=(gateway,)),
        keys.service_report("us", WEB): report(4, 4),
    }
    await site.store.commit([], [Put(key, codec.encode(record)) for key, record in records.items()])


async def lookup(name, record_type):
    response = await dns.asyncquery.tcp(dns.message.make_query(name, record_type), NS1, timeout=90)
    return managers.addresses(response)


async def standby_and_restarts(directory):
    async with standby(directory) as site, StreamServer(stay_silent, PRIMARY, 443):
        eu, ca = site.eu, site.ca
        await add_primary(site)
        await site.apply(zone(), service(HOST, WILDCARD, BLOCKED, "web.elsewhere.example"))
        async with eu.agent():
            await site.until_reported(HOST, lambda state: "shop does not set acme.gateways" in state.error)
            assert ca.requests == 0

            await site.apply(zone(acme={"gateways": True}))
            await site.until_valid(HOST)
            await site.until_valid(WILDCARD)
            await site.until_reported(BLOCKED, lambda state: "rejectedIdentifier" in state.error)
            assert await lookup(HOST, "A") == [PRIMARY]
            await eu.until(lambda: not site.manager.world.agent_challenges, "the challenges are withdrawn")
            stored = b"".join(entry.value for entry in (await site.store.list()).entries)
            assert b"PRIVATE KEY" not in stored
            assert {path.stat().st_mode & 0o777 for path in (directory / "state/acme").iterdir()} == {0o600}

            ca.intercept = lambda path, _: (
                problem(429, "rateLimited", {"Retry-After": "122400"}) if path == "/order-plz" else None
            )
            await site.apply(service(HOST, WILDCARD, "sixth.shop.example.com"))
            await site.until_reported("sixth.shop.example.com", lambda state: "rateLimited" in state.error)
            limited, certificate = site.state("sixth.shop.example.com"), await site.served()
            assert limited.next_attempt_s > time.time() + 33 * 3600

        ca.intercept, before = lambda *_: None, len(ca.orders)
        async with eu.agent():
            # By the time that a new host has its certificate, the agent has looked at the others many times.
            await site.apply(service(HOST, WILDCARD, "sixth.shop.example.com", "new.shop.example.com"))
            await site.until_valid("new.shop.example.com")
            assert ca.orders[before:] == site.orders("new.shop.example.com")
            assert site.state("sixth.shop.example.com") == limited
            assert await site.served() == certificate
        assert not site.orders("web.elsewhere.example")
        assert not any("web.elsewhere" in path.name for path in (directory / "state/acme").iterdir())


class Load:
    """Requests over each version of HTTP, new handshakes, and one WebSocket that stays open."""

    def __init__(self, site, session, relay):
        self.site, self.session, self.socket = site, session, None
        self.verify = {"ssl": site.trust, "server_hostname": HOST}
        self.bases = {version: f"http://127.0.0.1:{port}" for version, port in relay.ports.items()}
        self.bases["h1"] = f"https://127.0.0.1:{site.eu.public}"
        self.rounds, self.serials = 0, set()

    async def call(self, version, **headers):
        options = self.verify if version == "h1" else {}
        url = f"{self.bases[version]}/bytes?n={CHUNK}"
        async with self.session.get(url, headers=headers, **options) as response:
            return response.status == 200 and len(await response.read()) == CHUNK

    async def check_round(self):
        calls = *map(self.call, 2 * list(self.bases)), self.call("h1", connection="close")
        assert all(await asyncio.gather(*calls))
        await self.socket.send_str("hello")
        assert await self.socket.receive_str() == "eu: hello"
        self.serials.add((await self.site.served()).serial_number)
        self.rounds += 1

    async def run_until(self, condition):
        async with asyncio.timeout(400):
            while not await condition():
                await self.check_round()
                await asyncio.sleep(0.2)

    async def run_until_certificates(self, count):
        async def has_certificates():
            return len(self.serials) >= count

        await self.run_until(has_certificates)

    async def listener_changes(self):
        url = f"http://{self.site.eu.admin}/stats?filter=listener_manager.listener_(mod|in_pl)"
        async with self.session.get(url) as stats:
            return await stats.text()


@asynccontextmanager
async def connected_load(site, directory):
    async with AsyncExitStack() as stack:
        relay = ClientEnvoy(directory)
        await relay.start("127.0.0.1", site.eu.public, HOST, site.ca.root)
        stack.push_async_callback(relay.close)
        session = await stack.enter_async_context(aiohttp.ClientSession(headers={"host": HOST}))
        load = Load(site, session, relay)
        await until_answered(lambda: load.call("h3"))
        socket = session.ws_connect(f"{load.bases['h1']}/socket", **load.verify)
        load.socket = await stack.enter_async_context(socket)
        yield load


async def check_outage_of_ca(site, load, outage_s):
    """An outage that starts with a renewal opens an incident, which the next certificate closes."""
    down_since_s = []

    def fail_from_the_next_order(path, _):
        if path == "/order-plz" and not down_since_s:
            down_since_s.append(time.time())
        is_down = down_since_s and time.time() < down_since_s[0] + outage_s
        return problem(503, "serverInternal") if is_down else None

    async def has_incident(expected=True):
        return ("renewal-failing" in await site.alerts()) is expected

    assert await has_incident(False)
    certificates = len(load.serials)
    site.ca.intercept = fail_from_the_next_order
    await load.run_until(has_incident)
    assert "serverInternal" in await site.alerts()
    await load.run_until_certificates(certificates + 1)
    await load.run_until(lambda: has_incident(False))


async def renewals_and_outage(directory):
    lifetime_s = 100
    async with standby(directory, lifetime_s=lifetime_s) as site, AsyncExitStack() as stack:
        ca = site.ca
        ca.window = lambda: time.time() - 3600
        await site.apply(zone(acme={"gateways": True}), service_document(str(WEB), [HOST]))
        await stack.enter_async_context(site.eu.agent())
        await site.until_valid()
        load = await stack.enter_async_context(connected_load(site, directory / "client"))
        changes = await load.listener_changes()

        await load.run_until_certificates(10)
        ca.window = lambda: time.time() + 0.3 * lifetime_s
        await load.run_until_certificates(12)
        assert all(order.get("replaces") for order in site.orders()[1:])
        assert ca.log.read_text().count("is a replacement of") >= 11

        await check_outage_of_ca(site, load, lifetime_s / 4)
        assert await load.listener_changes() == changes
        print(f"{load.rounds} rounds, {len(load.serials)} certificates")


if __name__ == "__main__":
    asyncio.run(globals()[sys.argv[1]](Path(sys.argv[2])))
