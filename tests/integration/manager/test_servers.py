# SPDX-License-Identifier: Apache-2.0
"""The API of `gtm server`, with the reports that agents would write."""

import asyncio
import json
import shutil

import pytest
import yaml
from msgspec.structs import replace

from gtm.api.auth.tokens import new_token
from gtm.api.client import ApiClient
from gtm.model.errors import ConfigError, GuardRefused
from gtm.model.report import ClusterProfile, FailingEndpoint, Gateway, GatewayPorts, ServersReport
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.manager.stage import ADDRESSES, WEB, running
from tests.support.command import Command
from tests.support.ports import free_port
from tests.support.records import heartbeat, report

pytestmark = pytest.mark.integration


async def put(stage, key, record):
    await stage.store.commit([], [Put(key, codec.encode(record))])


@pytest.fixture(autouse=True)
async def _agents_accept_servers(stage):
    for name, address in ADDRESSES.items():
        gateway = Gateway(name="gw-0", addresses=(address,), ports=GatewayPorts(ingress=15443, public=8443))
        await put(stage, keys.profile(name), ClusterProfile(gateways=(gateway,), accepts_servers=True))
        await put(stage, keys.heartbeat(name), replace(heartbeat(), wall_time_s=0.0, version=""))


async def send(client, verb, number, service="shop/web", **fields):
    body = {"address": f"10.0.0.{number}", "port": 9000, "cluster": "eu", "wait_s": 0} | fields
    return await client.post(f"servers/{service}/{verb}", body, within_s=120)


async def spec_of(client):
    return (await client.get("documents", kind="Servers", namespace="shop", name="web"))[0]["spec"]


async def report_health(stage, node, cluster, total, failing=()):
    failed = tuple(FailingEndpoint(address=f"10.0.0.{each}", port=9000, reason="refused") for each in failing)
    counts = report(total - len(failing), total)
    await put(
        stage,
        keys.service_report(cluster, WEB),
        replace(counts, failing=failed, servers=ServersReport(digest="")),
    )
    await stage.settled(node)


async def test_twenty_servers_register_at_two_managers_and_leave_nothing_to_undo_or_blame(stage):
    nodes = [stage.node(name, dns=None) for name in ("m1", "m2")]
    async with running(nodes[0]), running(nodes[1]), stage.client(nodes[0]) as a, stage.client(nodes[1]) as b:
        await stage.settled(*nodes)
        results = await asyncio.gather(*(send((a, b)[each % 2], "add", each) for each in range(1, 21)))
        assert all(result["changed"] and result["state"] == "unknown" for result in results)
        assert not (await send(a, "add", 7))["changed"]
        assert len((await spec_of(a))["endpoints"]) == 20
        assert [(row["action"], row["undoable"]) for row in await a.get("audit")] == [
            ("register", False)
        ] * 20
        await send(a, "drain", 7)
        assert (await a.get("audit"))[0]["undoable"]
        assert [change["record"] for change in await a.get("changes")] == [21]


async def test_a_repeated_registration_keeps_the_drain_the_labels_and_the_check(stage):
    node = stage.node("m1", dns=None)
    gtm = Command(stage.root, GTM_API=node.api, GTM_IDENTITY=str(stage.pki.operator().directory))
    async with running(node), stage.client(node) as client:
        await stage.settled(node)
        await send(client, "add", 1, http_path="/healthz", labels={"version": "v2"})
        await send(client, "drain", 1, cluster="")
        before = await spec_of(client)
        result = await send(client, "add", 1, http_path="/other")
        assert (result["changed"], await spec_of(client)) == (False, before)
        assert "--http has no effect" in result["warnings"][0]
        assert "shop/web eu 10.0.0.1:9000 yes version=v2" in " ".join(
            (await gtm("get", "servers")).out.split()
        )
        await send(client, "add", 1, undrain=True)
        assert not (await spec_of(client))["endpoints"][0].get("drained")

        assert (
            "there is no GlobalService shop/wbe" in (await send(client, "add", 1, "shop/wbe"))["warnings"][0]
        )
        await send(client, "add", 1, cluster="us")
        for verb, fields, message in [
            ("add", {"cluster": "eu1"}, "there is no Cluster eu1; did you mean eu"),
            ("add", {"service_port": 81}, "serve its port 80"),
            ("add", {"address": "::ffff:127.0.0.1"}, "loopback"),
            ("add", {"labels": {"a": "b\nc"}}, "labels"),
            ("drain", {"cluster": ""}, "choose one with --cluster"),
            ("drain", {"port": 1}, "has no registered server"),
        ]:
            with pytest.raises(ConfigError, match=message):
                await send(client, verb, 1, **fields)


async def test_taking_away_the_last_healthy_server_is_held(stage):
    node = stage.node("m1", dns=None)
    async with running(node), stage.client(node) as client:
        await stage.settled(node)
        for number, cluster in enumerate(("eu", "eu", "eu", "us"), 1):
            await send(client, "add", number, cluster=cluster)
        await report_health(stage, node, "eu", 3, failing=[3])
        await report_health(stage, node, "us", 1)
        await send(client, "drain", 4, cluster="us")  # eu takes over
        await send(client, "drain", 1)
        # Both reports still count the drained servers.
        for verb in ("drain", "remove"):
            with pytest.raises(GuardRefused, match="last healthy servers in eu"):
                await send(client, verb, 2)
        with pytest.raises(GuardRefused, match="last healthy servers in eu"):
            await client.delete("documents", {"documents": [["Servers", "shop", "web"]]})
        await send(client, "remove", 3)
        await send(client, "add", 5)
        await send(client, "remove", 2, allow=["outage"], reason="retired")


async def test_the_last_server_of_a_subset_is_held_while_a_route_uses_it(stage):
    def manifests(subset):
        head = {"apiVersion": "networking.istio.io/v1", "metadata": {"namespace": "shop", "name": "web"}}
        subsets = [{"name": name, "labels": {"version": name}} for name in ("v1", "v2")]
        route = [{"destination": {"host": "web", "subset": subset}}]
        rule = {"kind": "DestinationRule", "spec": {"host": "web", "subsets": subsets}}
        routes = {"kind": "VirtualService", "spec": {"hosts": ["web"], "http": [{"route": route}]}}
        return {"text": yaml.safe_dump_all([head | rule, head | routes]), "force": True, "reason": "test"}

    node = stage.node("m1", dns=None)
    async with running(node), stage.client(node) as client:
        await stage.settled(node)
        for number in (1, 2):
            await send(client, "add", number, labels={"version": f"v{number}"})
        counts = (*report(2, 2).localities, *report(1, 1, "v1").localities, *report(1, 1, "v2").localities)
        observed = replace(report(), localities=counts, failing=(), servers=ServersReport(digest=""))
        await put(stage, keys.service_report("eu", WEB), observed)
        await client.post("documents", manifests("v2"))
        await stage.settled(node)
        for verb, fields in (("drain", {}), ("add", {"labels": {"version": "v3"}})):
            with pytest.raises(GuardRefused, match="last healthy servers of its subset v2"):
                await send(client, verb, 2, **fields)
        await client.post("documents", manifests("v1"))
        await send(client, "drain", 2)


async def test_a_namespaces_token_reaches_only_its_own_servers(stage):
    trust, (token, digest) = stage.root / "trust", new_token()
    trust.mkdir()
    shutil.copy(stage.pki.manager().bundle_path, trust / "bundle.pem")
    (trust / "token").write_text(token)
    grant = {"role": "operator", "namespaces": ["shop"], "sha256": digest}
    (trust / "access").write_text(json.dumps({"tokens": {"boot": grant}}))
    api = {"listen": f"127.0.0.1:{free_port()}", "access_file": str(trust / "access")}
    node = stage.node("m1", dns=None, api=api)
    await put(stage, keys.profile("us"), ClusterProfile())
    async with (
        running(node),
        stage.client(node) as admin,
        ApiClient([node.api], trust, trust / "token") as boot,
    ):
        await stage.settled(node)
        await send(admin, "add", 9, "bank/db")
        await send(admin, "add", 1, "shop/api", port=9001)
        for verb in ("add", "drain", "remove"):
            assert (await send(boot, verb, 1))["changed"]
            with pytest.raises(ConfigError, match="only move the traffic of services in shop"):
                await send(boot, verb, 9, "bank/db")
        for number, fields, message in [
            (9, {}, "An operator of all namespaces must add it once"),
            (1, {"cluster": "us"}, "does not accept registered servers"),
        ]:
            with pytest.raises(ConfigError, match=message):
                await send(boot, "add", number, **fields)


async def test_servers_wait_until_every_process_can_read_them(stage):
    node = stage.node("m1", dns=None)
    await put(stage, keys.heartbeat("us"), replace(heartbeat(), wall_time_s=0.0, version="0.9.0"))
    async with running(node), stage.client(node) as client:
        await stage.settled(node)
        with pytest.raises(GuardRefused, match=r"Servers needs gtm 0\.10\.0.*: us"):
            await send(client, "add", 1)
