# SPDX-License-Identifier: Apache-2.0
"""An agent's witness requests the hosts of another cluster's ingress from a real server."""

import asyncio

import pytest
from msgspec.structs import replace

from gtm.health.target_checks import service_checks
from gtm.model.document import DnsZone, GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.ledger import HostOwner
from gtm.model.report import ClusterProfile, Served
from gtm.model.world import World
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.witness.local_gateways import LocalGatewayProbes
from gtm.monitor.witness.targets import gateway_listener_targets
from gtm.monitor.witness.votes import WitnessProbeResult
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.fold import restore_world
from gtm.store.protocol import Put
from tests.support.checked_ingress import HERE, HOST, QUICK, WEB, Ingress
from tests.support.checked_servers import Ca, server_context
from tests.support.ingress_records import balancer, ingress_report
from tests.support.waiting import until
from tests.unit.monitor.witness.worlds import cluster, witness, world


@pytest.fixture
async def ingress():
    found = Ingress()
    server = await asyncio.start_server(found.handle, HERE, 0)
    found.port = server.sockets[0].getsockname()[1]
    yield found
    await found.stop_witness()
    server.close()


@pytest.mark.parametrize(("passing", "failing"), [(302, 502), (403, 503), (404, 504), (500, 503), (200, 500)])
async def test_only_a_fall_to_an_error_fails_and_no_redirect_is_followed(ingress, passing, failing):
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


async def test_a_wildcard_is_requested_with_a_name_that_it_covers(ingress):
    await ingress.export("*.shop.test")
    await ingress.restart_witness()
    await ingress.gets_vote(healthy=True)
    assert {host for _, host in ingress.requests} == {"Host: gtm-health-check.shop.test"}


async def test_a_host_is_requested_only_as_its_owner_reports_it(ingress):
    """The owner offers no request for its second host, as with an ExternalName backend."""
    gateway, sleeping = balancer(HERE, ingress.port), "keda.shop.test"
    await ingress.export(HOST)
    owner = ingress_report(gateway, sleeping, ready=False)
    rival = ingress_report(gateway, sleeping, tls=False, since="2020-01-01T00:00:00Z")
    records = {
        keys.host_owner(sleeping): HostOwner(namespace="shop"),
        keys.service_report("us", ServiceKey("shop", "keda")): owner,
        keys.service_report("us", ServiceKey("rival", "web")): rival,
    }
    await ingress.store.commit([], [Put(key, encode(record)) for key, record in records.items()])
    await ingress.restart_witness()
    await ingress.gets_vote(healthy=True)
    ingress.requests.clear()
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
