# SPDX-License-Identifier: Apache-2.0
"""`gtm rollout` against real managers and etcd. No agent sends signals, so only commands end a run."""

import asyncio

import pytest

from tests.integration.manager.stage import running
from tests.support.command import Command, finish
from tests.support.rollout_guide import MANIFEST, commands

pytestmark = pytest.mark.integration


@pytest.mark.own_etcd
async def test_the_guide_and_the_exit_codes_through_the_loss_of_all_managers(stage, tmp_path):
    first, second = stage.node("m1", dns=None), stage.node("m2", dns=None)
    gtm = Command(
        tmp_path,
        GTM_API=f"{first.api},{second.api}",
        GTM_IDENTITY=str(stage.pki.operator().directory),
        GTM_ETCD=f"http://{stage.etcd.endpoints[0]}",
    )

    async def run(code, *words):
        ran = await gtm(*words)
        assert ran.code == code, ran
        return ran

    (tmp_path / "rollout.yaml").write_text(MANIFEST)
    apply, start, status, pipeline = commands("gtm")
    async with running(first):
        await stage.settled(first)
        await run(0, *apply[:-1], str(tmp_path / apply[-1]))
        assert "5 % to v2" in (await run(0, *start)).out
        await run(3, *start)
        await run(0, "rollout", "pause", "web-v2", "--reason", "lunch")
        assert "paused by op: lunch" in (await run(7, *status)).out
        assert (await run(7, "rollout", "wait", "shop/web-v2", "-o", "json")).json()[
            "pause_cause"
        ] == "operator"
        await run(0, "rollout", "resume", "web-v2", "-n", "shop")
        await run(3, "rollout", "promote", "web-v2")
        await run(0, "rollout", "abort", "web-v2")
        assert "aborted by op" in (await run(4, "rollout", "wait", "web-v2")).err
        assert "no such Rollout" in (await run(2, "rollout", "wait", "shop/web-v3")).err
        waiting = await gtm.start(*pipeline, "--max-pause", "1h")
        async with asyncio.timeout(60):
            assert b"step 1 of 3" in await waiting.stderr.readline()
    async with asyncio.timeout(60):
        while b"still waiting" not in (line := await waiting.stderr.readline()):
            assert line, "the wait ended with its manager"
    async with running(second):
        await stage.settled(second)
        await run(0, "rollout", "promote", "web-v2", "--full", "--force", "--reason", "test")
        ended = await finish(waiting)
        assert (ended.code, ended.json()["phase"], ended.json()["trigger"]) == (0, "succeeded", "build-481")
        assert (await run(0, *pipeline)).json()["run_id"] == ended.json()["run_id"]
        assert "succeeded" in (await run(0, "rollout", "status")).out
    assert "aborted" in (await run(0, "rollout", "abort", "web-v2", "--break-glass")).out
