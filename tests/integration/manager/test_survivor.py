# SPDX-License-Identifier: Apache-2.0
"""A real agent and real DNS nodes at the surviving site of two, while a real etcd has no quorum."""

import asyncio
import io
import itertools
import sys
from contextlib import AsyncExitStack, asynccontextmanager

import aiohttp
import dns.exception
import msgspec
import pytest
import yaml
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from prometheus_client import CollectorRegistry

from gtm.health.target_quorum import INGRESS_KEY_SUFFIX
from gtm.identity.mtls.ssl_context import client_ssl_context
from gtm.identity.spiffe_id import MANAGER, allow_kinds
from gtm.manager.outputs.local_answers import (
    NO_FAILURES,
    LocalCheckTracker,
    _dns_answers_by_cluster,
    narrow_plan,
)
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.document import GlobalService, Witness
from gtm.model.ids import ServiceKey
from gtm.model.persistent_map import Map
from gtm.model.report import ClusterProfile, LocalityHealth, Served, ServiceReport
from gtm.monitor.witness.loop import WitnessLoop
from gtm.monitor.witness.settings import WitnessTiming
from gtm.monitor.witness.site_reports import MAX_REPORT_BYTES, SITE_REPORT_PATH, SentReport
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from tests.integration.manager.stage import addresses, running, stage_in, started
from tests.support.etcd import EtcdCluster
from tests.support.ingress_records import balancer, ingress_report
from tests.support.ports import free_port
from tests.support.stream_server import StreamServer
from tests.support.waiting import until, until_answered
from tests.unit.manager.outputs import test_overlay as overlays

pytestmark = pytest.mark.integration

EU, US, NEW, RESOLVED = "127.0.0.21", "127.0.0.22", "127.0.0.23", "127.0.0.1"
TIMING = {"lease": "10s", "heartbeat": "1s", "probe": {"interval": "500ms", "timeout": "450ms", "rise": 2}}
FAILOVER = {"strategy": "failover", "order": ["eu", "us"]}
ROUTING = {
    "spray": {"strategy": "spray"},
    "standby": FAILOVER | {"withoutQuorum": "localChecks"},
    "held": FAILOVER,
    "primary": FAILOVER | {"order": ["us", "eu"], "withoutQuorum": "localChecks"},
}


def put(resource):
    return Put(keys.document(resource.key), codec.encode(resource))


def witness(name, site, ready=None):
    spec = {"site": site, "region": site, "ready": ready}
    return put(Witness.model_validate({"metadata": {"name": name}, "spec": spec}))


def resources_and_reports_of_eu(gateway):
    puts = [Put(keys.profile("eu"), codec.encode(ClusterProfile(gateways=(gateway,))))]
    report = ServiceReport(
        localities=(LocalityHealth(total=1, healthy=1),), served=Served(public=(gateway.name,))
    )
    for name, routing in ROUTING.items():
        spec = {"hosts": [f"{name}.example.org"], "ports": [{"name": "http", "port": 80}], "routing": routing}
        spec["routing"] = routing | {"ramp": {"step": 1}}
        metadata = {"namespace": "shop", "name": name}
        puts.append(put(GlobalService.model_validate({"metadata": metadata, "spec": spec})))
        puts.append(Put(keys.service_report("eu", ServiceKey("shop", name)), codec.encode(report)))
    return puts


def write_services(stage, load_balancer, without_pods=(), extra=()):
    services = [
        {
            "namespace": "shop",
            "name": name,
            "port": 80,
            "balancers": [load_balancer],
            "endpoints": [] if name in without_pods else [{"address": "127.0.0.1", "port": 9}],
        }
        for name in (*ROUTING, *extra)
    ]
    (stage.root / "services.new").write_text(yaml.safe_dump({"services": services}))
    (stage.root / "services.new").rename(stage.root / "services.yaml")


@asynccontextmanager
async def agent(stage, site_nodes):
    settings = {
        "cluster": "us",
        "etcd": {"endpoints": list(stage.etcd.endpoints), "request_timeout": "2s"},
        "site_nodes": site_nodes,
        "api": {"listen": f"127.0.0.1:{free_port()}"},
        "state_dir": str(stage.root / "agent"),
        "identity": {"dir": str(stage.pki.agent_folder("us"))},
        "sources": [{"static": {"path": "services.yaml"}}],
        "witness": TIMING,
    }
    (stage.root / "agent.yaml").write_text(yaml.safe_dump(settings))
    command = ("-m", "gtm_agent.app", "--config", str(stage.root / "agent.yaml"))
    with (stage.root / "agent.log").open("ab") as log:
        process = await asyncio.create_subprocess_exec(sys.executable, *command, stderr=log)
    try:
        yield
    finally:
        process.kill()
        await process.wait()


async def listen(stack, address, port):
    async def hang_up(_reader, _writer):
        return

    return await stack.enter_async_context(StreamServer(hang_up, address, port))


async def answers(stage, node, **expected):
    """Wait until each service has exactly these addresses. Answers hold one cluster, so ask repeatedly."""
    found = {}

    async def done():
        try:
            for name in expected:
                replies = [await stage.resolve(node, f"{name}.example.org", 2) for _ in range(20)]
                found[name] = {address for reply in replies for address in addresses(reply)}
        except dns.exception.Timeout, OSError:
            return False
        return found == expected

    try:
        await until_answered(done, 90, pause_s=0.5)
    finally:
        print(node.name, found)  # pytest shows it after a failure


@pytest.mark.faults
async def test_the_survivor_follows_its_own_cluster(tmp_path):
    port = free_port()
    async with AsyncExitStack() as stack:
        etcd = await stack.enter_async_context(EtcdCluster(2))
        stage = await stack.enter_async_context(stage_in(tmp_path, etcd, keys.DEFAULT_PREFIX))
        eu, us, _ = [await listen(stack, address, port) for address in (EU, US, NEW)]
        declared, configured = (stage.node(name, xds=None, witness=TIMING) for name in ("m1", "m2"))
        eu_balancer = msgspec.structs.replace(balancer("localhost", port), addresses=(EU,))
        witnesses = [witness("m1", "us", declared.api), witness("m2", "us")]
        await stage.store.commit([], [*resources_and_reports_of_eu(eu_balancer), *witnesses])
        write_services(stage, f"{US}:{port}", without_pods=["standby"])
        for node in (declared, configured):
            await stack.enter_async_context(started(node, "dns", "node", "--config", str(node.config)))
        site_nodes = [configured.api.replace("127.0.0.1", "localhost")]

        async with agent(stage, site_nodes):
            await answers(stage, declared, spray={EU, US}, standby={EU}, held={EU}, primary={US})
            await etcd.members[0].kill()
            # No cluster is lost, and an application loses its pods.
            write_services(stage, f"{US}:{port}", without_pods=["standby", "primary"])
            await answers(stage, declared, primary={EU}, spray={EU, US})

        # eu loses its power. The surviving member and the agent restart, so the agent can read nothing.
        await eu.close()
        await us.close()
        await etcd.members[1].kill()
        await etcd.members[1].launch()
        write_services(stage, f"{NEW}:{port}", extra=["added"])
        async with agent(stage, site_nodes):
            for node in (declared, configured):
                await answers(stage, node, spray={NEW}, standby={NEW}, primary={NEW}, held={EU}, added=set())
            explained = str(await stage.ask(declared, "services/shop/standby/explain"))
            assert "its agent reports 1 of 1 endpoints healthy" in explained
            assert f"returns {NEW}" in str((await stage.ask(declared))["alarms"])

            # The name of eu's load balancer has resolved to another address all along, which now responds.
            await listen(stack, RESOLVED, port)
            await answers(stage, declared, held={RESOLVED}, spray={RESOLVED, NEW})

        await etcd.members[0].start()
        await stage.settled(declared)
        assert NEW.encode() not in b"".join(
            each.value for each in (await stage.store.list("clusters/")).entries
        )
        await answers(stage, declared, held={EU}, standby={EU})


async def test_a_reported_host_is_checked_and_its_agent_is_not_silent_until_etcd_returns(tmp_path):
    requested, has_etcd = [], False

    async def respond(request):
        requested.append(request.host)
        return web.Response()

    state = overlays.fleet(overlays.LOCAL, us_pods=0)
    gateways = {"eu": balancer(EU, free_port()), "us": balancer(US, free_port())}
    profiles = {name: ClusterProfile(gateways=(gateway,)) for name, gateway in gateways.items()}
    state = state.evolve(profiles=state.profiles.update(profiles))
    timing, registry = WitnessTiming(probe_interval_s=0.2, heartbeat_interval_s=0.5), CollectorRegistry()
    loop = WitnessLoop("dns-us", "us", MemoryStore(), None, lambda: state, timing, registry)
    tracker = LocalCheckTracker(
        "dns-us", loop, timing, registry, is_etcd_connected=lambda: has_etcd, state_dir=tmp_path
    )
    tracker.observe(state)
    loop.checker.set_store_reachable(is_reachable=False)
    async with AsyncExitStack() as stack:
        gateway = balancer(NEW, (await stack.enter_async_context(RawTestServer(respond, host=NEW))).port)
        records = {
            keys.profile("us"): ClusterProfile(gateways=(gateway,)),
            keys.service_report("us", overlays.WEB): ingress_report(gateway, overlays.HOST, tls=False),
        }
        raw = {key: msgspec.Raw(codec.encode(record)) for key, record in records.items()}
        for task in (loop.checker.run(), tracker.run(lambda: None)):
            stack.push_async_callback(cancel_and_wait, asyncio.create_task(task))

        def has_passed():
            tracker.overlay_sources.receive(state, "us", SentReport(instance="i", sequence=1, records=raw))
            vote = tracker.results.votes.get(str(overlays.WEB))
            return vote and NEW + INGRESS_KEY_SUFFIX in vote.targets

        await until(has_passed)
        assert overlays.HOST in requested[0]
        assert loop.checker._ingress_monitor._silent_clusters == {"eu"}
        has_etcd = True
        await until(lambda: tracker.results.overlay == NO_FAILURES.overlay)
        assert loop.world_to_check() is state


async def test_the_old_address_stays_until_the_health_check_of_the_new_one_has_a_result(tmp_path):
    may_respond, port = asyncio.Event(), free_port()

    async def respond(request):
        if request.transport.get_extra_info("sockname")[0] == NEW:
            await may_respond.wait()
        return web.Response()

    def profile(address):
        return ClusterProfile(gateways=(msgspec.structs.replace(gateway, addresses=(address,)),))

    def answers_after_report(address):
        records = {keys.profile("us"): profile(address), keys.service_report("us", overlays.WEB): report}
        raw = {key: msgspec.Raw(codec.encode(record)) for key, record in records.items()}
        tracker.overlay_sources.receive(
            state, "us", SentReport(instance="i", sequence=next(sequence), records=raw)
        )
        plan, _ = narrow_plan(cycle, tracker.results)
        return list(_dns_answers_by_cluster(plan, plan.services[str(overlays.WEB)]).values())

    gateway, sequence = balancer(US, port), itertools.count(1)
    report = ingress_report(gateway, overlays.HOST, tls=False)
    check = {"protocol": "HTTP", "port": port, "interval": "60s", "timeout": "60s"}
    state = overlays.fleet(overlays.LOCAL, healthCheck=check)
    dead = balancer(EU, port)
    reports = Map({"eu": ingress_report(dead, overlays.HOST, tls=False), "us": report})
    profiles = Map({"eu": ClusterProfile(gateways=(dead,)), "us": profile(US)})
    state = state.evolve(profiles=profiles, services=Map({overlays.WEB: reports}))
    cycle = next_cycle(Cycle(), state)
    timing, registry = WitnessTiming(probe_interval_s=0.2, heartbeat_interval_s=0.5), CollectorRegistry()
    loop = WitnessLoop("dns-us", "us", MemoryStore(), None, lambda: state, timing, registry)
    tracker = LocalCheckTracker(
        "dns-us", loop, timing, registry, is_etcd_connected=lambda: False, state_dir=tmp_path
    )
    tracker.observe(state)
    async with AsyncExitStack() as stack:
        for address in (US, NEW):
            await stack.enter_async_context(RawTestServer(respond, host=address, port=port))
        stack.callback(may_respond.set)
        for task in (loop.checker.run(), tracker.run(lambda: None)):
            stack.push_async_callback(cancel_and_wait, asyncio.create_task(task))
        await until(lambda: answers_after_report(US) == [(US,)])
        await until(lambda: answers_after_report(NEW) and NEW in tracker._gateway_probes.passing_addresses)
        tracker._refresh(state)
        await until(lambda: loop.checker.is_up_to_date)
        tracker._refresh(state)
        assert answers_after_report(NEW) == [(US,)]
        may_respond.set()
        await until(lambda: answers_after_report(NEW) == [(NEW,)])


async def send(node, identity, cluster, padding=0):
    profile = codec.encode(ClusterProfile(gateways=(balancer(NEW),)))
    report = SentReport(instance="i", sequence=1, records={keys.profile(cluster): msgspec.Raw(profile)})
    authorizer = allow_kinds(identity.current().spiffe_id.trust_domain, MANAGER)
    connector = aiohttp.TCPConnector(ssl=client_ssl_context(identity, authorizer=authorizer))
    body = io.BytesIO(msgspec.json.encode(report) + b" " * padding)
    async with (
        aiohttp.ClientSession(connector=connector) as session,
        session.put(f"https://{node.api}{SITE_REPORT_PATH}", data=body) as response,
    ):
        return response.status


async def test_a_manager_takes_a_report_only_for_the_cluster_in_the_certificate(stage):
    await stage.store.commit([], [witness("m1", "us")])
    node, pki = stage.node("m1", dns=None), stage.pki
    async with running(node):
        await stage.settled(node)
        assert await send(node, pki.agent("us"), "us") == 204
        assert await send(node, pki.agent("eu"), "us") == 403
        assert await send(node, pki.agent("eu"), "eu") == 403
        assert await send(node, pki.agent("us"), "eu") == 403
        assert await send(node, pki.operator("us"), "us") == 403
        assert await send(node, pki.agent("us"), "us", padding=MAX_REPORT_BYTES) == 413
