# SPDX-License-Identifier: Apache-2.0
"""A real Envoy runs each kind of leader check."""

import asyncio
import json
from contextlib import AsyncExitStack, closing, suppress

import grpc
import pytest
from envoy.config.cluster.v3.cluster_pb2 import Cluster
from google.protobuf.json_format import MessageToDict

from gtm.identity.mtls.ssl_context import server_ssl_context
from gtm.model.document.health_check import HealthCheck
from gtm.xds.leader.checks import check_cluster
from tests.support.envoy import Envoy, eventually
from tests.support.pki import CONTROL, make_pki
from tests.support.ports import free_port

pytestmark = pytest.mark.integration

GRPC_SERVING, GRPC_NOT_SERVING = b"\x08\x01", b"\x08\x02"


async def echo_request(reader, writer):
    with suppress(OSError), closing(writer):
        request = await reader.read(4096)
        writer.write(b"HTTP/1.0 202 X\r\n\r\n" + request)


async def start_echo(stack, tls=None):
    server = await stack.enter_async_context(await asyncio.start_server(echo_request, "127.0.0.1", ssl=tls))
    return server.sockets[0].getsockname()[1]


async def start_grpc(stack):
    async def check(request, _):
        return GRPC_SERVING if b"primary" in request else GRPC_NOT_SERVING

    methods = {"Check": grpc.unary_unary_rpc_method_handler(check)}
    server = grpc.aio.server(
        handlers=[grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods)]
    )
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    stack.push_async_callback(server.stop, None)
    return port


async def test_envoy_passes_and_fails_the_right_checks(tmp_path):
    pki = make_pki(tmp_path / "pki")
    ca = pki.bundles()[CONTROL].pem().decode()
    async with AsyncExitStack() as stack:
        plain, rpc = await start_echo(stack), await start_grpc(stack)
        tls = await start_echo(stack, server_ssl_context(pki.manager(), require_client_certificate=False))
        cases = [
            (plain, {}, True),
            (plain, {"expect": {"status": [200]}}, False),
            (plain, {"path": "/é?a=%20", "expect": {"body": "/%C3%A9?a=%20"}}, True),
            (plain, {"headers": [{"name": "A", "value": "5%X%"}], "expect": {"body": "a: 5%X%"}}, True),
            (plain, {"expect": {"body": "master"}}, False),
            (plain, {"protocol": "TCP"}, True),
            (plain, {"protocol": "TCP", "sendHex": "00ff", "expect": {"hex": "00ff"}}, True),
            (plain, {"protocol": "TCP", "send": "backup", "expect": {"body": "master"}}, False),
            (tls, {"protocol": "HTTPS", "tls": {"ca": ca}}, True),
            (tls, {"protocol": "HTTPS", "tls": {"ca": ca, "serverName": "other.example"}}, False),
            (tls, {"protocol": "HTTPS", "tls": {"insecureSkipVerify": True}}, True),
            (tls, {"protocol": "HTTPS"}, False),
            (rpc, {"protocol": "GRPC", "service": "primary"}, True),
            (rpc, {"protocol": "GRPC", "service": "replica"}, False),
        ]
        clusters, admin = [], free_port()
        for index, (port, fields, _) in enumerate(cases):
            check = HealthCheck.model_validate({"timeout": "60s", **fields})
            resource = check_cluster(str(index), check, "127.0.0.1", port, "@unused")
            clusters.append(MessageToDict(Cluster.FromString(resource.body)))
        address = {"socket_address": {"address": "127.0.0.1", "port_value": admin}}
        bootstrap = {"admin": {"address": address}, "static_resources": {"clusters": clusters}}
        envoy = await Envoy.start(tmp_path / "envoy", json.dumps(bootstrap), f"127.0.0.1:{admin}")
        stack.push_async_callback(envoy.kill)

        async def has_results():
            return "LIVE" in await envoy.get("/ready")

        await eventually(has_results, "every check has a result")
        healthy = await envoy.counters("membership_healthy")
        for index, (_, fields, passes) in enumerate(cases):
            assert healthy[f"cluster.{index}.membership_healthy"] == passes, fields
