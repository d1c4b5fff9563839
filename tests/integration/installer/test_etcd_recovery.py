# SPDX-License-Identifier: Apache-2.0
"""Address changes, takeovers and rejoins, with real API servers, Helm releases and etcd members."""

import asyncio
import time
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import yaml
from prometheus_client import CollectorRegistry

from gtm.control.writes.transactions import Actor, write_documents
from gtm.installer.cluster import InstallError, cluster_clients
from gtm.installer.etcd.sites import open_site, root_config
from gtm.installer.etcd.survey import survey_members
from gtm.installer.fleet_file import FleetCluster, load_fleet_file
from gtm.installer.installation import FleetApplyOptions, FleetApplyStage, plan_installation
from gtm.installer.resources import cluster_resource
from gtm.installer.stages import run_stages
from gtm.model.errors import StoreUnavailable
from gtm.policy.load import load_documents
from gtm.store.etcd.store import EtcdStore
from gtm.store.protocol import Put
from gtm.takeover.member_state import open_client, world_of
from gtm.takeover.seed import read_snapshot
from gtm.takeover.takeover import plan_takeover, take_over
from tests.support.etcd_pods import etcd_pods
from tests.support.kubernetes import needs
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    needs("kube-apiserver", "kubectl", "helm"),
]
_INTERNAL = {"manager": {"etcd": {"member": {"service": {"annotations": {"internal": "true"}}}}}}


async def test_an_upgrade_stops_at_each_replaced_load_balancer_and_the_next_run_repairs_it(test_fleet):
    async with _installed(test_fleet, ["eu", "us"]) as fleet:
        us_address = fleet.nodes["us"].address
        with pytest.raises(InstallError, match="cluster eu: Service gtm-etcd lost the address"):
            await fleet.apply(values=_INTERNAL, wait_for_ready=False)
        assert fleet.nodes["us"].address == us_address
        with pytest.raises(InstallError, match="cluster us: Service gtm-etcd lost the address"):
            await fleet.apply(values=_INTERNAL)
        await fleet.apply(values=_INTERNAL)
        await fleet.require_one_store()

        await fleet.nodes["us"].block_load_balancer()
        with pytest.raises(InstallError, match="cluster eu cannot reach the etcd member of us"):
            await fleet.apply(timeout_s=10)
        assert (
            "internal" in (await test_fleet.objects("eu", "services"))["gtm-etcd"]["metadata"]["annotations"]
        )


async def test_a_single_member_moves_and_the_standby_gains_a_member(test_fleet):
    async with _installed(test_fleet, ["eu", "us"], without_member="us") as fleet:
        await fleet.nodes["eu"].replace_load_balancer()
        await fleet.apply()
        await fleet.require_one_store()


async def test_etcd_recovers_after_all_members_lost_their_addresses(test_fleet):
    async with _installed(test_fleet, ["eu", "us"]) as fleet:
        assert await fleet.get("us", "test/first") == b"kept"
        for node in fleet.nodes.values():
            await node.replace_load_balancer()

        async def has_no_leader():
            survey = await survey_members(cluster_clients(fleet.file))
            return not any(view.has_leader for view in survey.views.values())

        await until_answered(has_no_leader)
        await fleet.apply()
        await fleet.require_one_store()
        assert not await fleet.forced_down("eu")


async def test_the_standby_takes_over_and_the_primary_rejoins(test_fleet):
    async with _installed(test_fleet, ["eu", "us"]) as fleet:
        await fleet.nodes["eu"].lose()
        await fleet.take_over("us")
        assert await fleet.forced_down("us") == {"eu"}
        for plural in ("statefulsets", "pods"):
            assert "force-new-cluster" not in str(await test_fleet.objects("us", plural))
        await fleet.inspect(names=["us"], forgotten_clusters=frozenset({"eu"}))

        fleet.nodes["eu"].come_back()
        await fleet.apply()
        await fleet.require_one_store()
        assert await fleet.forced_down("eu") == {"eu"}
        assert list(fleet.nodes["eu"].volume.glob("data/set-aside-*/member/snap/db"))


async def test_interrupted_runs_never_prefer_a_superseded_quorum(test_fleet):
    async with _installed(test_fleet, ["eu", "us", "ap"]) as fleet:
        assert not await fleet.forced_down("us")
        for name in ("eu", "ap"):
            await fleet.nodes[name].lose()
        fleet.interrupt_at = "opening the etcd member"
        with pytest.raises(InterruptedError):
            await fleet.take_over("us")
        for name in ("eu", "ap"):
            fleet.nodes[name].come_back()
        await fleet.register("eu", "too-late")

        fleet.interrupt_at = "eu: moving any old data"
        with pytest.raises(InterruptedError):
            await fleet.apply()
        await test_fleet.request("eu", "DELETE", "statefulsets/gtm-etcd")  # As gtm 0.4 did next.
        await fleet.apply()
        await fleet.require_one_store()
        assert await fleet.forced_down("ap") == {"eu", "ap"}
        (lost_change,) = (line for line in fleet.output if "eu: lost change" in line)
        assert "register too-late" in lost_change


async def test_a_site_without_its_disk_takes_over_from_a_snapshot(test_fleet, tmp_path):
    async with _installed(test_fleet, ["eu", "us"]) as fleet:
        async with open_site(fleet.file, "eu", print) as site, open_client(site.host) as client:
            await client.save_snapshot(tmp_path / "snapshot.db")
        for node in fleet.nodes.values():
            await node.lose()
        fleet.nodes["us"].come_back(with_disk=False)
        await fleet.take_over("us", tmp_path / "snapshot.db")
        assert await fleet.get("us", "test/first") == b"kept"
        assert await fleet.forced_down("us") == {"eu"}


class _Fleet:
    """No manager runs, so the installer ignores incidents and stops after the control plane."""

    def __init__(self, test_fleet, nodes):
        self._test_fleet, self.nodes = test_fleet, nodes
        self.output, self.interrupt_at = [], None

    async def inspect(
        self, *, names=None, values=None, without_member="", tie_breaker=None, down=None, **flags
    ):
        path = self._test_fleet.write(names or self.nodes, values=values or {}, tie_breaker=tie_breaker)
        content = yaml.safe_load(path.read_text())
        for cluster in content["clusters"]:
            cluster["etcd_member"] = cluster["name"] != without_member
        path.write_text(yaml.safe_dump(content))
        self.file = load_fleet_file(path)
        defaults = {"timeout_s": 120, "force": True, "stop_after": FleetApplyStage.CONTROL_PLANE}
        options = FleetApplyOptions(**defaults | flags)
        return await plan_installation(self.file, options, None, self.report, down)

    async def apply(self, **arguments):
        await run_stages(await self.inspect(**arguments))

    def report(self, line):
        print(time.strftime("%X"), line, flush=True)
        self.output.append(line)
        if self.interrupt_at and self.interrupt_at in line:
            self.interrupt_at = None
            raise InterruptedError

    async def take_over(self, name, snapshot=None):
        async with open_site(self.file, name, self.report) as site:
            plan = await plan_takeover(site, snapshot and read_snapshot(snapshot, site.prefix))
            await take_over(site, plan, Actor(name="alice", reason="disaster"), self.report)

    async def register(self, name, cluster):
        """Write a Cluster and its audit record at the member `name`."""
        spec = FleetCluster(name=cluster, region=cluster, context=cluster)
        resources, _ = load_documents(yaml.safe_dump(cluster_resource(self.file, spec, "active")))

        async def write(store):
            actor = Actor(name="bob", reason=f"register {cluster}")
            await write_documents(store, world_of(await store.list()), resources, [], actor, "apply")

        await self.call(name, write)

    async def forced_down(self, name):
        world = world_of(await self.call(name, lambda store: store.list()))
        return {override.cluster for override in world.overrides.values()}

    async def call(self, name, request):
        """Send a request to one member, through its load balancer."""
        results = []

        async def succeeds():
            try:
                results.append(await request(store))
            except StoreUnavailable as error:
                print(name, error)
            return bool(results)

        (cluster,) = (cluster for cluster in cluster_clients(self.file) if cluster.name == name)
        async with root_config(cluster) as config:
            store = EtcdStore(replace(config, endpoints=(self.nodes[name].endpoint,)), CollectorRegistry())
            try:
                await until_answered(succeeds)
            finally:
                await store.close()
        return results[0]

    async def put(self, name, key, value):
        await self.call(name, lambda store: store.commit([], [Put(key, value)]))

    async def get(self, name, key):
        listing = await self.call(name, lambda store: store.list(key))
        return listing.entries[0].value if listing.entries else None

    async def require_one_store(self):
        token = str(len(self.output)).encode()
        await self.put("us", "test/latest", token)
        for name in self.nodes:
            assert [await self.get(name, key) for key in ("test/first", "test/latest")] == [b"kept", token]
            settings = (await self._test_fleet.objects(name, "configmaps"))["edge-agent"]["data"][
                "agent.yaml"
            ]
            endpoints = yaml.safe_load(settings)["etcd"]["endpoints"]
            assert set(endpoints) == {node.endpoint for node in self.nodes.values()}


@asynccontextmanager
async def _installed(test_fleet, names, spare=(), **arguments):
    async with etcd_pods(test_fleet, [*names, *spare]) as nodes, asyncio.TaskGroup() as tasks:

        async def before_ready(name, _manifest):
            await nodes[name].sync()

        reporter = tasks.create_task(
            test_fleet.report_readiness(nodes, before_ready, except_service="gtm-etcd")
        )
        fleet = _Fleet(test_fleet, nodes)
        await fleet.apply(names=names, wait_for_ready=False, stop_after=None, **arguments)
        await fleet.put("eu", "test/first", b"kept")
        for name in names:
            await fleet.register("eu", name)
        yield fleet
        reporter.cancel()
