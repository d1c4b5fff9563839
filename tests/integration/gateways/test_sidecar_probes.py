# SPDX-License-Identifier: Apache-2.0
"""An injected pod's bootstrap, rewritten probes and container scripts, with a real Envoy and no agent."""

import asyncio
import json
import ssl
from contextlib import AsyncExitStack

import aiohttp
import grpc
import pytest
from aiohttp import web
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from msgspec.structs import replace

from gtm.xds.injection.pod import inject_sidecar
from gtm_agent.injection.init_container import write_bootstrap
from tests.support.envoy import Envoy
from tests.support.injection import TEMPLATE, make_pod, pod_config
from tests.support.pki import make_pki
from tests.support.ports import free_port
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

ENVIRONMENT = {
    "POD_NAME": "web",
    "POD_NAMESPACE": "shop",
    "POD_IP": "127.0.0.1",
    "SIDECAR_MEMORY_LIMIT": str(256 << 20),
}


async def start_application(stack, identity):
    """Return a pod with every kind of probe, and its HTTP server."""

    async def respond(request):
        return web.Response(text="content", status=int(request.query.get("status", 200)))

    http_port, https_port, grpc_port = free_port(), free_port(), free_port()
    runner = web.ServerRunner(web.Server(respond))
    await runner.setup()
    stack.push_async_callback(runner.cleanup)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(identity / "svid.pem", identity / "key.pem")
    site = web.TCPSite(runner, "127.0.0.1", http_port)
    await site.start()
    await web.TCPSite(runner, "127.0.0.1", https_port, ssl_context=tls).start()
    server = grpc.aio.server()
    health_pb2_grpc.add_HealthServicer_to_server(health.aio.HealthServicer(), server)
    server.add_insecure_port(f"127.0.0.1:{grpc_port}")
    await server.start()
    stack.push_async_callback(server.stop, None)
    pod = make_pod(
        {"annotations": {"prometheus.io/scrape": "true", "prometheus.io/port": str(http_port)}},
        startupProbe={"tcpSocket": {"port": http_port}},
        readinessProbe={"httpGet": {"port": http_port, "path": "/ready?status=500"}},
        livenessProbe={"grpc": {"port": grpc_port}},
        lifecycle={"preStop": {"httpGet": {"port": https_port, "scheme": "HTTPS"}}},
    )
    return inject_sidecar(pod, TEMPLATE), site


async def start_sidecar(stack, directory, pod, identity, admin_port):
    """Run the init container's bootstrap on free ports, and return the listeners' ports by probe kind."""
    config = pod_config(pod)
    probes = {free_port(): target for target in config.probes_by_listener_port.values()}
    agent = replace(
        config.agent, address=f"127.0.0.1:{free_port()}", bundle_pem=(identity / "bundle.pem").read_text()
    )
    (directory / "token").write_text("token")
    (directory / "labels").write_text('app="web"\ngtm.internal/injected="true"')
    write_bootstrap(
        replace(config, agent=agent, probes_by_listener_port=probes), ENVIRONMENT, directory, directory
    )
    bootstrap = json.loads((directory / "bootstrap.json").read_text())
    assert bootstrap["node"]["metadata"]["labels"] == "app=web,gtm.internal/injected=true"
    bootstrap["admin"]["address"]["socket_address"]["port_value"] = admin_port
    del bootstrap["dynamic_resources"]
    envoy = await Envoy.start(directory, json.dumps(bootstrap), f"127.0.0.1:{admin_port}")
    stack.push_async_callback(envoy.kill)
    await envoy.wait_listening(*(f"probe-{port}" for port in probes))
    return {target.kind: port for port, target in probes.items()}


async def request(port, path="/", method="GET"):
    try:
        async with aiohttp.request(method, f"http://127.0.0.1:{port}{path}") as response:
            return response.status, await response.text()
    except aiohttp.ClientConnectorError:
        return None, ""


async def has_status(port, status):
    return (await request(port))[0] == status


async def run_handler(handler, fixed_port, port):
    command = [word.replace(f"/{fixed_port}", f"/{port}") for word in handler["exec"]["command"]]
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    output, _ = await process.communicate()
    return process.returncode, output.decode()


async def test_probes_reach_the_application_and_nothing_else_does(tmp_path):
    identity, admin_port = make_pki(tmp_path / "pki").manager().directory, free_port()
    async with AsyncExitStack() as stack:
        pod, site = await start_application(stack, identity)
        ports = await start_sidecar(stack, tmp_path, pod, identity, admin_port)
        await until_answered(lambda: has_status(ports["tcp"], 200))
        assert await request(ports["http"], "/ready?status=500") == (500, "")
        assert await request(ports["https"]) == (200, "")
        assert await request(ports["metrics"], "/metrics?format=text") == (200, "content")
        assert await request(ports["http"], "/ready?status=200") == (404, "")
        assert await request(ports["metrics"], "/metrics/admin") == (404, "")
        assert await request(ports["metrics"], "/metrics", "POST") == (404, "")
        async with grpc.aio.insecure_channel(f"127.0.0.1:{ports['grpc']}") as channel:
            response = await health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest())
        assert response.status == response.SERVING

        sidecar = pod["spec"]["initContainers"][1]
        assert await run_handler(sidecar["lifecycle"]["preStop"], 15000, admin_port) == (0, "")
        assert await request(ports["https"]) == (200, "")
        await site.stop()
        await until_answered(lambda: has_status(ports["tcp"], 503), pause_s=0.2)

        assert await run_handler(sidecar["startupProbe"], 15001, admin_port) == (0, "")
        code, event = await run_handler(sidecar["startupProbe"], 15001, free_port())
        assert code == 1
        assert "waiting for its configuration from the gtm agent at 127.0.0.1:18003" in event
