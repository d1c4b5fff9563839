# SPDX-License-Identifier: Apache-2.0
"""`Ready`, `Stalled` and `observedGeneration`, through the real API, and as Argo CD's script reads them."""

import asyncio

import pytest
import yaml

from gtm.api.client import ApiUnreachable
from gtm.runtime.waiting import cancel_and_wait
from gtm.sync import controller
from gtm.sync.controller import GTM_API_GROUP, SyncController, watched_kinds
from gtm.sync.reconcile import IN_EFFECT
from gtm.sync.rollouts import render_rollout_status
from gtm.sync.status import render_stale_status, render_status
from tests.support import argocd
from tests.support.fleet_api import memory_api
from tests.support.waiting import until
from tests.unit.sync import test_undone_versions as undone

pytestmark = argocd.needs_lua
HEALTHY, PROGRESSING, DEGRADED = "Healthy", "Progressing", "Degraded"
OWN_KINDS = [kind.name for kind in watched_kinds() if kind.group == GTM_API_GROUP]


class Cluster(undone.Cluster):
    """Keeps each object's status through its edits."""

    def __init__(self, name):
        super().__init__(name)
        self.history = []

    def set(self, name, *arguments, **spec):
        status = self.objects.get(name, {}).get("status", {"observedGeneration": -1})
        super().set(name, *arguments, **spec)
        self.objects[name]["status"] = status

    async def patch_status(self, place, tree, status):
        self.objects[tree["metadata"]["name"]]["status"] = status
        self.history.append((tree["metadata"]["name"], *verdict({**tree, "status": status})))


def verdict(manifest):
    conditions = {each["type"]: each for each in manifest["status"].get("conditions", ())}
    return argocd.health(manifest)[0], conditions.get("Ready", {}).get("reason")


async def settle(fleet, cluster, name, *expected):
    task = asyncio.create_task(SyncController(cluster, fleet.client, cluster.name, "test").run())
    try:
        await until(lambda: task.done() or verdict(cluster.objects[name]) == expected)
        assert not task.done(), task.exception()
    finally:
        await cancel_and_wait(task)
    await fleet._catch_up()


@pytest.fixture
async def fleet():
    async with memory_api(f"{undone.MANIFEST}---\n{undone.ZONE.replace('[shop]', '[blog]')}") as (
        client,
        backend,
    ):
        fleet = undone.Fleet(client, backend)
        fleet.eu, fleet.us = Cluster("eu"), Cluster("us")
        yield fleet


@pytest.mark.parametrize(
    ("port", "spec", "expected"),
    [
        (80, {}, (HEALTHY, "Accepted")),
        (80, {"mode": "observe"}, (HEALTHY, "Accepted")),
        (80, {"hosts": ["www.example.net"]}, (HEALTHY, "Accepted")),
        (0, {}, (DEGRADED, "Invalid")),
        (80, {"hosts": ["www.example.com"]}, (PROGRESSING, "NotAllowed")),
    ],
)
async def test_a_service_without_endpoints_is_ready_unless_it_is_invalid_or_forbidden(
    fleet, port, spec, expected
):
    fleet.eu.set("web", port, **spec)
    assert verdict(fleet.eu.objects["web"]) == (PROGRESSING, None)
    await settle(fleet, fleet.eu, "web", *expected)
    assert {entry[1:] for entry in fleet.eu.history} <= {expected, (PROGRESSING, "Applying")}
    fleet.eu.set("web", 81)
    assert verdict(fleet.eu.objects["web"])[0] == PROGRESSING
    await settle(fleet, fleet.eu, "web", HEALTHY, "Accepted")


@pytest.mark.parametrize("is_zone_synced", [False, True])
async def test_a_forbidden_host_waits_for_its_zone_before_it_stalls(fleet, monkeypatch, is_zone_synced):
    fleet.eu.set("web", 80, hosts=["www.example.com"])
    monkeypatch.setattr(controller, "_now", lambda: "2026-01-01T00:00:00Z")
    await settle(fleet, fleet.eu, "web", PROGRESSING, "NotAllowed")
    if is_zone_synced:
        await fleet.client.post("documents", {"text": undone.ZONE})
        await fleet._catch_up()
    monkeypatch.setattr(controller, "_now", lambda: "2026-01-01T00:02:00Z")
    await settle(
        fleet, fleet.eu, "web", *((HEALTHY, "Accepted") if is_zone_synced else (DEGRADED, "NotAllowed"))
    )
    assert any(entry[1] == DEGRADED for entry in fleet.eu.history) != is_zone_synced


async def test_a_service_is_not_ready_before_the_manager_has_checked_its_hosts(fleet, monkeypatch):
    responses = {path: await fleet.client.get(path) for path in ("documents", "shares", "clusters")}

    async def lagging(path):
        return responses[path]

    fleet.eu.set("web", 80)
    with monkeypatch.context() as patch:
        patch.setattr(fleet.client, "get", lagging)
        task = asyncio.create_task(SyncController(fleet.eu, fleet.client, "eu", "test").run())
        await until(lambda: bool(fleet.eu.history))
        await cancel_and_wait(task)
    assert fleet.eu.history[0] == ("web", PROGRESSING, "Applying")


async def test_a_conflict_between_copies_is_ready_but_one_with_gtm_apply_is_not(fleet):
    fleet.eu.set("web", 80)
    await settle(fleet, fleet.eu, "web", HEALTHY, "Accepted")
    fleet.us.set("web", 81)
    await settle(fleet, fleet.us, "web", HEALTHY, "Conflict")
    applied = {
        "apiVersion": "gtm.internal/v1alpha1",
        "kind": "GlobalService",
        "spec": fleet.eu.objects["web"]["spec"],
    }
    await fleet.client.post(
        "documents", {"text": yaml.safe_dump(applied | {"metadata": {"namespace": "shop", "name": "web"}})}
    )
    await settle(fleet, fleet.us, "web", DEGRADED, "Conflict")


async def test_an_undone_version_is_not_ready_even_in_a_cluster_that_never_had_another(fleet):
    for port in (80, 81):
        fleet.eu.set("web", port)
        await settle(fleet, fleet.eu, "web", HEALTHY, "Accepted")
    await fleet.roll_back(len(await fleet.client.get("audit")))
    fleet.us.set("web", 81)
    for cluster in (fleet.eu, fleet.us):
        await settle(fleet, cluster, "web", DEGRADED, "Refused")
        assert "rejected until it changes in Git" in argocd.health(cluster.objects["web"])[1]


async def test_without_managers_accepted_objects_are_stale_and_changed_ones_wait(fleet, monkeypatch):
    async def unreachable(*_):
        raise ApiUnreachable("no manager is reachable")

    for name in ("changed", "broken", "same"):
        fleet.eu.set(name, 80)
    fleet.eu.set("forbidden", 80, hosts=["www.example.com"])
    await settle(fleet, fleet.eu, "forbidden", PROGRESSING, "NotAllowed")
    fleet.eu.set("changed", 81)
    fleet.eu.set("broken", 0)
    fleet.eu.set("new", 80)
    with monkeypatch.context() as patch:
        patch.setattr(fleet.client, "get", unreachable)
        patch.setattr(controller, "_STALE_AFTER_S", 0.0)
        await settle(fleet, fleet.eu, "new", PROGRESSING, "Waiting")
    assert {name: verdict(each) for name, each in fleet.eu.objects.items()} == {
        "same": (HEALTHY, "Stale"),
        "changed": (PROGRESSING, "Waiting"),
        "new": (PROGRESSING, "Waiting"),
        "broken": (DEGRADED, "Invalid"),
        "forbidden": (PROGRESSING, "NotAllowed"),
    }
    await settle(fleet, fleet.eu, "new", HEALTHY, "Accepted")
    assert verdict(fleet.eu.objects["same"]) == (HEALTHY, "Accepted")


@pytest.mark.parametrize("kind", OWN_KINDS)
@pytest.mark.parametrize("is_from_older_release", [False, True])
def test_every_kind_stays_ready_when_stale_and_its_status_then_rests(kind, is_from_older_release):
    manifest = {"kind": kind, "metadata": {"name": "web", "generation": 3}}
    manifest["status"] = (
        render_rollout_status(manifest, IN_EFFECT, {}, start_error="", findings=(), now_timestamp="1")
        if kind == "Rollout"
        else render_status(manifest, IN_EFFECT, {}, "1")
    )
    assert verdict(manifest) == (HEALTHY, "Accepted")
    if is_from_older_release:
        manifest["status"] = {"conditions": manifest["status"]["conditions"][:1]}
    manifest["status"] = render_stale_status(manifest, "2")
    assert verdict(manifest) == (HEALTHY, "Stale")
    assert render_stale_status(manifest, "3") == manifest["status"]


def test_the_config_map_has_the_script_for_every_kind():
    script = (argocd.DIRECTORY / "health.lua").read_text()
    assert yaml.safe_load((argocd.DIRECTORY / "argocd-cm.yaml").read_text())["data"] == {
        f"resource.customizations.health.gtm.internal_{kind}": script for kind in OWN_KINDS
    }
