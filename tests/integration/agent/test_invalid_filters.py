# SPDX-License-Identifier: Apache-2.0
"""A stored invalid EnvoyFilter stops no other change, with a real manager, agent and Envoy."""

import shutil
from contextlib import AsyncExitStack
from functools import partial

import aiohttp
import pytest

from gtm.model.process_alert import AlertKind
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.protocol import Delete, Put
from tests.integration.agent.stage import stage
from tests.integration.manager.stage import Stage as ManagerStage
from tests.integration.manager.stage import running
from tests.support.envoy import eventually
from tests.support.etcd import patient_store
from tests.support.gateway_world import drain, policy_document, service_document
from tests.support.invalid_filters import INVALID_FILTERS

pytestmark = [pytest.mark.integration, pytest.mark.timeout(600)]

DENY = policy_document("""apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: pay, name: deny}
spec: {action: DENY, rules: [{}]}""")


def put(document):
    return Put(keys.document(document.key), encode(document))


RESTRICT = [put(DENY), Put(keys.override("drain"), encode(drain("eu", step=1.0)))]
LIFT = [Delete(each.key) for each in RESTRICT]


async def status_of(port, host, path="/"):
    try:
        async with (
            aiohttp.ClientSession() as session,
            session.get(f"http://127.0.0.1:{port}{path}", headers={"host": host}) as response,
        ):
            return response.status
    except aiohttp.ClientError:
        return 0


async def is_drained(admin):
    """Whether Envoy's active listeners have the filter chains of a drained cluster."""
    url = f"http://{admin}/config_dump?resource=dynamic_listeners&mask=active_state"
    try:
        async with aiohttp.ClientSession() as session, session.get(url) as response:
            return '"name": "drained' in await response.text()
    except aiohttp.ClientError:
        return None


async def is_asked_to_leave(session, port):
    async with session.get(f"http://127.0.0.1:{port}/", headers={"host": "shop.example.com"}) as response:
        await response.read()
        return response.headers.get("connection") == "close"


async def test_a_drain_and_a_policy_take_effect_beside_each_invalid_filter_also_after_a_restart(tmp_path):
    async with AsyncExitStack() as stack:
        eu = await stack.enter_async_context(stage(tmp_path))
        store = patient_store(eu.etcd.endpoints)
        stack.push_async_callback(store.close)
        node = ManagerStage(eu.etcd, eu.pki, tmp_path, store).node(
            "m1", dns=None, state_dir=str(manager_state := tmp_path / "manager")
        )
        endpoints = [{"address": each.address, "port": each.port} for each in eu.backends]
        eu.further.append({"namespace": "pay", "name": "web", "port": 80, "endpoints": endpoints})
        eu.manager_port = int(node.xds.rpartition(":")[2])
        eu.write_config()
        services = [service_document(f"{team}/web", [f"{team}.example.com"]) for team in ("shop", "pay")]
        await store.commit((), list(map(put, services)))

        async def come_to(what, *, is_restricted, shop=200, path="/"):
            async def reached():
                return (shop, 403 if is_restricted else 200, is_restricted) == (
                    await status_of(eu.public, "shop.example.com", path),
                    await status_of(eu.public, "pay.example.com"),
                    await is_drained(eu.admin),
                )

            await eventually(reached, what)

        async with (
            running(node) as manager,
            eu.agent(),
            eu.envoy(arguments=("--drain-strategy", "immediate")),
        ):
            for error, invalid in INVALID_FILTERS.items():
                await store.commit((), LIFT)
                await come_to(f"before {error}", is_restricted=False)
                async with aiohttp.ClientSession() as client:
                    assert not await is_asked_to_leave(client, eu.public)
                    await store.commit((), [put(invalid), *RESTRICT])
                    await come_to(error, is_restricted=True)
                    await eventually(partial(is_asked_to_leave, client, eu.public), "the client leaves")
                assert any(error in finding for finding in manager.findings())

        for state in (manager_state, tmp_path / "state"):
            shutil.rmtree(state, ignore_errors=True)
        async with running(node) as manager, eu.agent(), eu.envoy():
            await come_to("every process has restarted without its state", is_restricted=True)
            await store.commit((), LIFT)
            await come_to("only the invalid route fails", is_restricted=False, shop=503, path="/legacy")
            await store.commit((), RESTRICT)
            await come_to("a change after the restart", is_restricted=True)
            outages = [each for each in manager.faults() if each.kind is AlertKind.OUTAGE]
            assert [each.subject for each in outages] == ["EnvoyFilter/shop/route"]
