# SPDX-License-Identifier: Apache-2.0
"""During an upgrade, the agent's Service keeps its endpoint, and new gateways wait for the new agents."""

import asyncio
from contextlib import suppress

import pytest
import pytest_asyncio

from gtm.installer.cluster import InstallError, cluster_clients
from gtm.installer.fleet_file import load_fleet_file
from gtm.installer.installation import FleetApplyOptions, Installation
from gtm.installer.releases import AGENT
from gtm.installer.state import read_state
from gtm.installer.upgrade import _label_only_agent, upgrade_release
from gtm_agent.kubernetes.leader_election import LEADER_LABEL
from tests.support.kubernetes import needs
from tests.support.waiting import until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    needs("kube-apiserver", "kubectl", "helm"),
]


async def test_only_an_agent_without_an_election_is_labelled(test_fleet):
    (cluster,) = cluster_clients(load_fleet_file(test_fleet.write(["eu"])))

    async def labelled_pods():
        await _label_only_agent(cluster)
        pods = await cluster.list_objects("pods", f"--selector={LEADER_LABEL}=true")
        return [pod["metadata"]["name"] for pod in pods]

    await cluster.kubectl("create", "namespace", cluster.namespace)
    await cluster.kubectl("create", "serviceaccount", "default")
    await cluster.kubectl("run", "first", "--image=agent", "--labels=app=edge-agent")
    assert await labelled_pods() == []

    await cluster.kubectl("create", "service", "clusterip", "edge-agent", "--tcp=18001")
    assert await labelled_pods() == ["first"]

    await cluster.kubectl("set", "selector", "service/edge-agent", f"app=edge-agent,{LEADER_LABEL}=true")
    await cluster.kubectl("run", "standby", "--image=agent", "--labels=app=edge-agent")
    assert await labelled_pods() == ["first"]


class AgentRelease:
    """Upgrades the agent chart of eu with `--force`, which needs no manager."""

    def __init__(self, test_fleet):
        self._test_fleet = test_fleet
        self.output = []
        (self.cluster,) = cluster_clients(load_fleet_file(test_fleet.write(["eu"])))

    async def installation(self, tag, timeout_s=120, values=None):
        path = self._test_fleet.write(["eu"], images={"tag": tag}, values={"agent": values or {}})
        return Installation(
            fleet=load_fleet_file(path),
            options=FleetApplyOptions(timeout_s=timeout_s, force=True),
            api=None,
            progress=self.output.append,
            plan=None,
            state_by_cluster={"eu": await read_state(self.cluster)},
            pending_removals=[],
        )

    async def gateway(self):
        return await self._test_fleet.request("eu", "GET", "deployments/edge-gateway")

    async def is_paused(self):
        return (await self.gateway())["spec"].get("paused", False)

    async def upgrade(self, tag, values=None):
        """Return whether the gateways' rollout was paused just before the new agents became ready."""
        paused = []
        installation = await self.installation(tag, values=values)

        async def before_ready(_cluster, manifest):
            if manifest["metadata"]["name"] == "edge-agent":
                paused.append(await self.is_paused())

        async with asyncio.TaskGroup() as tasks:
            upgrade = tasks.create_task(upgrade_release(installation, self.cluster, AGENT))
            await until(lambda: installation.is_current(self.cluster, AGENT), 120)
            reporter = tasks.create_task(self._test_fleet.report_readiness(["eu"], before_ready))
            await upgrade
            reporter.cancel()
        return paused[-1]

    async def interrupt_upgrade(self, tag):
        """Cancel an upgrade after Helm has finished. Return the gateways' Deployment from just before."""
        installation = await self.installation(tag)
        upgrade = asyncio.create_task(upgrade_release(installation, self.cluster, AGENT))
        await until(lambda: upgrade.done() or installation.is_current(self.cluster, AGENT), 120)
        gateway = await self.gateway()
        upgrade.cancel()
        with suppress(asyncio.CancelledError):
            await upgrade
        return gateway


@pytest_asyncio.fixture(loop_scope="package")
async def release(test_fleet):
    release = AgentRelease(test_fleet)
    await release.cluster.kubectl("create", "namespace", release.cluster.namespace)
    await (await release.installation("1")).install(release.cluster, AGENT)
    await release.upgrade("1")
    return release


async def test_gateways_wait_for_new_agents_unless_the_agents_need_new_gateways(release):
    assert await release.upgrade("2")
    assert not await release.is_paused()
    assert not [line for line in release.output if "without waiting" in line]
    assert not await release.upgrade("3", {"gateway": {"ports": {"ingress": 16443}}})


async def test_a_failed_upgrade_resumes_the_gateways_and_its_repair_does_not_pause_them(release):
    with pytest.raises(InstallError, match="not ready: edge-agent"):
        await upgrade_release(await release.installation("2", timeout_s=0), release.cluster, AGENT)
    assert "without waiting" in release.output[-1]
    assert not await release.is_paused()
    assert not await release.upgrade("1")


async def test_an_interrupted_or_killed_upgrade_leaves_no_rollout_paused(release, test_fleet):
    gateway = await release.interrupt_upgrade("2")
    assert gateway["spec"].get("paused")
    assert not await release.is_paused()

    left_by_kill = {"metadata": {"annotations": gateway["metadata"]["annotations"]}, "spec": {"paused": True}}
    await test_fleet.request("eu", "PATCH", "deployments/edge-gateway", left_by_kill)
    with pytest.raises(InstallError, match="not ready: edge-agent"):
        await (await release.installation("2", timeout_s=0)).wait_until_ready(release.cluster, AGENT)
    assert await release.upgrade("2")
    assert not await release.is_paused()


async def test_an_upgrade_keeps_and_reports_an_operators_pause(release):
    await release.cluster.kubectl("rollout", "pause", "deployment/edge-gateway")
    with pytest.raises(InstallError, match=r"a rollout is paused: .* rollout resume deployment/edge-gateway"):
        await upgrade_release(await release.installation("2", timeout_s=0), release.cluster, AGENT)
    await release.upgrade("2")
    await release.upgrade("3")
    assert await release.is_paused()
