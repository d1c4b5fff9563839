# SPDX-License-Identifier: Apache-2.0
"""An undo never removes a name that clients use. The manager answers DNS, and the test writes the reports."""

import json

import pytest

from gtm.dns.supervisor.new_names import NewNames
from gtm.manager.tasks import undo
from tests.integration.manager.stage import HOST, open_stage, running
from tests.integration.manager.test_undo import Fleet, route
from tests.support.waiting import until_answered
from tests.support.webhooks import Receiver

pytestmark = pytest.mark.integration
NEW_HOST = "new.example.org"


def list_new_names_only_after_a_preview(monkeypatch):
    unqueried, harm_of = NewNames.unqueried, undo._harm_of

    async def preview_then_list(*arguments):
        harm = await harm_of(*arguments)
        monkeypatch.setattr(NewNames, "unqueried", unqueried)
        return harm

    monkeypatch.setattr(NewNames, "unqueried", lambda *_: ())
    monkeypatch.setattr(undo, "_harm_of", preview_then_list)


@pytest.mark.parametrize("is_used", [True, False])
async def test_a_broken_change_that_added_a_host_is_undone_only_if_no_client_asked_for_it(
    tmp_path, monkeypatch, is_used
):
    if not is_used:
        list_new_names_only_after_a_preview(monkeypatch)
    async with open_stage(tmp_path) as stage, Receiver().running() as webhook:
        fleet = Fleet(stage, webhook)
        node = fleet.first = stage.node("a")
        async with running(node) as manager:

            async def wait_for_unqueried(names, while_asking_for=HOST):
                async def is_reported():
                    await stage.resolve(node, while_asking_for)
                    heartbeat = manager.world.heartbeats.get("a")
                    return heartbeat is not None and (heartbeat.unqueried_names or ()) == names

                await until_answered(is_reported)

            await stage.settled(node)
            await stage.until_resolved(node)
            stored = await stage.ask(node, "documents")
            service = next(each for each in stored if each["kind"] == "GlobalService")
            service["spec"]["hosts"] = [HOST, NEW_HOST]
            await fleet.apply(f"{json.dumps(service)}\n---\n{route()}", undo_if_broken=True)
            if is_used:
                await wait_for_unqueried((NEW_HOST,))
                await wait_for_unqueried((), while_asking_for=NEW_HOST.upper())

            await fleet.report(1, failing=True)
            verdict = (await fleet.records(2))[1]
            assert (verdict["verdict"], await fleet.has_route()) == (
                "not-undone" if is_used else "undone",
                is_used,
            )
            if is_used:
                assert f"{NEW_HOST} would lose its DNS answers" in verdict["why"]
                await fleet.wait_for(
                    node, "status", "Correct only the part of record 1 that affects shop/web"
                )
                assert (await stage.resolve(node, NEW_HOST)).answer
