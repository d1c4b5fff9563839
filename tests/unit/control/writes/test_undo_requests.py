# SPDX-License-Identifier: Apache-2.0
"""Which changes can have `--undo-if-broken`."""

from types import SimpleNamespace

import pytest

from gtm.control.manager import ResourceFile, wait_for_revision
from gtm.control.writes.audit_store import last_change_revision
from gtm.control.writes.undo_requests import check_undo_request
from gtm.model.errors import GuardRefused
from gtm.model.report import GatewayStatus
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World
from gtm.policy.load import load_documents
from gtm.store import codec, keys
from gtm.store.fold import restore_world
from gtm.store.protocol import Put
from tests.support.fleet_api import memory_api
from tests.support.static_manager import StaticManager
from tests.unit.control.writes.test_rollback import WEB, service

CLUSTER = """apiVersion: gtm.internal/v1alpha1
kind: Cluster
metadata: {name: eu}
spec: {locality: {region: eu}, trustDomain: eu.example.org}
"""
DATABASE = """apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: db}
spec:
  ports: [{name: http, port: 80}]
  routing: {strategy: failover, order: [eu], singleActive: manual}
"""
WORLD = restore_world(
    World(), {keys.document(each.key): each for each in (service(80), *load_documents(DATABASE)[0])}
)


@pytest.mark.parametrize(("app", "is_accepted"), [("web", True), ("db", False)])
async def test_a_policy_is_rejected_only_if_it_affects_a_single_active_service(app, is_accepted):
    policy, _ = load_documents(
        "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\n"
        f"metadata: {{namespace: shop, name: deny}}\nspec: {{selector: {{matchLabels: {{app: {app}}}}}}}"
    )
    errors = await check_undo_request(StaticManager(), WORLD, policy, (), dry_run=True)
    assert (errors == []) == is_accepted


async def test_a_resource_from_the_file_of_gtm_up_is_rejected():
    node = SimpleNamespace(resource_file=lambda: ResourceFile("gtm.yaml", "state", frozenset({WEB})))
    with pytest.raises(GuardRefused, match=r"comes from gtm\.yaml"):
        await check_undo_request(node, WORLD, (), [WEB], dry_run=False)


async def test_the_response_says_at_once_what_the_managers_cannot_watch():
    records = {
        keys.heartbeat("eu"): WitnessHeartbeat(instance="eu", sequence=1),
        keys.gateway_status("eu", "gw"): GatewayStatus(connected=True, old_bootstrap=True),
    }
    async with memory_api(CLUSTER) as (client, backend):
        body = {"text": service(80).model_dump_json(by_alias=True, exclude_none=True), "undo_if_broken": True}
        (warning,) = (await client.post("documents", body | {"dry_run": True}))["undo_warnings"]
        assert "no gateway is connected" in warning
        puts = [Put(key, codec.encode(record)) for key, record in records.items()]
        await wait_for_revision(backend, (await backend.store.commit([], puts)).revision)
        for dry_run in (True, False):
            (warning,) = (await client.post("documents", body | {"dry_run": dry_run}))["undo_warnings"]
            assert "gateways in eu do not count failed calls" in warning
        await wait_for_revision(backend, await last_change_revision(backend.store))
        assert "watch nothing" in (await client.post("documents", body))["undo_warnings"][0]
