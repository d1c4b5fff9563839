# SPDX-License-Identifier: Apache-2.0
"""What a surviving manager shows and sends while etcd loses a member, and then its quorum."""

from contextlib import AsyncExitStack

import pytest
from prometheus_client import CollectorRegistry

from gtm.api.decoding import decode
from gtm.api.schemas.fleet import Status
from gtm.cli.commands.inspect.status import _print_status, _print_witnesses
from gtm.cli.watch import witness_lines
from gtm.control.views.outage import etcd_members_of
from gtm.model.document import GlobalService, Witness
from gtm.model.errors import StoreUnavailable
from gtm.model.report import ClusterProfile, Gateway, GatewayPorts
from gtm.model.view_rows import WitnessRow
from gtm.store import codec, keys
from gtm.store.etcd.member_health import MemberMonitor
from gtm.store.etcd.store import EtcdClientConfig, EtcdStore
from gtm.store.protocol import Put
from tests.integration.manager.stage import running, stage_in
from tests.support.checked_servers import OK
from tests.support.command import Command
from tests.support.etcd import EtcdCluster
from tests.support.ports import free_port
from tests.support.static_manager import StaticManager
from tests.support.stream_server import StreamServer
from tests.support.waiting import until, until_answered
from tests.support.webhooks import Receiver, destination
from tests.unit.incidents.test_compute import printed

pytestmark = pytest.mark.integration


async def respond(reader, writer):
    """Respond to anything, because a gateway's probe tries TLS before it uses plaintext."""
    await reader.read(65536)
    writer.write(OK)


def two_sites(eu, us):
    """Without a quorum, shop/web holds. shop/www has targets and follows local checks."""
    routing = {"strategy": "failover", "order": ["eu", "us"]}
    specs = {
        "web": {"ports": [{"name": "http", "port": 80, "protocol": "HTTP"}]},
        "www": {
            "healthCheck": {"protocol": "HTTP", "port": us.port, "interval": "1s", "timeout": "1s"},
            "targets": [
                {"cluster": "eu", "address": "127.0.0.1", "port": eu.port},
                {"cluster": "us", "address": "127.0.0.2", "check": False},
            ],
        },
    }
    resources = [Witness.model_validate({"metadata": {"name": "m2"}, "spec": {"site": "us", "region": "us"}})]
    for name, spec in specs.items():
        metadata = {"namespace": "shop", "name": name}
        common = {"hosts": [f"{name}.example.org"], "routing": routing}
        resources.append(GlobalService.model_validate({"metadata": metadata, "spec": spec | common}))
    puts = [Put(keys.document(resource.key), codec.encode(resource)) for resource in resources]
    for name, site in {"eu": eu, "us": us}.items():
        gateway = Gateway(name="gw-0", addresses=("127.0.0.1",), ports=GatewayPorts(public=site.port))
        puts.append(Put(keys.profile(name), codec.encode(ClusterProfile(gateways=(gateway,)))))
    return puts


async def status_with(stage, node, *texts):
    found = {}

    async def shown():
        found.update(await stage.ask(node))
        return all(text in printed(_print_status, decode(Status, found)) for text in texts)

    try:
        await until_answered(shown, pause_s=0.3)
    finally:
        print(printed(_print_status, decode(Status, found)))  # pytest shows it after a failure
    return found


async def test_a_survivor_reports_the_lost_site_and_the_way_out(tmp_path):
    async with AsyncExitStack() as stack:
        ops = await stack.enter_async_context(Receiver().running())
        eu, us = [await stack.enter_async_context(StreamServer(respond)) for _ in range(2)]
        etcd = await stack.enter_async_context(EtcdCluster(3))
        stage = await stack.enter_async_context(stage_in(tmp_path, etcd, keys.DEFAULT_PREFIX))
        await stage.store.commit([], two_sites(eu, us))
        notifications = {"destinations": [destination(tmp_path, ops.url)], "group_wait": "200ms"}
        node = stage.node("m2", dns=None, notifications=notifications)

        async with running(node):
            await stage.settled(node)
            await etcd.members[0].kill()
            await status_with(stage, node, "etcd member m0 is unreachable", "etcd ok")
            await etcd.members[1].kill()
            await eu.close()

        async with running(node):  # It has never led an election.
            status = await status_with(
                stage, node, "`gtm takeover us`", "2/2 fail", "1/1 pass", "shop/web still sends clients there"
            )
            outage = status["incidents"][0]
            assert (outage["severity"], outage["clusters"]) == ("critical", ["eu"])
            assert outage["services"] == ["shop/web"]
            assert "4/4 healthy" not in printed(_print_status, decode(Status, status))
            assert all(row["stale"] for row in await stage.ask(node, "clusters"))
            for rows in (status["witnesses"], await stage.ask(node, "witnesses")):
                witnesses = decode(list[WitnessRow], rows)
                assert "unknown" in printed(_print_witnesses, witnesses)
                assert all("unknown" in line for line in witness_lines(witnesses).values())
            assert "etcd is unreachable" in (await stage.ask(node, "services/shop/web/explain"))[0]["text"]
            gtm = Command(tmp_path, GTM_API=node.api, GTM_IDENTITY=str(stage.pki.operator().directory))
            assert "etcd is unreachable" in (await gtm("services")).out
            assert all(row["stale"] for row in (await gtm("services", "-o", "json")).json())
            async with stage.client(node) as client:
                with pytest.raises(StoreUnavailable, match="`gtm takeover us`"):
                    await client.post("overrides", {"cluster": "eu", "action": "force-down", "reason": "x"})
                with pytest.raises(StoreUnavailable, match="`gtm takeover us`"):
                    await client.get("audit")
            await until(lambda: "`gtm takeover us`" in str(ops.accepted))

            ops.accepted.clear()
            await etcd.members[1].start()
            await until(lambda: "Incident etcd-unreachable has ended" in str(ops.accepted))
        assert ops.all_signed()


async def test_members_are_probed_when_frozen_removed_or_known_by_another_address():
    async with AsyncExitStack() as stack:
        etcd = await stack.enter_async_context(EtcdCluster(3))

        async def until_members(endpoints, expected):
            store = EtcdStore(EtcdClientConfig(endpoints, request_timeout_s=1.0), CollectorRegistry())
            stack.push_async_callback(store.close)
            monitor = MemberMonitor(store.pool)

            async def matches():
                await monitor.step()
                return {row.name: (row.responds, row.has_leader) for row in monitor.members} == expected

            await until_answered(matches)

        healthy, leaderless, silent = (True, True), (True, False), (False, False)
        await until_members(etcd.endpoints[:1], {"m0": healthy})
        removed = f"127.0.0.1:{free_port()}"
        await until_members((removed, *etcd.endpoints), dict.fromkeys(("m0", "m1", "m2"), healthy))
        await until_members((removed, *etcd.endpoints[1:]), {"m0": silent, "m1": healthy, "m2": healthy})
        etcd.members[0].stop()
        etcd.members[1].stop()
        await until_members(etcd.endpoints, {"m0": silent, "m1": silent, "m2": leaderless})


async def test_a_learner_without_an_endpoint_does_not_count_towards_the_quorum():
    async with AsyncExitStack() as stack:
        etcd = await stack.enter_async_context(EtcdCluster())
        await etcd.ctl("member", "add", "new", "--learner", f"--peer-urls=http://127.0.0.1:{free_port()}")
        store = EtcdStore(EtcdClientConfig(etcd.endpoints), CollectorRegistry())
        stack.push_async_callback(store.close)
        assert len(await store.members()) == 2
        manager = StaticManager()
        manager.store = store
        members = await etcd_members_of(manager)
        assert members.listed == ["m0"]
