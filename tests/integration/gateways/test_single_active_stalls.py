# SPDX-License-Identifier: Apache-2.0
"""Real gateways carry writes to a single-active service over a link that drops all packets for a while."""

import asyncio

import aiohttp

from gtm.model.ids import ServiceKey
from gtm.model.single_active import ActiveCluster, LeaderCandidate
from gtm.xds.gates.envoy_gates import GateOrder
from gtm.xds.gateway.localize import LocalEndpoint
from gtm.xds.leader.orders import CheckedEndpoint, LeaderChecks
from gtm.xds.resources.names import LOCAL_ZONE
from tests.integration.gateways import test_link_loss
from tests.integration.gateways.streams import GrpcBackend
from tests.integration.gateways.test_link_loss import linked_mesh
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import service_document
from tests.support.lossy_link import REMOTE_ADDRESS
from tests.support.ports import free_port
from tests.support.tcp_backend import TcpBackend, answers, dial

pytestmark = test_link_loss.pytestmark


async def activate_us(mesh):
    """Add two single-active services, which are active in us."""
    spec, us = {"routing": {"singleActive": "manual"}}, mesh.sites["us"]
    services = {
        key: service_document(key, protocol=protocol, request=None, spec=spec)
        for key, protocol in (("shop/db", "HTTP"), ("shop/rpc", "GRPC"))
    }
    us.backends["shop/db"] = [await Backend("db").start(us.address)]
    us.backends["shop/rpc"] = [await GrpcBackend("rpc").start(us.address)]
    for name, destination in (("eu", "us"), ("us", LOCAL_ZONE)):
        order = GateOrder(change_id="1", destination=destination)
        mesh.sites[name].replica.gates.set_orders(dict.fromkeys(map(ServiceKey.parse, services), order))
    mesh.publish(
        active=dict.fromkeys(services, ActiveCluster(cluster="us", change_id="1")),
        services=(*mesh.fleet.services, *services.values()),
        exports={**mesh.fleet.exports, **dict.fromkeys(services, ("eu", "us"))},
        routes={**mesh.fleet.routes, **dict.fromkeys(services, mesh.fleet.routes["shop/remote"])},
    )
    await mesh.settle()


async def write(session, site, service):
    """Send a POST that is also a gRPC call, and return whether the service's backend responded."""
    url = f"http://{site.address}:{site.ports['egress']}/echo.Echo/Say"
    headers = {"host": f"{service}.shop.global", "content-type": "application/grpc", "te": "trailers"}
    async with session.post(url, headers=headers, data=bytes(5)) as response:
        return response.status == 200 and service.encode() in await response.read()


async def test_writes_to_a_single_active_service_survive_a_blackout_until_its_gate_closes(tmp_path):
    async with linked_mesh(tmp_path) as (mesh, link), aiohttp.ClientSession() as session:
        await activate_us(mesh)
        eu, link.delay_s = mesh.sites["eu"], 0.08
        for service in ("db", "rpc"):
            await eventually(lambda service=service: write(session, eu, service), "the gates are open")
        link.loss = 1.0
        # The first write of each service uses its open connection, and the others need new ones.
        writes = asyncio.gather(*(write(session, eu, service) for service in ("db", "rpc") * 3))
        await asyncio.sleep(5)
        link.loss = 0.0
        assert all(await writes)

        (backend,) = mesh.sites["us"].backends["shop/db"]
        backend.delay_s, before = 3600, backend.requests["POST"]
        in_flight = asyncio.create_task(write(session, eu, "db"))
        await eventually(lambda: backend.requests["POST"] > before, "the write reached the backend")
        link.loss = 1.0
        eu.replica.gates.set_orders({ServiceKey("shop", "db"): GateOrder(change_id="2")})
        eu.refresh()
        await eventually(in_flight.done, "the closed gate has cut the write")
        assert not in_flight.result()


async def follow_leader_in_us(mesh):
    """Add a TCP service with `singleActive: leader`, and return its port in eu."""
    us, port = mesh.sites["us"], free_port()
    us.ports["egress"] = 0  # Both gateways bind all addresses, so only one may have the service's port.
    us.backends["shop/db"] = (backend,) = [await TcpBackend("db").start(us.address)]
    leader = CheckedEndpoint(endpoint=LocalEndpoint(address=us.address, port=backend.port), passes=True)
    remote = LeaderCandidate(cluster="us", gateways=((REMOTE_ADDRESS, us.ports["ingress"]),))
    for name, checks in (
        ("eu", LeaderChecks(endpoints=(), candidates=(remote,))),
        ("us", LeaderChecks(endpoints=(leader,), candidates=(LeaderCandidate(cluster=LOCAL_ZONE),))),
    ):
        order = GateOrder(change_id="1", destination=checks.candidates[0].cluster, checks=checks)
        mesh.sites[name].replica.gates.set_orders({ServiceKey("shop", "db"): order})
    spec = {"routing": {"singleActive": "leader"}, "healthCheck": {"protocol": "TCP"}}
    mesh.publish(
        active={"shop/db": ActiveCluster(cluster="us", change_id="1", candidates=(remote,))},
        services=(*mesh.fleet.services, service_document("shop/db", protocol="TCP", port=port, spec=spec)),
        exports={**mesh.fleet.exports, "shop/db": ("eu", "us")},
        routes={**mesh.fleet.routes, "shop/db": mesh.fleet.routes["shop/remote"]},
    )
    await mesh.settle()
    return port


async def test_sessions_with_a_remote_leader_survive_a_blackout(tmp_path):
    async with linked_mesh(tmp_path) as (mesh, link):
        address = (mesh.sites["eu"].address, await follow_leader_in_us(mesh))

        async def is_served():
            return await answers(*address) == "db"

        await eventually(is_served, "eu has found the leader")
        session = await dial(*address)
        link.delay_s, link.loss = 0.08, 1.0
        writes = asyncio.gather(session.echo("write"), is_served())
        # The role check gives up after about 7 s, and a slow machine lengthens the blackout.
        await asyncio.sleep(3)
        link.loss = 0.0
        assert all(await writes)
        assert await session.echo("write")
        await session.close()
