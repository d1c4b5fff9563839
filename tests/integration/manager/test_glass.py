# SPDX-License-Identifier: Apache-2.0
"""`--break-glass` with every manager down: guarded and recorded alike, and honoured by whoever comes back."""

import pytest

from gtm.control.writes import audit_log
from gtm.model.override import Override
from gtm.store import codec
from tests.integration.manager.stage import Stage, running
from tests.support.command import Command
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

JOINING = """
apiVersion: gtm.internal/v1alpha1
kind: Cluster
metadata: {name: ap}
spec: {locality: {region: ap}, trustDomain: ap.test, state: joining}
"""


@pytest.mark.own_etcd
async def test_a_manager_that_comes_back_honours_what_was_done_without_one(stage: Stage) -> None:
    etcd = f"http://{stage.etcd.endpoints[0]}"
    gtm = Command(stage.root, GTM_ETCD=etcd, GTM_IDENTITY=str(stage.pki.operator().directory))
    node = stage.node("m1", dns=None)
    assert (await gtm("get", "--api", node.api)).code == 6  # nobody answers
    shown = await gtm("get", "Cluster", "--break-glass", "-o", "json")
    assert [each["metadata"]["name"] for each in shown.json()["items"]] == ["eu", "us"]

    drained = await gtm("drain", "eu", "--step", "100%", "--reason", "fire", "--break-glass")
    assert drained.code == 0, drained
    refused = await gtm("drain", "us", "--step", "100%", "--reason", "fire", "--break-glass")
    assert refused.code == 3
    assert "removes the last cluster" in refused.err
    applied = await gtm("apply", "-f", "-", "--reason", "new", "--break-glass", stdin=JOINING)
    assert applied.code == 0, applied
    stopped = await gtm("drill", "panic-stop", "--reason", "fire", "--break-glass")
    assert stopped.code == 0, stopped

    (entry,) = (await stage.store.list("overrides/drain")).entries
    override = codec.decode(entry.key, entry.value)
    assert isinstance(override, Override)
    assert (override.cluster, override.owner) == ("eu", "op")
    records = [(each.key, each.value) for each in (await stage.store.list("audit/")).entries]
    assert audit_log.check_chain(records) == []
    assert all(b'"proof":"break-glass"' in value for key, value in records if key != audit_log.HEAD)

    async with running(node):
        await stage.settled(node)

        async def honoured() -> bool:
            rows = await stage.ask(node, "services")
            return {tuple(row["targets"]) for row in rows} == {("us",)}

        await until_answered(honoured)
        assert "ap" in {row["name"] for row in await stage.ask(node, "clusters")}


@pytest.mark.own_etcd
async def test_only_an_operators_identity_breaks_the_glass(stage: Stage) -> None:
    gtm = Command(stage.root, GTM_ETCD=f"http://{stage.etcd.endpoints[0]}")
    agent = await gtm("get", "--break-glass", "--identity", str(stage.pki.agent("eu").directory))
    assert agent.code == 2
    assert "isn't an operator's identity" in agent.err
    assert (await gtm("get", "--break-glass", environment={"GTM_ETCD": ""})).code == 2
