# SPDX-License-Identifier: Apache-2.0
"""gRPC health checks through a real Envoy that sends GOAWAY on every connection."""

import json

import grpc
import pytest
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from tests.support.envoy import Envoy
from tests.support.ports import free_port
from tests.unit.monitor.checks.test_protocols import prepare

pytestmark = pytest.mark.integration

TYPES = "type.googleapis.com/envoy.extensions"


def address(port):
    return {"socket_address": {"address": "127.0.0.1", "port_value": port}}


def bootstrap(admin_port, port, backend_port):
    route = {"match": {"prefix": "/"}, "route": {"cluster": "backend", "timeout": "0s"}}
    router = {"name": "router", "typed_config": {"@type": f"{TYPES}.filters.http.router.v3.Router"}}
    manager = {
        "@type": f"{TYPES}.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "front",
        "common_http_protocol_options": {"max_requests_per_connection": 1},
        "route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [route]}]},
        "http_filters": [router],
    }
    chain = {"filters": [{"name": "http", "typed_config": manager}]}
    endpoints = [{"lb_endpoints": [{"endpoint": {"address": address(backend_port)}}]}]
    cluster = {
        "name": "backend",
        "http2_protocol_options": {},
        "load_assignment": {"cluster_name": "backend", "endpoints": endpoints},
    }
    listener = {"name": "front", "address": address(port), "filter_chains": [chain]}
    resources = {"listeners": [listener], "clusters": [cluster]}
    return json.dumps({"admin": {"address": address(admin_port)}, "static_resources": resources})


async def test_a_check_finishes_after_a_graceful_goaway(tmp_path):
    servicer, server = health.aio.HealthServicer(), grpc.aio.server()
    await servicer.set("down", health_pb2.HealthCheckResponse.NOT_SERVING)
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    admin_port, port = free_port(), free_port()
    config = bootstrap(admin_port, port, server.add_insecure_port("127.0.0.1:0"))
    await server.start()
    envoy = await Envoy.start(tmp_path, config, f"127.0.0.1:{admin_port}")
    try:
        await envoy.wait_listening("front")
        reasons = [await prepare(port, protocol="GRPC", service=name).run() for name in ("", "", "down")]
        counters = await envoy.counters("front.downstream_cx_max_requests_reached")
    finally:
        await envoy.kill()
        await server.stop(None)
    assert reasons == [None, None, "gRPC health NOT_SERVING"]
    assert list(counters.values()) == [3]
