# SPDX-License-Identifier: Apache-2.0
"""The registered servers of a VM that `gtm site` removes. The manager is real, and the roster is not."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest
import yaml
from msgspec.structs import replace

from gtm.model.sync_record import SOURCE
from gtm.renewal.signer.roster import Member, MemberState, Role, Roster
from gtm.site import remove
from gtm.site.layout import Layout
from gtm.store import keys
from tests.integration.manager.stage import running
from tests.integration.manager.test_servers import put, report_health
from tests.support.records import heartbeat

pytestmark = pytest.mark.integration
EU = Member(name="eu", site="eu", role=Role.CONTROL, address="192.0.2.1", state=MemberState.ACTIVE)
US = Member(name="us", site="us", role=Role.GATEWAY, address="192.0.2.2", state=MemberState.ACTIVE)


def servers(name, *clusters, annotations=()):
    endpoints = [
        {"cluster": cluster, "address": f"10.0.0.{number}", "port": 9000}
        for number, cluster in enumerate(clusters, 1)
    ]
    metadata = {"namespace": "shop", "name": name, "annotations": dict(annotations)}
    head = {"apiVersion": "gtm.internal/v1alpha1", "kind": "Servers"}
    return head | {"metadata": metadata, "spec": {"endpoints": endpoints}}


async def test_a_removal_deletes_the_vms_servers_and_a_replacement_keeps_them(stage, monkeypatch):
    node, layout = stage.node("m1", dns=None), Layout(stage.root)
    roster = Roster("control.example.com").with_records(EU, US)
    fleet = SimpleNamespace(etcd={"eu": None}, running_processes=[])
    for name, replacement in {
        "_read_roster": AsyncMock(return_value=(roster, EU)),
        "_open_fleet": lambda *_: nullcontext(fleet),
        "_revoke": AsyncMock(return_value=False),
        "_write_tombstone": lambda *_: roster,
        "open_client": lambda _: nullcontext(MagicMock()),
        "operator_client": lambda _: stage.client(node),
    }.items():
        monkeypatch.setattr(remove, name, replacement)
    monkeypatch.setattr(remove.registration, "reconcile_etcd_users", AsyncMock())
    for name in ("eu", "us"):
        await put(stage, keys.heartbeat(name), replace(heartbeat(), wall_time_s=0.0, version=""))

    async def clusters_by_service():
        return {
            each["metadata"]["name"]: [server["cluster"] for server in each["spec"].get("endpoints", ())]
            for each in await client.get("documents", kind="Servers")
        }

    async with running(node), stage.client(node) as client:
        await stage.settled(node)
        synced = servers("git", "us", annotations={SOURCE: "hub"})
        resources = [servers("web", "us", "eu", "us"), servers("db", "us"), synced]
        await client.post("documents", {"text": yaml.safe_dump_all(resources)})
        await report_health(stage, node, "us", 2)
        before = await clusters_by_service()
        await remove.remove_for_replacement(layout, "us", print)
        assert await clusters_by_service() == before

        request = remove.RemovalRequest(name="us", track_drain=None, is_lost=True, force=True)
        for _ in range(2):
            steps = await remove.remove_vm(layout, request, print)
            assert await clusters_by_service() == {"web": ["eu"], "db": [], "git": ["us"]}
            assert ["Servers shop/git" in step for step in steps] == [True]
