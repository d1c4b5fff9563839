# SPDX-License-Identifier: Apache-2.0
"""An agent's witness requests the hosts of another cluster's ingress from a real server."""

import asyncio

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from gtm.checks.settings import CheckSettings
from gtm.health.target_checks import service_checks
from gtm.model.document import DnsZone, GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.report import ClusterProfile, Served
from gtm.model.world import World
from gtm.store import keys
from gtm.store.codec import decode, encode
from gtm.store.fold import restore_world
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from gtm.waiting import cancel_and_wait
from gtm.witness.local_gateways import LocalGatewayProbes
from gtm.witness.loop import WitnessLoop
from gtm.witness.registry import WitnessView
from gtm.witness.settings import WitnessTiming
from gtm.witness.targets import gateway_listener_targets
from gtm.witness.votes import WitnessProbeResult
from tests.support.checked_servers import Ca, server_context
from tests.support.ingress_records import balancer, ingress_report
from tests.support.waiting import until, until_answered
from tests.unit.witness.worlds import cluster, puts, witness, world

WEB, HOST, HERE = ServiceKey("shop", "web"), "www.shop.test", "127.0.0.1"
QUICK = WitnessTiming(probe_interval_s=0.02, heartbeat_interval_s=0.05)


class Ingress:
    """Responds with `status`, a redirect target and a body that never ends."""

    def __init__(self):
        self.status, self.requests, self.port, self.connections = 200, [], 0, 0
        self.store, self.tasks = MemoryStore(), []

    async def handle(self, reader, writer):
        self.connections += 1
        try:
            self.requests.append((await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")[:2])
            writer.write(f"HTTP/1.1 {self.status} X\r\nLocation: /login\r\n\r\nendless".encode())
            await reader.read()
        except (asyncio.IncompleteReadError, ConnectionError):
            pass  # a TCP check
        finally:
            writer.close()

    async def export(self, *hosts, tls=False):
        gateway = balancer(HERE, self.port)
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
                votes = (results[HERE] for results in decode(entry.key, entry.value).targets.values())
                found.extend(vote for vote in votes if vote.healthy == healthy)
            return found

        await until_answered(has_vote)
        return found[0]


@pytest.fixture
async def ingress():
    found = Ingress()
    server = await asyncio.start_server(found.handle, HERE, 0)
    found.port = server.sockets[0].getsockname()[1]
    yield found
    await found.stop_witness()
    server.close()


@pytest.mark.parametrize(("passing", "failing"), [(302, 502), (403, 503), (404, 504), (500, 503)])
async def test_only_a_gateway_error_fails_and_no_redirect_is_followed(ingress, passing, failing):
    await ingress.export(HOST)
    ingress.status = passing
    await ingress.restart_witness()
    await ingress.gets_vote(healthy=True)
    ingress.status = failing
    assert (await ingress.gets_vote(healthy=False)).reason == f"{HOST}: HTTP {failing}"
    assert all(request == ["GET / HTTP/1.1", f"Host: {HOST}"] for request in ingress.requests)


async def test_a_restarted_witness_remembers_that_the_host_has_passed(ingress):
    await ingress.export(HOST)
    await ingress.restart_witness()
    await ingress.gets_vote(healthy=True)
    await ingress.stop_witness()
    ingress.status = 503
    await ingress.restart_witness()
    await ingress.gets_vote(healthy=False)


async def test_with_service_per_host_the_vote_names_the_service_of_the_host(ingress):
    soa = {"mname": "ns.shop.test", "rname": "hostmaster.shop.test"}
    spec = {"origin": "shop.test", "soa": soa, "ns": ["ns.example.net"]}
    spec |= {"clusterHosts": True, "servicePerHost": True}
    zone = DnsZone.model_validate({"metadata": {"name": "shop"}, "spec": spec})
    await ingress.store.commit([], [Put(keys.document(zone.key), encode(zone))])
    await ingress.export(HOST)
    await ingress.restart_witness()
    await ingress.gets_vote(healthy=True, service=ServiceKey("shop", "www-shop-test"))


async def test_https_sends_the_host_as_sni_and_accepts_a_private_certificate(ingress, tmp_path):
    names = []
    context = server_context(Ca(tmp_path).issue("another.name.test"))
    context.sni_callback = lambda _socket, name, _context: names.append(name)
    async with await asyncio.start_server(ingress.handle, HERE, 0, ssl=context) as server:
        ingress.port = server.sockets[0].getsockname()[1]
        await ingress.export(HOST, tls=True)
        await ingress.restart_witness()
        await ingress.gets_vote(healthy=True)
        await ingress.stop_witness()
    assert HOST in names


async def test_a_wildcard_host_is_not_requested(ingress):
    await ingress.export("*.shop.test", HOST)
    await ingress.restart_witness()
    await until(lambda: len(ingress.requests) > 5)
    assert {host for _, host in ingress.requests} == {f"Host: {HOST}"}


async def test_an_address_outside_the_allowed_networks_gets_no_request(ingress):
    await ingress.export(HOST)
    await ingress.restart_witness(CheckSettings(allowed_networks=("127.0.0.2/32",)))
    await until(lambda: ingress.connections > 20)
    assert ingress.requests == []


@pytest.mark.parametrize(("port", "fails"), [(80, False), (443, True)])
def test_a_dns_node_does_not_fail_its_own_sites_port_80_that_nobody_has_reached(port, fails):
    gateway = balancer("192.0.2.1", port)
    state = world([cluster("eu"), witness("dns", "eu")], {"eu": [gateway]})
    (target,) = gateway_listener_targets("eu", gateway, "eu.test", "")
    probes = LocalGatewayProbes("dns", QUICK, {})
    for _ in range(QUICK.unhealthy_threshold):
        probes.apply_round(state, {target: WitnessProbeResult(False, is_ignored_until_first_reply=True)})
    assert (gateway.name in probes.results["eu"]) == fails


@pytest.mark.parametrize(
    ("protocol", "own_ports", "checked"),
    [("HTTPS", [443], 443), ("HTTPS", [80, 443], 443), ("HTTPS", [80], 443), ("HTTP", [443, 80], 80)],
)
def test_a_health_check_goes_to_the_services_own_port_beside_a_neighbour(protocol, own_ports, checked):
    gateways = {port: balancer("192.0.2.1", port) for port in (443, 80, 8080)}
    report = ingress_report(gateways[own_ports[0]], HOST)
    served = Served(public=tuple(gateways[port].name for port in own_ports))
    spec = {"ports": [{"name": "http", "port": 80}], "healthCheck": {"protocol": protocol}}
    service = GlobalService.model_validate({"metadata": WEB._asdict(), "spec": spec})
    records = {
        keys.profile("eu"): ClusterProfile(gateways=(*gateways.values(), balancer("192.0.2.2"))),
        keys.service_report("eu", WEB): replace(report, served=served),
    }
    checks = service_checks(restore_world(World(), records), service)
    assert [(check.address_or_host_name, check.port) for check in checks] == [("192.0.2.1", checked)]
