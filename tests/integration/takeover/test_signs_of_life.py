# SPDX-License-Identifier: Apache-2.0
"""A takeover needs --force for a cluster that serves, but not for a load balancer without its cluster."""

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from gtm.model.ids import ServiceKey
from gtm.model.report import ClusterProfile
from gtm.store import keys
from gtm.store.fold import restore_world
from gtm.takeover.lost_sites import signs_of_life
from tests.support.bundle_server import make_web_pki
from tests.support.ingress_records import balancer, ingress_report
from tests.support.targets import cluster, fleet, service


def behind_an_ingress(port, hosts):
    gateway = balancer("127.0.0.1", port)
    reports = {
        keys.service_report("eu", ServiceKey("shop", host)): ingress_report(gateway, host, tls=False)
        for host in hosts
    }
    profile = {keys.profile("eu"): ClusterProfile(gateways=(gateway,))}
    return restore_world(fleet(cluster("eu")), reports | profile)


def as_targets(port, hosts):
    targets = [{"cluster": "eu", "address": "127.0.0.1", "port": port}]
    return fleet(*(service(name=host, targets=targets, healthCheck={"host": host}) for host in hosts))


@pytest.mark.parametrize(
    ("build", "statuses", "is_alive"),
    [
        (behind_an_ingress, {"a": 503}, False),
        (behind_an_ingress, {"a": 502, "b": 504, "login": 302}, False),
        (behind_an_ingress, {"a": 503, "b": 503, "c": 200}, True),
        (behind_an_ingress, {"a": 503, "login": 302}, True),
        (behind_an_ingress, {"a": 404}, True),
        (as_targets, {"a": 503, "b": 503}, False),
        (as_targets, {"a": 503, "b": 200}, True),
        (as_targets, {"a": 500}, True),
    ],
)
async def test_only_responses_that_may_come_from_the_cluster_count(build, statuses, is_alive):
    async def respond(request):
        return web.Response(status=statuses.get(request.host, 404))

    async with RawTestServer(respond) as server:
        found = await signs_of_life(build(server.port, statuses), ["eu"], 30)
        assert found == ([f"eu still serves at 127.0.0.1, port {server.port}"] if is_alive else [])


@pytest.mark.parametrize("address", ["127.0.0.1", "localhost"])
@pytest.mark.parametrize(("status", "is_alive"), [(200, True), (503, False)])
async def test_a_check_sends_its_headers_except_those_in_secret_files(address, status, is_alive):
    async def respond(request):
        return web.Response(status=status if request.headers.get("X-Pool") == "blue" else 503)

    async with RawTestServer(respond) as server:
        targets = [{"cluster": "eu", "address": address, "port": server.port}]
        headers = [{"name": "X-Pool", "value": "blue"}, {"name": "X-Token", "valueFile": "token"}]
        world = fleet(
            service(name="a", targets=targets, healthCheck={"host": "shop", "headers": headers}),
            service(name="b", targets=targets, healthCheck={"host": "shop"}),
        )
        assert bool(await signs_of_life(world, ["eu"], 30)) == is_alive


@pytest.mark.parametrize("tls", [{}, {"caFile": "ca.pem"}])
@pytest.mark.parametrize(("status", "is_alive"), [(200, True), (503, False)])
async def test_an_unverified_server_gets_a_request_without_the_headers(tmp_path, tls, status, is_alive):
    received = []

    async def respond(request):
        received.append(request.headers.get("X-Key"))
        return web.Response(status=status)

    server = RawTestServer(respond)
    await server.start_server(ssl=make_web_pki(tmp_path / "pki").server())
    async with server:
        targets = [{"cluster": "eu", "address": "127.0.0.1", "port": server.port}]
        check = {"protocol": "HTTPS", "tls": tls, "headers": [{"name": "X-Key", "value": "private"}]}
        world = fleet(service(name="a", targets=targets, healthCheck=check))
        assert bool(await signs_of_life(world, ["eu"], 30)) == is_alive
    assert received == [None]
