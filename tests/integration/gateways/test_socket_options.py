# SPDX-License-Identifier: Apache-2.0
"""BBR and TCP_NOTSENT_LOWAT in real gateways, in a network whose default algorithm is Reno."""

import asyncio
import json
import re
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from gtm.model.report import BbrState
from gtm.xds.resource import CLUSTER, LISTENER
from gtm.xds.server import _socket_options
from gtm.xds.server.config_dump import parse_config_dump
from tests.integration.gateways.mesh import ask, keep_alive_session, running_mesh
from tests.integration.gateways.test_slow_callers import total
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.network import SKIP_REASON, own_network
from tests.support.pki import make_pki

pytestmark = [pytest.mark.integration, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]

_TCP_SETTINGS = Path("/proc/sys/net/ipv4")
_UPDATES = "^(listener_manager.listener|cluster_manager.cluster)_(added|modified|removed)$"


@asynccontextmanager
async def eu_calls_us(directory):
    services = (service_document("shop/web", request=None),)
    routes = {"shop/web": (route("eu", {"us": 100}), route("us", {"us": 100}))}
    pki = make_pki(directory / "pki", ["eu", "us"])
    with own_network():
        (_TCP_SETTINGS / "tcp_congestion_control").write_text("reno")
        async with running_mesh(directory, pki, ["eu", "us"], services, routes, 1) as mesh:
            yield mesh
            assert mesh.refusals == []


async def restart_envoys(mesh, *, bbr):
    for site in mesh.sites.values():
        await site.envoy.kill()
        await eventually(lambda site=site: not site.status.connected, "the gateway is disconnected")
        site.bbr = bbr
        await site.start_envoy()
    for site in mesh.sites.values():
        await site.envoy.wait_listening("egress", "ingress", "public")
    await mesh.settle()


async def assert_agent_restart_changes_nothing(mesh):
    for site in mesh.sites.values():
        before, bbr = await site.envoy.counters(_UPDATES), site.status.bbr
        await site.server.stop()
        await eventually(lambda site=site: not site.status.connected, "the gateway is disconnected")
        await site.restart_server()
        await eventually(lambda site=site: site.status.connected, "the gateway has reconnected")
        await mesh.settle()
        assert (await site.envoy.counters(_UPDATES), site.status.bbr) == (before, bbr)


async def algorithms_between_gateways(mesh):
    """Send a request, and return the algorithms at both ends of the connections to the ingress of us."""
    async with keep_alive_session() as session:
        assert (await ask(session, mesh.sites["eu"]))[0] == 200
    port = mesh.sites["us"].ports["ingress"]
    command = ["ss", "-Htin", "state", "established", f"sport = :{port} or dport = :{port}"]
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    sockets = (await process.communicate())[0].decode()
    return set(re.findall(r"\s(reno|bbr) ", sockets))


async def limited_listeners(site):
    dump = json.loads(await site.envoy.get("/config_dump?resource=dynamic_listeners"))["configs"]
    return {listener["name"] for listener in dump if "TCP_NOTSENT_LOWAT" in json.dumps(listener)}


async def test_both_ends_use_bbr_and_keep_it_under_a_new_agent(tmp_path):
    if "bbr" not in (_TCP_SETTINGS / "tcp_available_congestion_control").read_text():
        pytest.skip("the kernel has no BBR")
    async with eu_calls_us(tmp_path) as mesh:
        eu = mesh.sites["eu"]
        assert await algorithms_between_gateways(mesh) == {"reno"}
        await restart_envoys(mesh, bbr=True)

        async def pools_have_bbr():
            dumps = [
                await site.envoy.get("/config_dump?resource=dynamic_active_clusters")
                for site in mesh.sites.values()
            ]
            return all(dump.count("TCP_CONGESTION") == dump.count("TCP_NOTSENT_LOWAT") > 0 for dump in dumps)

        await eventually(pools_have_bbr, "the pools have BBR")
        assert await algorithms_between_gateways(mesh) == {"bbr"}
        assert eu.status.bbr is BbrState.ON
        dumped = parse_config_dump(json.loads(await eu.envoy.get("/config_dump")))
        for type_url, name in ((CLUSTER, "us|peer"), (LISTENER, "ingress")):
            assert dumped[type_url, name].version == eu.state.published.of(type_url)[name].version
        await assert_agent_restart_changes_nothing(mesh)


async def test_a_kernel_without_the_algorithm_costs_no_listener_and_no_request(tmp_path, monkeypatch):
    unknown = type(_socket_options._BBR)(level=6, name=13, buf_value=b"missing")
    monkeypatch.setattr(_socket_options, "_BBR", unknown)
    async with eu_calls_us(tmp_path) as mesh:
        await restart_envoys(mesh, bbr=True)
        assert await algorithms_between_gateways(mesh) == {"reno"}
        assert await total(mesh.sites["eu"], "peer.upstream_cx_connect_fail$") == 0
        assert {site.status.bbr for site in mesh.sites.values()} == {BbrState.UNUSED}
        await assert_agent_restart_changes_nothing(mesh)


async def test_a_running_listener_gets_no_new_options(tmp_path, monkeypatch):
    monkeypatch.setattr(_socket_options, "SOCKET_OPTIONS", "an older agent adds no options")
    async with eu_calls_us(tmp_path) as mesh:
        monkeypatch.undo()
        await assert_agent_restart_changes_nothing(mesh)
        assert await limited_listeners(mesh.sites["eu"]) == set()
        await restart_envoys(mesh, bbr=False)
        assert await limited_listeners(mesh.sites["eu"]) == {"egress", "ingress", "public"}
