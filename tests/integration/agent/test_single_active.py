# SPDX-License-Identifier: Apache-2.0
"""Real agents and Envoys enforce the active cluster of a single-active service."""

import shutil
import ssl
import subprocess
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import aiohttp
import grpc
import pytest
import pytest_asyncio
import yaml

from gtm.model.document import Witness
from gtm.model.interception import INJECTED_LABEL
from gtm.model.signals import CallerClass
from gtm.store import keys
from gtm.store.protocol import Delete
from gtm.xds.resource import ENDPOINT
from gtm.xds.resources import names
from gtm.xds.resources.listener._caller_chains import checked_alpn
from gtm.xds.resources.single_active import forwarded_tcp_name, update_decisions
from gtm_agent.gateways.assignment_cache import AssignmentCache
from tests.integration.agent.two_clusters import DB, two_clusters
from tests.support.envoy import REPORTS_LOAD, Backend, eventually, get_envoy_path
from tests.support.gateway_world import policy_document
from tests.support.ports import free_port
from tests.support.skips import not_applicable
from tests.support.tcp_backend import TcpBackend, answers, dial
from tests.support.tcp_identity import service_policy

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

HOST = {"host": "db.shop.global:80"}
needs_load_reports = pytest.mark.skipif(
    not REPORTS_LOAD, reason=not_applicable("Envoy 1.36 reports no signals")
)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running_fleet(tmp_path_factory):
    async with two_clusters(tmp_path_factory.mktemp("fleet")) as fleet:
        yield fleet


@pytest_asyncio.fixture(loop_scope="module")
async def fleet(running_fleet):
    """The fleet with eu active."""
    fleet = running_fleet
    fleet.eu.write_services()
    await fleet.set_mode("manual")
    await fleet.record("eu")
    await fleet.eu.reports(is_open=True)
    await fleet.us.reports(is_open=False)
    for site in (fleet.eu, fleet.us):
        await served_by("eu", site.address, fleet.db_port)
    return fleet


@pytest_asyncio.fixture(loop_scope="module")
async def stack():
    async with AsyncExitStack() as stack:
        yield stack


async def served_by(backend, *destination):
    async def is_served():
        return await answers(*destination) == backend

    await eventually(is_served, f"{backend!r} serves {destination}")


async def connect(stack, *destination):
    connection = await dial(*destination)
    stack.push_async_callback(connection.close)
    return connection


async def is_denied(*destination):
    """Envoy applies a TCP policy when the client sends its first bytes."""
    connection = await dial(*destination)
    if connection is None:
        return True
    is_echoed = await connection.echo("write")
    await connection.close()
    return not is_echoed


def as_gateway(fleet, cluster):
    context, directory = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), fleet.pki.gateway(cluster).directory
    context.check_hostname = False
    context.load_cert_chain(directory / "svid.pem", directory / "key.pem")
    for bundle in fleet.pki.bundles().values():
        context.load_verify_locations(cadata=bundle.pem().decode())
    return context


async def post(site):
    """Return the backend's name, or the status and Retry-After."""
    async with aiohttp.request("POST", f"http://{site.address}:{site.egress}/body", headers=HOST) as response:
        if response.ok:
            return (await response.json())["backend"]
        return response.status, response.headers.get("retry-after")


async def open_websocket(stack, site):
    session = await stack.enter_async_context(aiohttp.ClientSession(headers=HOST))
    socket = await stack.enter_async_context(
        session.ws_connect(f"http://{site.address}:{site.egress}/socket")
    )
    await socket.send_str("write")
    assert await socket.receive_str() == "eu: write"
    return socket


async def open_grpc_stream(stack, site):
    options = [("grpc.default_authority", "db.shop.global:81"), ("grpc.enable_http_proxy", 0)]
    channel = grpc.aio.insecure_channel(f"{site.address}:{site.egress}", options)
    call = (await stack.enter_async_context(channel)).stream_stream("/echo.Echo/Echo")(timeout=90)
    await call.write(b"write")
    assert await call.read() == b"eu: write"
    return call


async def test_sessions_survive_a_new_check_and_are_still_cut_afterwards(fleet, stack):
    connections = [await connect(stack, site.address, fleet.db_port) for site in (fleet.eu, fleet.us)]
    checked = await Backend("check").start()
    stack.push_async_callback(checked.close)
    path, edited = fleet.eu.directory / "services.yaml", fleet.eu.directory / "services.new"
    exports = yaml.safe_load(path.read_text())
    del exports["services"][0]["probe"]
    exports["services"][0]["health_check"] = {
        "protocol": "HTTP",
        "port": checked.port,
        "interval": "1s",
        "timeout": "1s",
    }
    edited.write_text(yaml.safe_dump(exports))
    edited.rename(path)
    await eventually(lambda: checked.requests.total() >= 4, "the new check has run several times")
    assert [await connection.echo("write") for connection in connections] == [True, True]

    await fleet.close_eu()
    assert [await connection.ended() for connection in connections] == [True, True]


async def test_a_switchover_closes_all_connections_of_the_service_and_no_others(fleet, stack):
    sites, tls = (fleet.eu, fleet.us), as_gateway(fleet, "eu")
    connections = [await connect(stack, site.address, fleet.db_port) for site in sites]
    connections += [await connect(stack, site.address, site.egress, tls, "db.shop.global") for site in sites]
    sockets = [await open_websocket(stack, site) for site in sites]
    calls = [await open_grpc_stream(stack, site) for site in sites]
    others = [await connect(stack, site.address, fleet.other_port) for site in sites]
    assert [await post(site) for site in sites] == ["eu", "eu"]
    listener_changes = "listener_manager.listener_(modified|removed|in_place_updated)"
    before = await fleet.eu.envoy.counters(listener_changes)

    await fleet.close_eu()
    await fleet.eu.reports(is_open=False)
    assert not any([await connection.echo("write") for connection in connections])
    assert [(await socket.receive(90)).type for socket in sockets] == [aiohttp.WSMsgType.CLOSED] * 2
    assert {await call.code() for call in calls} <= {grpc.StatusCode.INTERNAL, grpc.StatusCode.UNAVAILABLE}
    await fleet.us.reports(is_open=False)
    assert [await post(site) for site in sites] == [(503, "1")] * 2
    assert [await answers(site.address, fleet.db_port) for site in sites] == ["", ""]

    await fleet.record("us")
    await fleet.us.reports(is_open=True)
    assert await post(fleet.us) == "us"
    await served_by("us", fleet.eu.address, fleet.db_port)
    assert all([await connection.echo("read") for connection in others])
    assert await fleet.eu.envoy.counters(listener_changes) == before


async def test_a_connection_to_a_removed_endpoint_of_a_changed_cluster_closes(fleet, stack):
    connection = await connect(stack, fleet.eu.address, fleet.db_port)
    replacement = await TcpBackend("replacement").start()
    stack.push_async_callback(replacement.close)
    await fleet.set_mode("manual", routing={"singleActive": "manual", "allDown": "noData"})
    await fleet.record("eu")
    await fleet.eu.reports(is_open=True)
    fleet.eu.write_services(port=replacement.port)
    await served_by("replacement", fleet.eu.address, fleet.db_port)
    assert await connection.echo("write")
    await fleet.close_eu()
    assert await connection.ended(90)


async def test_an_endpoint_can_be_a_host_name(fleet, stack):
    managed = TcpBackend("managed")
    await managed.start("127.0.0.1")
    stack.push_async_callback(managed.close)
    fleet.eu.write_services(address="localhost", port=managed.port)
    await served_by("managed", fleet.us.address, fleet.db_port)


async def test_a_check_that_cannot_run_closes_the_cluster(fleet):
    await fleet.set_mode("healthCheck")
    fleet.eu.write_services(port=fleet.us.tcp.port, labels={INJECTED_LABEL: "true"})
    await fleet.eu.reports(is_open=False, reason="health check")


async def test_streams_behind_a_concurrency_limiter_close(fleet, stack):
    await fleet.set_mode("manual", adaptiveConcurrency={})

    async def uses_limiter():
        await post(fleet.eu)
        return any((await fleet.eu.envoy.counters("limiter.upstream_rq_200")).values())

    await eventually(uses_limiter, "requests pass through the limiter")
    await fleet.record("eu")
    await fleet.eu.reports(is_open=True)
    socket = await open_websocket(stack, fleet.eu)
    await fleet.close_eu()
    assert (await socket.receive(90)).type is aiohttp.WSMsgType.CLOSED
    await fleet.eu.reports(is_open=False)


async def test_the_grace_period_lasts_until_the_last_stream_ends(fleet, stack):
    assert await post(fleet.eu) == "eu"  # This leaves an idle upstream connection.
    socket = await open_websocket(stack, fleet.us)
    await fleet.close_eu(grace_s=600)
    await served_by("", fleet.eu.address, fleet.db_port)
    await fleet.us.reports(is_open=False)
    await fleet.eu.reports(is_open=False, unconfirmed=("gw",))
    await socket.send_str("commit")
    assert await socket.receive_str() == "eu: commit"
    await socket.close()
    await fleet.eu.reports(is_open=False)


async def test_a_connection_closes_when_the_grace_period_ends(fleet, stack):
    connection = await connect(stack, fleet.eu.address, fleet.db_port)
    await fleet.close_eu(grace_s=0.3)
    assert await connection.ended(90)


def call_from_eu_to_us(fleet, path):
    """Return the arguments of a request like those that eu's gateway sends to the ingress of us."""
    return {
        "url": f"https://{fleet.us.address}:{fleet.us.ingress}{path}",
        "headers": {**HOST, names.SUBSET_HEADER: "80/", names.SOURCE_HEADER: "eu"},
        "ssl": as_gateway(fleet, "eu"),
        "server_hostname": names.gateway_host("us"),
    }


async def post_to_ingress_of_us(fleet):
    async with aiohttp.ClientSession() as session:
        response = await session.post(**call_from_eu_to_us(fleet, "/body"))
        assert response.ok, await response.text()
        return (await response.json())["backend"]


async def test_a_passive_cluster_forwards_a_request(fleet):
    assert await post_to_ingress_of_us(fleet) == "eu"


@needs_load_reports
async def test_a_forwarded_stream_is_backend_traffic_only_in_the_active_cluster(fleet, stack):
    async def open_streams(site):
        return sum((await site.envoy.counters(f"east-west.*{names.OPEN_STREAM}")).values())

    before = {site: await open_streams(site) for site in (fleet.eu, fleet.us)}
    session = await stack.enter_async_context(aiohttp.ClientSession())
    await stack.enter_async_context(session.ws_connect(**call_from_eu_to_us(fleet, "/socket")))

    async def eu_counts_it():
        return await open_streams(fleet.eu) > before[fleet.eu]

    await eventually(eu_counts_it, "eu counts the stream")
    assert await open_streams(fleet.us) == before[fleet.us]


@needs_load_reports
async def test_a_signal_counts_calls_from_other_clusters_only_at_its_own_endpoints(tmp_path):
    async with two_clusters(tmp_path) as fleet:
        await fleet.record("eu")
        await fleet.eu.reports(is_open=True)
        await served_by("eu", fleet.us.address, fleet.db_port)
        assert [await post_to_ingress_of_us(fleet) for _ in range(5)] == ["eu"] * 5
        await fleet.record("us")
        await fleet.us.reports(is_open=True)
        assert await post_to_ingress_of_us(fleet) == "us"
        await eventually(lambda: "us" in fleet.manager.world.signals.get(DB, {}), "us has a signal")
        assert fleet.manager.world.signals[DB]["us"].callers == {CallerClass.EAST_WEST: (1, 0)}


async def test_a_passive_cluster_forwards_a_connection_once_and_applies_the_policies(fleet, stack):
    sni = names.tcp_host(DB, fleet.db_port)
    passive, active = ((site.address, site.ingress) for site in (fleet.us, fleet.eu))
    from_eu, from_us = as_gateway(fleet, "eu"), as_gateway(fleet, "us")
    assert await answers(*passive, from_eu, sni) == "eu"
    assert await answers(*passive, from_eu, forwarded_tcp_name(sni)) == ""

    denied = str(fleet.pki.gateway("eu").current().spiffe_id).removeprefix("spiffe://")
    policy = policy_document(
        "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {namespace: shop, name: db}\n"
        f"spec: {{action: DENY, rules: [{{from: [{{source: {{principals: [{denied}]}}}}]}}]}}"
    )
    await fleet.apply(policy)
    stack.push_async_callback(fleet.manager.store.commit, (), [Delete(keys.document(policy.key))])
    await eventually(lambda: is_denied(*passive, from_eu, sni), "the first gateway denies eu")
    await eventually(lambda: is_denied(*active, from_eu, forwarded_tcp_name(sni)), "the second denies eu")
    assert not await is_denied(*passive, from_us, sni)


async def test_an_address_rule_holds_through_a_gate_and_a_detour(fleet, stack):
    policy = policy_document(service_policy("db", {"ipBlocks": ["127.0.0.8"]}))
    await fleet.apply(policy)
    stack.push_async_callback(fleet.manager.store.commit, (), [Delete(keys.document(policy.key))])
    sni, from_eu = names.tcp_host(DB, fleet.db_port), as_gateway(fleet, "eu")
    for site in (fleet.eu, fleet.us):
        await eventually(partial(is_denied, site.address, site.ingress, from_eu, sni), "the policy applies")
    call = partial(answers, fleet.us.address, fleet.db_port)

    async def is_port_restricted():
        return await call(source="127.0.0.9") == ""

    # The port has its own listener, which Envoy updates separately from the ingress listener.
    await eventually(is_port_restricted, "the policy applies to the port")
    await eventually(partial(call, source="127.0.0.8"), "an allowed caller reaches the other cluster")
    assert await is_port_restricted()
    from_eu.set_alpn_protocols([checked_alpn("")])
    assert await answers(fleet.us.address, fleet.us.ingress, from_eu, sni) == "eu"


async def test_connections_between_clusters_use_tcp_keepalive(fleet, stack):
    await connect(stack, fleet.us.address, fleet.db_port)
    keepalive_timer = "02:"  # See proc_net_tcp in the kernel's documentation.

    def has_keepalive():
        sockets = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        timers = [row[5] for row in sockets if row[2].endswith(f":{fleet.eu.ingress:04X}")]
        return any(timer.startswith(keepalive_timer) for timer in timers)

    await eventually(has_keepalive, "the connection has a keepalive timer")


async def test_a_frozen_gateway_is_unconfirmed_and_callers_drop_their_connections(fleet, stack):
    connection = await connect(stack, fleet.us.address, fleet.db_port)
    fleet.eu.envoy.stop()
    stack.callback(fleet.eu.envoy.cont)
    await fleet.close_eu()
    assert await connection.ended(90)
    await fleet.eu.reports(is_open=False, unconfirmed=("gw",))
    fleet.eu.envoy.cont()
    await fleet.eu.reports(is_open=False)


async def test_a_disconnected_replica_is_unconfirmed_until_another_cluster_opens(fleet):
    replica = await fleet.eu.start_envoy("gw.2")
    await replica.wait_listening("egress")
    await replica.kill()
    await fleet.close_eu()
    await fleet.us.reports(is_open=False)
    await served_by("", fleet.eu.address, fleet.db_port)
    await fleet.eu.reports(is_open=False, unconfirmed=("gw",))
    await fleet.record("us")
    await fleet.eu.reports(is_open=False)


async def test_a_connection_from_before_the_setting_delays_the_confirmation(fleet, stack):
    await fleet.set_mode(None)

    async def has_no_gates():
        return not any(name.startswith("gtm-gate") for name in await fleet.eu.envoy.listeners())

    await eventually(has_no_gates, "the gates are removed")
    await served_by("eu", fleet.eu.address, fleet.db_port)
    connection = await connect(stack, fleet.eu.address, fleet.db_port)
    await fleet.set_mode("manual")
    await fleet.close_eu()
    await fleet.eu.reports(is_open=False, unconfirmed=("gw",), reason="from before singleActive")
    await connection.close()
    await fleet.eu.reports(is_open=False)


async def test_the_agent_saves_a_decision_before_it_reports_it(fleet):
    """After a crash, an older assignment would close the active cluster, or remove a passive one's gates."""
    await fleet.record("eu")
    await fleet.eu.reports(is_open=True)
    assignment, _ = AssignmentCache(fleet.eu.directory / "state").load()
    assert update_decisions({}, {}, assignment.of(ENDPOINT))[DB].active.change_id == fleet.change_id


async def test_a_restarted_agent_keeps_the_permission_only_if_a_gateway_is_open(fleet, stack):
    eu, spec = fleet.eu, {"site": "us", "region": "us", "ready": f"127.0.0.1:{free_port()}"}
    await fleet.apply(Witness.model_validate({"metadata": {"name": "silent"}, "spec": spec}))
    await fleet.set_mode("healthCheck")
    connection = await connect(stack, eu.address, fleet.db_port)
    await eu.kill_agent()
    shutil.rmtree(eu.directory / "state")
    await fleet.record("eu")  # The new agent finds this change in its first read.
    await eu.start_agent()
    await eu.reports(is_open=True)
    assert await connection.echo("write")
    assert await post(eu) == "eu"

    await eu.envoy.kill()
    eu.envoy = await eu.start_envoy()
    await served_by("eu", eu.address, fleet.db_port)
    await eu.tcp.close()
    await eu.reports(is_open=False, reason="health check fails")
    await eu.tcp.start(port=eu.tcp.port)
    await served_by("eu", eu.address, fleet.db_port)

    await eu.kill_agent()
    await eu.envoy.kill()
    await eu.start_agent()
    eu.envoy = await eu.start_envoy()
    await eu.reports(is_open=False, reason="site us does not respond")
    assert await answers(eu.address, fleet.db_port) == ""
    assert await post(eu) == (503, "1")
    await fleet.record("eu")
    await served_by("eu", eu.address, fleet.db_port)


async def test_a_failed_health_check_closes_the_cluster_without_etcd(fleet, stack):
    await fleet.set_mode("healthCheck")
    await fleet.record("eu")
    await fleet.eu.reports(is_open=True)
    socket = await open_websocket(stack, fleet.eu)
    fleet.etcd.members[0].stop()
    stack.callback(fleet.etcd.members[0].resume)
    await fleet.eu.tcp.close()
    assert (await socket.receive(90)).type is aiohttp.WSMsgType.CLOSED
    assert await post(fleet.eu) == (503, "1")
    await fleet.eu.tcp.start(port=fleet.eu.tcp.port)
    await served_by("eu", fleet.eu.address, fleet.db_port)


@pytest.fixture
def envoy_version():
    output = subprocess.check_output([get_envoy_path(), "--version"], text=True)
    return output.partition("version: ")[2].split("/")[1]


async def test_the_profile_says_whether_envoy_routes_by_host(running_fleet, envoy_version):
    def is_reported():
        world = running_fleet.manager.world
        if not any(status.connected for status in world.gateways.get("us", {}).values()):
            return False
        return bool(world.profiles["us"].gateways[0].routes_by_host) == envoy_version.startswith("1.36.")

    await eventually(is_reported, f"the profile of us describes Envoy {envoy_version}")
