# SPDX-License-Identifier: Apache-2.0
"""A real gateway follows a GeoIP file without closing connections, and keeps an area's residency rule."""

import asyncio

import pytest

from gtm.dns.geo.maxmind import GeographyCache
from gtm.manager.outputs.xds import ClientMapCache
from gtm.model.document import ClientMap
from gtm.routing.compute import compute_plan
from tests.integration.gateways.mesh import ask, running_mesh
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.mmdb import write_mmdb
from tests.support.stream_server import StreamServer
from tests.unit.routing.worlds import world

pytestmark = pytest.mark.integration

HOST = "web.example.com"
LISTED = {
    "default": "rest",
    "localities": [
        {"name": name, "locality": {"region": name}, "countries": countries}
        for name, countries in {"japan": ["JP"], "mexico": ["MX"], "rest": []}.items()
    ],
}


def client_map(**spec):
    return ClientMap.model_validate({"metadata": {"name": "default"}, "spec": spec})


async def read_status(reader):
    head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
    await reader.readexactly(int(head.partition("content-length: ")[2].split()[0]))
    assert "connection: close" not in head
    return int(head.split()[1])


@pytest.mark.parametrize("spec", [{}, LISTED], ids=["areas", "listed localities"])
async def test_a_new_geoip_file_keeps_idle_connections_and_requests_in_flight(tmp_path, pki, spec):
    file, cache = tmp_path / "country.mmdb", ClientMapCache(GeographyCache())
    document = client_map(maxmind=str(file), **spec)
    services, routes = (service_document("shop/web", [HOST]),), {"shop/web": (route("eu", {"eu": 100}),)}
    head = f"POST / HTTP/1.1\r\nhost: {HOST}\r\nx-gtm-clients: forged\r\ncontent-length: 2\r\n\r\n".encode()
    immediate = ("--drain-strategy", "immediate")
    async with running_mesh(tmp_path, pki, ["eu"], services, routes, arguments=immediate) as mesh:
        eu, release = mesh.sites["eu"], asyncio.Event()

        async def respond_after_release(reader, writer):
            await reader.readuntil(b"\r\n\r\nok")
            received.set()
            await release.wait()
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")

        received = asyncio.Event()
        async with StreamServer(respond_after_release, eu.address) as server:
            for backend in eu.backends["shop/web"]:
                await backend.close()
            eu.backends["shop/web"] = [backend]
            backend.port = server.port
            mesh.publish(policies=(document,))  # The manager has not read the file yet.
            await mesh.settle()
            await eventually(lambda: _has_no_warming_listener(eu), "the public listener is active")
            updates = await eu.envoy.counters("listener_manager.listener_(modified|in_place_updated)")
            idle, busy = [await asyncio.open_connection(eu.address, eu.ports["public"]) for _ in range(2)]
            for country, locality in (("JP", "japan"), ("MX", "mexico")):
                release.clear()
                received.clear()
                busy[1].write(head + b"ok")
                await received.wait()
                write_mmdb(tmp_path / "new.mmdb", {"127.0.0.0/8": {"country": {"iso_code": country}}})
                (tmp_path / "new.mmdb").replace(file)
                eu.client_ranges = cache.read(document.spec)
                eu.refresh()
                await mesh.settle()
                release.set()
                assert await read_status(busy[0]) == 200
                idle[1].write(head + b"ok")
                assert await read_status(idle[0]) == 200
                counted = await eu.envoy.counters(f"vcluster.{locality}.clients.upstream_rq_total")
                assert sum(counted.values()) == 1
            assert await eu.envoy.counters("listener_manager.listener_(modified|in_place_updated)") == updates
            for _, writer in (idle, busy):
                writer.close()
                await writer.wait_closed()
        assert mesh.refusals == []


async def _has_no_warming_listener(site):
    return not any((await site.envoy.counters("listener_manager.total_listeners_warming")).values())


async def test_a_gateway_does_not_forward_an_areas_clients_out_of_their_allowed_regions(mesh, session):
    for backend in mesh.sites["eu"].backends["shop/web"]:
        await backend.close()
    areas, regions = client_map(), {name: f"{name}-region" for name in mesh.sites}
    for residency, expected in (({"western-europe": ["eu-region"]}, 503), ({}, 200)):
        service = service_document("shop/web", [HOST], spec={"routing": {"policy": {"residency": residency}}})
        state = world(service.spec.routing, healthy={"eu": 2, "us": 2}, regions=regions)
        plan, _ = compute_plan(
            state.evolve(documents=state.documents.update({areas.key: areas, service.key: service}))
        )
        routes = {"shop/web": plan.services["shop/web"].routes}
        mesh.publish(services=(service,), policies=(areas,), routes=routes)
        await mesh.settle()
        for _ in range(5):
            status, _, _ = await ask(session, mesh.sites["eu"], side="public", host=HOST)
            assert status == expected, residency
