# SPDX-License-Identifier: Apache-2.0
"""An agent reports its endpoints' labels, and no endpoint gets a request before its policies apply."""

import asyncio
from collections import Counter

import aiohttp
import pytest

from gtm.model.report import ServiceReport
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.protocol import Put
from tests.integration.agent.stage import WEB, stage
from tests.integration.agent.test_closed_access import DENY_ADMIN, Scene
from tests.support.closed_access import accepted, resource
from tests.support.envoy import REPORTS_LOAD, Backend
from tests.support.skips import not_applicable

pytestmark = pytest.mark.integration

HOST = "web.shop.global"


def deny_admin(pod):
    return resource(
        "AuthorizationPolicy", f"shop/{pod}", DENY_ADMIN | {"selector": {"matchLabels": {"pod": pod}}}
    )


async def test_a_policy_that_precedes_its_endpoint_guards_it_from_the_first_request(tmp_path):
    async with stage(tmp_path) as made, made.manager() as manager, aiohttp.ClientSession() as session:
        scene, served = Scene(made, manager, session), Counter()
        guarded = [await Backend(f"guarded-{number}").start() for number in range(4)]
        ordinary = await Backend("ordinary").start()

        async def call_admin():
            while True:
                async with session.get(
                    f"http://127.0.0.1:{made.egress}/admin", headers={"host": HOST}
                ) as got:
                    served[(await got.json())["backend"] if got.status == 200 else got.status] += 1

        await scene.store(*(deny_admin(backend.name) for backend in guarded))
        try:
            async with made.agent(), made.envoy():
                await made.answered_by("b0", "b1")
                async with asyncio.TaskGroup() as group:
                    callers = [group.create_task(call_admin()) for _ in range(4)]
                    for backend in guarded[:-1]:
                        made.write_services([made.backends[0], backend])
                        await made.answered_by("b0", backend.name)
                        assert await scene.status("egress", HOST, "/admin") == 403
                        made.write_services([made.backends[0]])
                        await made.until(lambda: admits_admin(scene), "the policy selects no endpoint")

                    await manager.serve_nobody()
                    made.write_services([made.backends[0], guarded[-1], ordinary])
                    await made.until(lambda: manager.report().healthy == 3, "all endpoints are healthy")
                    await made.answered_by("b0", "ordinary")
                    for caller in callers:
                        caller.cancel()
        finally:
            await asyncio.gather(*(backend.close() for backend in (*guarded, ordinary)))
        assert served["b0"]
        assert served[403]
        assert served.keys() <= {"b0", "b1", "ordinary", 403}


async def admits_admin(scene):
    return await scene.status("egress", HOST, "/admin") == 200


@pytest.mark.skipif(not REPORTS_LOAD, reason=not_applicable("Envoy 1.36 reports no signals"))
async def test_only_a_policy_from_before_the_labels_opens_an_incident(tmp_path):
    async with stage(tmp_path) as made, made.manager() as manager, aiohttp.ClientSession() as session:
        scene = Scene(made, manager, session)
        made.write_services(made.backends[:1])
        await scene.store(deny_admin("b0"))
        await manager.store.commit((), [Put(keys.service_report("eu", WEB), encode(ServiceReport()))])

        def call():
            return scene.status("egress", HOST, "/admin")

        async with made.envoy():
            async with made.agent():
                await scene.until(lambda: scene.incidents, call)
                assert list(scene.incidents) == ["endpoint-labels/AuthorizationPolicy/shop/b0"]
                upgraded_at = manager.report().labels.unknown_until
            made.write_services(made.backends)
            async with made.agent():
                await made.until(lambda: manager.report().healthy == 2, "the next agent reports")
                assert manager.report().labels.unknown_until == upgraded_at
                await scene.store(accepted(deny_admin("b0"), "mixed-endpoints"))
                await scene.until(lambda: scene.denied and not scene.incidents, call)
