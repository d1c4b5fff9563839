# SPDX-License-Identifier: Apache-2.0
"""`gtm xds status` and `gtm xds config --diff` where gateways don't hold what they should."""

import asyncio
import re
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import grpc
import pytest
from msgspec.structs import replace

from gtm.identity.mtls.grpc_credentials import grpc_channel_credentials
from gtm.model.report import GatewayStatus, Nack
from gtm.store import codec, keys
from gtm.store.protocol import Delete, Put
from gtm.xds.resource import CLUSTER, LISTENER
from tests.integration.agent.stage import GATEWAY
from tests.integration.agent.stage import Stage as AgentStage
from tests.integration.agent.stage import stage as agent_stage
from tests.integration.manager.stage import Node, Stage, open_stage, running
from tests.support.command import Command, Ran
from tests.support.envoy import eventually
from tests.support.etcd import patient_store
from tests.support.xds_client import open_stream

pytestmark = pytest.mark.integration

REASON = "Proto constraint validation failed: domain must be at least 1 character"


@pytest.fixture
async def stage(tmp_path: Path) -> AsyncIterator[Stage]:
    """A real etcd with documents and reports in it, but with no gateway's status."""
    async with open_stage(tmp_path) as made:
        yield made


def cells(ran: Ran) -> list[list[str]]:
    """The table that a command printed, without its heading."""
    return [re.split(r"\s{2,}", line.strip()) for line in ran.out.splitlines()[1:]]


async def status_with(stage: Stage, node: Node, **gateways: GatewayStatus) -> Ran:
    """What `gtm xds status` comes to once the manager knows these, by cluster."""
    puts = [Put(keys.gateway_status(name, "gw-0"), codec.encode(status)) for name, status in gateways.items()]
    await stage.store.commit((), puts)
    await stage.settled(node)
    identity = str(stage.pki.operator().directory)
    gtm = Command(stage.root, GTM_API=node.api, GTM_IDENTITY=identity, COLUMNS="200")
    return await gtm("xds", "status")


async def test_status_fails_while_a_gateway_is_behind_refuses_or_is_gone_and_says_since_when_and_why(
    stage: Stage,
) -> None:
    since_s = time.time() - 90
    synced = GatewayStatus(connected=True, applied_digest="a", wanted_digest="a", since_s=since_s)
    behind = replace(synced, wanted_digest="b")
    nacks = (
        Nack(type_url=LISTENER, message=REASON, since_s=since_s, documents=("EnvoyFilter/shop/limits",)),
        Nack(type_url=CLUSTER, message="no such type", since_s=since_s),
    )
    reasons = f"EnvoyFilter/shop/limits: {REASON}; Cluster: no such type"
    node = stage.node("m1", dns=None)
    async with running(node):
        ran = await status_with(stage, node, eu=synced, us=synced)
        assert (ran.code, ran.err) == (0, "")
        assert cells(ran) == [["gw-0", name, "SYNCED", "-", "-"] for name in ("eu", "us")]
        for status, state, because in (
            (behind, "PENDING", "-"),
            (replace(behind, nacks=nacks), "NACK", reasons),
            (replace(synced, connected=False), "DISCONNECTED", "-"),
        ):
            ran = await status_with(stage, node, us=status)
            assert (ran.code, ran.err) == (1, "")
            of_eu, (*of_us, behind_for, refused) = cells(ran)
            assert of_eu == ["gw-0", "eu", "SYNCED", "-", "-"]
            assert (of_us, refused) == (["gw-0", "us", state], because)
            assert 90 <= int(behind_for.removesuffix(" s")) <= time.time() - since_s + 1
        assert (await status_with(stage, node, us=synced)).code == 0
        await stage.store.commit((), [Delete(keys.heartbeat("us"))])
        ran = await status_with(stage, node, us=synced)
        assert (ran.code, cells(ran)[1]) == (1, ["gw-0", "us", "UNKNOWN", "-", "its agent is silent"])


async def test_what_a_gateway_left_unanswered_or_refused_is_the_difference(tmp_path: Path) -> None:
    async with agent_stage(tmp_path) as eu, eu.manager(), eu.agent():
        identity = eu.pki.gateway("eu")
        words = ["xds", "config", GATEWAY, "--agent", eu.xds, "--identity", str(identity.directory), "--diff"]
        gtm = Command(tmp_path, COLUMNS="200")

        async def answers() -> bool:
            return "isn't connected to the agent" in (await gtm(*words)).err

        async def until_differing(expected: dict[str, str]) -> None:
            async def so() -> bool:
                ran = await gtm(*words)
                return ran.code == 1 and {row[1]: row[-1] for row in cells(ran)} == expected

            await eventually(so, f"the difference is {expected}")

        await eventually(answers, "the agent answers")
        options = (("grpc.ssl_target_name_override", "agent.gtm.internal"),)
        async with (
            grpc.aio.secure_channel(eu.xds, grpc_channel_credentials(identity), options=options) as channel,
            open_stream(eu.xds, delta=True, node_id=GATEWAY, channel=channel) as gateway,
        ):
            await gateway.send(LISTENER, ["*"])
            listeners = await gateway.receive()
            await until_differing(dict.fromkeys(("egress", "ingress", "public"), "not acknowledged yet"))
            responding = asyncio.create_task(reject_public_listener(gateway, listeners))
            try:
                await until_differing({"public": f"public: {REASON}"})
            finally:
                responding.cancel()
                await asyncio.gather(responding, return_exceptions=True)


async def reject_public_listener(gateway, response):
    """Answer every response, because the agent sends listeners again when its assignment arrives."""
    while True:
        if any(resource.name == "public" for resource in response.resources):
            await gateway.nack(response, f"public: {REASON}")
        else:
            await gateway.ack(response)
        response = await gateway.receive()


@asynccontextmanager
async def managed(eu: AgentStage) -> AsyncIterator[Command]:
    """A whole manager where the agent looks for one; yields its operator's command line."""
    store = patient_store(eu.etcd.endpoints)
    around = Stage(eu.etcd, eu.pki, eu.folder / "manager", store)
    around.root.mkdir()
    node = around.node("m1", dns=None, xds={"listen": f"127.0.0.1:{eu.manager_port}"})
    identity = str(eu.pki.operator().directory)
    try:
        async with running(node):
            yield Command(eu.folder, GTM_API=node.api, GTM_IDENTITY=identity, COLUMNS="200")
    finally:
        await store.close()


async def until_shown(gtm: Command, state: str, lag_s: int = 0) -> Ran:
    """`gtm xds status`, once the one gateway is in this state, and behind for so long at least."""
    runs: list[Ran] = []

    async def shown() -> bool:
        runs.append(await gtm("xds", "status"))
        rows = [row for row in cells(runs[-1]) if row[:3] == [GATEWAY, "eu", state]]
        return any(int(row[3].strip("- s") or 0) >= lag_s for row in rows)

    await eventually(shown, f"the gateway is {state}")
    return runs[-1]


async def test_a_frozen_envoy_is_behind_since_the_change_that_it_misses_and_by_that(tmp_path: Path) -> None:
    async with agent_stage(tmp_path) as eu, managed(eu) as gtm, eu.agent(), eu.envoy() as envoy:
        identity = str(eu.pki.gateway("eu").directory)
        diff = ["xds", "config", GATEWAY, "--agent", eu.xds, "--identity", identity, "--diff"]

        async def holds_all() -> bool:
            return all([(await gtm(*diff, *more)).code == 0 for more in ((), ("--admin", eu.admin))])

        await eu.answered_by("b0", "b1")
        await eventually(holds_all, "no difference")
        began_s = time.time()
        assert (await until_shown(gtm, "SYNCED")).code == 0
        envoy.stop()
        eu.write_services(eu.backends[:1])
        ran = await until_shown(gtm, "PENDING", lag_s=3)
        assert ran.code == 1
        assert int(cells(ran)[0][3].removesuffix(" s")) <= time.time() - began_s + 1
        ran = await gtm(*diff)
        assert ran.code == 1
        behind = {(kind, name): (state, why) for kind, name, state, _, why in cells(ran)}
        assert behind["ClusterLoadAssignment", "shop/web|local"] == ("STALE", "not acknowledged yet")
        assert ("Secret", "gateway:certificate") not in behind
        envoy.cont()
        assert (await until_shown(gtm, "SYNCED")).code == 0
        await eventually(holds_all, "no difference any more")
        await eu.answered_by("b0")
