# SPDX-License-Identifier: Apache-2.0
"""Takeovers and rejoins without a Helm release, while a controller keeps restoring the StatefulSets."""

import asyncio
from contextlib import asynccontextmanager

import pytest
import yaml

from gtm.installer.cluster import InstallError, cluster_clients
from gtm.installer.discovery.contexts import discover_fleet
from gtm.installer.etcd.sites import open_site
from gtm.installer.fleet_file import load_fleet_file
from gtm.takeover.rejoin import plan_rejoin, rejoin
from tests.integration.installer.test_etcd_recovery import _Fleet
from tests.support.etcd_pods import etcd_pods
from tests.support.kubernetes import needs
from tests.support.waiting import until, until_answered
from tests.upgrade.release import CURRENT, old_release

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    needs("kube-apiserver", "kubectl", "helm"),
]


async def test_both_sites_take_over_in_turn_with_the_previous_charts_and_no_registry(test_fleet):
    async with _synced(test_fleet, old_release()) as fleet:
        eu, us = fleet.nodes.values()
        eu.has_registry = us.has_registry = False
        await eu.lose()
        found, _ = await discover_fleet(
            "us", test_fleet.planes["us"].kubeconfig(), test_fleet.namespace, None
        )
        assert (found.domain, [site.name for site in found.clusters]) == ("gtm.test", ["us"])
        fleet.interrupt_at = "opening the etcd member"
        with pytest.raises(InterruptedError):
            await fleet.take_over("us")
        await _require_untouched_stateful_set(test_fleet, "us")
        await until(lambda: "invalid datadir" in us.log("gtm-etcd-0"))
        await fleet.take_over("us")
        await fleet.put("us", "test/second", b"kept")

        eu.come_back()
        await _rejoin(fleet, "eu")
        assert await fleet.get("eu", "test/second") == b"kept"
        await us.lose()
        await fleet.take_over("eu")
        assert [await fleet.get("eu", key) for key in ("test/first", "test/second")] == [b"kept", b"kept"]
        assert "us" in await fleet.forced_down("eu")
        await _require_untouched_stateful_set(test_fleet, "eu")


async def test_a_takeover_moves_from_a_dead_node_to_a_full_one_and_an_interrupted_rejoin_keeps_the_quorum(
    test_fleet,
):
    async with _synced(test_fleet) as fleet:
        eu, us = fleet.nodes.values()
        await eu.lose()
        await us.lose_machine()
        us.is_full = True
        await fleet.take_over("us")
        assert await fleet.get("us", "test/first") == b"kept"

        eu.come_back()
        # The learner has caught up at this point.
        with (
            eu.failing_kubectl("gtm-etcd-joining --grace-period"),
            pytest.raises(InstallError, match="connection lost"),
        ):
            await _rejoin(fleet, "eu")
        await fleet.put("us", "test/second", b"kept")
        await _rejoin(fleet, "eu")
        assert await fleet.get("eu", "test/second") == b"kept"


async def test_a_member_stays_usable_if_it_could_not_be_stopped(test_fleet):
    async with _synced(test_fleet) as fleet, open_site(fleet.file, "us", fleet.report) as site:
        us = fleet.nodes["us"]
        us.has_registry = False
        us.images.clear()
        with pytest.raises(InstallError, match="Load the image on node"):
            await site.host.isolate()
        await fleet.put("us", "test/second", b"kept")

        us.has_registry = True
        with (
            us.failing_kubectl("gtm-etcd-0 --grace-period"),
            pytest.raises(InstallError, match="connection lost"),
        ):
            await site.host.isolate()
        await site.host.cluster.kubectl("delete", "pod", "gtm-etcd-0")
        assert await fleet.get("us", "test/second") == b"kept"


async def _rejoin(fleet, name):
    async with open_site(fleet.file, name, fleet.report) as site:
        await rejoin(site, await plan_rejoin(site), fleet.report)


async def _require_untouched_stateful_set(test_fleet, name):
    assert (await test_fleet.objects(name, "statefulsets"))["gtm-etcd"]["metadata"]["generation"] == 1


@asynccontextmanager
async def _synced(test_fleet, release=CURRENT):
    directory, desired, finished = test_fleet.directory / "rendered", {}, asyncio.Event()

    async def reconcile():
        await test_fleet.assign_addresses(["eu", "us"], except_service="gtm-etcd")
        for name, spec in list(desired.items()):
            await test_fleet.request(name, "PATCH", "statefulsets/gtm-etcd", {"spec": spec})
        return finished.is_set()

    async with etcd_pods(test_fleet, ["eu", "us"]) as nodes, asyncio.TaskGroup() as tasks:
        tasks.create_task(until_answered(reconcile, deadline_s=3600, pause_s=0.5))
        fleet = _Fleet(test_fleet, nodes)
        path = test_fleet.write(nodes)
        fleet.file = load_fleet_file(path)
        for flag in ("--stop-after=identities", f"--render={directory}"):
            await release.gtm("fleet", "apply", f"--file={path}", flag)
        for cluster in cluster_clients(fleet.file):
            await cluster.kubectl("delete", "secrets", "--selector=owner=helm")
            manifests = await cluster.helm(
                *("template", "gtm", f"{directory}/charts/gtm-manager", "--kube-version=1.24.0"),
                f"--values={directory}/clusters/{cluster.name}/gtm-values.yaml",
            )
            await cluster.apply(*filter(None, yaml.safe_load_all(manifests)))
            desired[cluster.name] = (await cluster.get("statefulset", "gtm-etcd"))["spec"]
        await fleet.put("eu", "test/first", b"kept")
        for name in nodes:
            await fleet.register("eu", name)
        yield fleet
        finished.set()
