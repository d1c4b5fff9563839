# SPDX-License-Identifier: Apache-2.0
"""A real Envoy survives endpoint metadata that changes while its worker reads it.

Large metadata and a new connection for each request widen the race. Without the pins, Envoy crashes.
"""

import asyncio
import json

import aiohttp
import pytest
from envoy.config.endpoint.v3 import endpoint_pb2
from google.protobuf.json_format import MessageToDict

from gtm.xds.gateway.metadata_pins import CLUSTER_NAME, MetadataPins
from gtm.xds.resource import ENDPOINT, XdsSnapshot, make_resource
from tests.support.envoy import Envoy
from tests.support.ports import free_port
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

TYPES = "type.googleapis.com/envoy.extensions"
UPDATES = 40


def assignment(reason):
    message = endpoint_pb2.ClusterLoadAssignment(cluster_name="web")
    endpoint = message.endpoints.add().lb_endpoints.add()
    endpoint.endpoint.address.envoy_internal_address.server_listener_name = "inner"
    endpoint.metadata.filter_metadata["gtm"].update({f"field-{number}": reason * 8 for number in range(2000)})
    return make_resource(ENDPOINT, "web", message)


def listener(route, **settings):
    router = {"name": "router", "typed_config": {"@type": f"{TYPES}.filters.http.router.v3.Router"}}
    host = {"name": "all", "domains": ["*"], "routes": [{"match": {"prefix": "/"}, **route}]}
    manager = {
        "@type": f"{TYPES}.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "test",
        "http_filters": [router],
        "route_config": {"virtual_hosts": [host]},
    }
    return {"filter_chains": [{"filters": [{"name": "http", "typed_config": manager}]}], **settings}


def bootstrap(directory, port, admin_port):
    def address(number):
        return {"socket_address": {"address": "127.0.0.1", "port_value": number}}

    def cluster(name, **settings):
        source = {"path_config_source": {"path": str(directory / f"{name}.json")}}
        return {"name": name, "type": "EDS", "eds_cluster_config": {"eds_config": source}, **settings}

    raw_buffer = {"@type": f"{TYPES}.transport_sockets.raw_buffer.v3.RawBuffer"}
    internal_upstream = {
        "@type": f"{TYPES}.transport_sockets.internal_upstream.v3.InternalUpstreamTransport",
        "passthrough_metadata": [{"name": "gtm", "kind": {"host": {}}}],
        "transport_socket": {"name": "raw", "typed_config": raw_buffer},
    }
    internal_listeners = {"@type": f"{TYPES}.bootstrap.internal_listener.v3.InternalListener"}
    socket = {"name": "internal", "typed_config": internal_upstream}
    return {
        "node": {"id": "test", "cluster": "test"},
        "admin": {"address": address(admin_port)},
        "bootstrap_extensions": [{"name": "internal", "typed_config": internal_listeners}],
        "static_resources": {
            "listeners": [
                listener({"route": {"cluster": "web"}}, name="outer", address=address(port)),
                listener({"direct_response": {"status": 200}}, name="inner", internal_listener={}),
            ],
            "clusters": [
                cluster("web", transport_socket=socket, max_requests_per_connection=1),
                cluster(CLUSTER_NAME),
            ],
        },
    }


def publish(directory, pins, reason):
    snapshot = pins.apply(XdsSnapshot(resources={ENDPOINT: {"web": assignment(reason)}}))
    for name, resource in snapshot.of(ENDPOINT).items():
        body = MessageToDict(endpoint_pb2.ClusterLoadAssignment.FromString(resource.body))
        (directory / "next").write_text(json.dumps({"resources": [{"@type": ENDPOINT, **body}]}))
        (directory / "next").rename(directory / f"{name}.json")


async def test_envoy_survives_changing_metadata_under_load(tmp_path):
    pins, port, admin_port = MetadataPins(), free_port(), free_port()
    publish(tmp_path, pins, "nearest")
    config = json.dumps(bootstrap(tmp_path, port, admin_port))
    envoy, statuses = await Envoy.start(tmp_path, config, f"127.0.0.1:{admin_port}"), []

    async def updates():
        return sum((await envoy.counters("cluster.web.update_success")).values())

    async def call(session):
        while True:
            async with session.get(f"http://127.0.0.1:{port}/") as response:
                statuses.append(response.status)

    async def flip_reason():
        for number in range(UPDATES):
            before, served = await updates(), len(statuses)
            publish(tmp_path, pins, ("fallback", "nearest")[number % 2])

            async def is_applied(before=before, served=served):
                return await updates() > before and len(statuses) > served

            await until_answered(is_applied)

    async def is_live():
        return "LIVE" in await envoy.get("/ready")

    try:
        await until_answered(is_live)
        async with aiohttp.ClientSession() as session, asyncio.TaskGroup() as group:
            callers = [group.create_task(call(session)) for _ in range(8)]
            await flip_reason()
            for caller in callers:
                caller.cancel()
    finally:
        await envoy.kill()
    assert set(statuses) == {200}
