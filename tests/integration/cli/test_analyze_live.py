# SPDX-License-Identifier: Apache-2.0
"""`gtm analyze` against a manager: stored documents, files over them, and what clusters report."""

from pathlib import Path

import pytest

from gtm.policy.load import load_documents
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.manager.stage import ADDRESSES, WEB, open_stage, running
from tests.support.closed_access import CASES, edited, text_of
from tests.support.command import Command
from tests.unit.api.handlers.test_analyze import CANARY, SUBSETS, counted

pytestmark = pytest.mark.integration

RULE = "subsets-without-endpoints"


async def test_a_viewer_learns_that_a_canary_would_reach_nobody_and_nothing_is_written(
    tmp_path: Path,
) -> None:
    canary, subsets = tmp_path / "canary.yaml", tmp_path / "subsets.yaml"
    canary.write_text(CANARY)
    subsets.write_text(SUBSETS)
    files = ("-f", str(canary), "-f", str(subsets))
    async with open_stage(tmp_path) as stage:
        puts = [Put(keys.document(each.key), codec.encode(each)) for each in load_documents(SUBSETS)[0]]
        puts += [Put(keys.service_report(name, WEB), codec.encode(counted(v2=0))) for name in ADDRESSES]
        await stage.store.commit((), puts)
        node = stage.node("m1", dns=None)
        gtm = Command(
            tmp_path, GTM_API=node.api, GTM_IDENTITY=str(stage.pki.dns("d1").directory), COLUMNS="300"
        )
        async with running(node):
            await stage.settled(node)
            stored = await stage.ask(node, "documents")
            ran = await gtm("analyze")
            assert (ran.code, ran.err) == (0, ""), ran.out
            assert "warning: DestinationRule/shop/web: spec.subsets[1]: shop/web: subset v2 has no" in ran.out
            ran = await gtm("analyze", "--live", *files, "-o", "json")
            first = ran.json()[0]
            assert (ran.code, first["rule"], first["file"], first["line"]) == (1, RULE, str(subsets), 9)
            assert "route canary/0 of shop/web" in first["message"]
            (run,) = (await gtm("analyze", "--live", *files, "-o", "sarif")).json()["runs"]
            assert run["tool"]["driver"]["rules"][run["results"][0]["ruleIndex"]]["id"] == RULE
            await stage.store.commit((), [Put(keys.service_report("us", WEB), codec.encode(counted(v2=1)))])
            await stage.settled(node)
            assert (await gtm("analyze", "--live", *files)).code == 0
            assert await stage.ask(node, "documents") == stored
        assert (await gtm("analyze")).code == 6
        assert (await gtm("analyze", *files)).code == 0


async def test_apply_says_that_external_clients_skip_a_route_rule(tmp_path: Path) -> None:
    case, path = CASES["private-route"], tmp_path / "route.yaml"
    async with open_stage(tmp_path) as stage:
        node = stage.node("m1", dns=None)
        gtm = Command(tmp_path, GTM_API=node.api, GTM_IDENTITY=str(stage.pki.operator().directory))
        async with running(node):
            # The second change makes the service public, and leaves the route as it is.
            private = edited(case.others[0], hosts=[])
            for manifests, is_skipped in (
                ([private, case.others[1], case.affected], False),
                (case.others[:1], True),
                (case.fixes, False),
                ([case.affected], True),
            ):
                await stage.settled(node)
                path.write_text(text_of(*manifests))
                ran = await gtm("apply", "-f", str(path))
                output = " ".join((ran.out + ran.err).split())
                assert (ran.code, "external clients of route/web skip rule" in output) == (0, is_skipped), (
                    output
                )
