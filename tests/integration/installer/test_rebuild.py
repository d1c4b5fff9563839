# SPDX-License-Identifier: Apache-2.0
"""Rebuilds and removes clusters with the real commands, API servers, etcd members, Jobs and one manager.

The API server of ap stands in for the new cluster eu.
"""

import asyncio
import base64
import re
import shlex
from contextlib import AsyncExitStack, asynccontextmanager

import grpc.aio
import pytest
import yaml
from etcd3 import etcdrpc

from gtm.identity.svid import SECRET_NAMES, SVID_FILE_NAMES
from gtm.installer.cluster import cluster_clients
from gtm.installer.etcd.survey import survey_members
from gtm.installer.etcd_members import member_channel
from gtm.installer.fleet_file import load_fleet_file
from gtm.manager.settings import ManagerSettings
from gtm.model.ledger import ClusterLedger, HeartbeatLoss, Withdrawal
from gtm.model.single_active import ActiveRecord
from gtm.settings.load import load_settings
from gtm.store import codec, keys
from tests.integration.installer.test_etcd_recovery import _Fleet
from tests.integration.manager.stage import Node, running
from tests.support.command import Command
from tests.support.etcd_pods import etcd_pods
from tests.support.kubernetes import needs
from tests.support.ports import free_port
from tests.support.records import report
from tests.support.single_active_fleet import DB, tcp_fleet
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    pytest.mark.timeout(1800),
    needs("kube-apiserver", "kubectl", "helm"),
]
_PREPARE = "--stop-after=identities"
_INSTALL = ("--force", "--skip-verify")
"""No agent, gateway or DNS node runs."""


async def test_a_cluster_under_git_is_rebuilt_after_a_takeover_and_then_removed(test_fleet):
    async with _sites(test_fleet, eu="eu", us="us") as sites:
        await sites.install_from_git()
        old_agent = await sites.identity("eu", "edge-control")
        assert await sites.can_write(old_agent)
        await sites.nodes["eu"].lose()
        sites.write(us="us")
        assert "gtm takeover SITE" in await sites.apply("--forget=eu", code=3)
        await sites.take_over("us")
        await sites.record_silence()

        await _follow_the_advice_for_a_single_active_service(sites)
        with sites.nodes["us"].failing_kubectl("delete job"):
            await sites.apply("--forget=eu", code=1)
        assert await sites.forced_down("us") == {"eu"}, "the old agent still has access"
        for flags in ((), (_PREPARE,)):
            await sites.apply("--forget=eu", *flags)
        await sites.require_forgotten()
        await sites.sync("eu", into="us", only_job=True)  # Git still has the old values.
        assert not await sites.can_write(old_agent)

        sites.write(us="us", eu="ap")
        await sites.apply(_PREPARE)
        await sites.render_and_sync()
        await sites.gtm("rejoin", "eu", "--yes")
        await sites.gtm("apply", "-f", str(sites.rendered / "resources.yaml"))
        assert await sites.voters() == {"eu", "us"}
        new_agent = await sites.identity("ap", "edge-control")
        assert [await sites.can_write(agent) for agent in (old_agent, new_agent)] == [False, True]

        sites.write(us="us")
        await sites.apply(_PREPARE)
        assert await sites.voters() == {"us"}
        assert not await sites.can_write(new_agent)
        assert {"gtm-etcd", "gtm-manager"} <= set(await test_fleet.objects("ap", "statefulsets"))
        await sites.nodes["ap"].lose()
        await sites.put("us", "test/last", b"kept")
        await sites.require_forgotten()


async def _follow_the_advice_for_a_single_active_service(sites):
    service = tcp_fleet("manual").global_services()[DB]
    await sites.put("us", keys.document(service.key), codec.encode(service))
    await sites.put("us", keys.service_report("us", DB), codec.encode(report(1, 1)))
    await sites.put("us", keys.active(DB), codec.encode(ActiveRecord(cluster="eu", change_id="1")))
    rejection = await sites.apply("--forget=eu", "--force", code=3)
    (command,) = re.findall("`gtm (.*)`", rejection)
    assert shlex.split(command) == ["switchover", "shop/db", "--to", "us", "--fenced", "eu"]
    assert await sites.get("us", "config/cluster/_/eu")
    await sites.gtm("delete", "GlobalService", "shop/db", "--force", "--reason=retired")


async def test_git_forgets_a_cluster_only_while_the_others_keep_their_quorum(test_fleet):
    async with _sites(test_fleet, eu="eu", us="us", ap="ap") as sites:
        await sites.install_from_git()
        await _check_that_a_deleted_cluster_leaves_a_warning(sites)
        await sites.nodes["eu"].lose()
        await sites.put("us", "test/first", b"kept")
        sites.write(us="us")
        assert "no record of this cluster" in await sites.apply("--forget=ue", code=2)
        sites.write(us="us", ap="ap")
        assert "eu left the fleet file, but is still part" in await sites.apply(f"--render={sites.rendered}")
        await sites.apply("--forget=eu")
        assert await sites.voters() == {"us", "ap"}
        await sites.require_forgotten()
        await _wait_for_warning(sites, is_active=False)


async def _check_that_a_deleted_cluster_leaves_a_warning(sites):
    """The manager dials only its own site's member."""
    await sites.put("us", keys.profile("eu"), b"{}")
    await sites.gtm("delete", "Cluster", "eu")
    await _wait_for_warning(sites, is_active=True)


async def _wait_for_warning(sites, *, is_active):
    async def has_changed():
        return is_active == ("eu belongs to no Cluster" in await sites.gtm("status", code=None))

    await until_answered(has_changed, pause_s=2)


async def test_the_installer_rebuilds_a_cluster_after_a_takeover(test_fleet):
    async with _sites(test_fleet, eu="eu", us="us") as sites:
        await sites.apply("--no-wait")
        await sites.start_manager()
        await sites.apply(*_INSTALL)
        old_agent = await sites.identity("eu", "edge-control")
        assert await sites.can_write(old_agent)
        await sites.nodes["eu"].lose()
        await sites.take_over("us")
        await sites.record_silence()

        sites.write(us="us")
        await sites.apply("--forget=eu", *_INSTALL)
        await sites.require_forgotten()
        sites.write(eu="ap", us="us")
        # Otherwise the images are checked in the namespace `default`, where the test's node runs no pods.
        await test_fleet.planes["ap"].kubectl("create", "namespace", test_fleet.namespace)
        await sites.apply(*_INSTALL)
        assert await sites.voters() == {"eu", "us"}
        assert not await sites.forced_down("us")
        new_agent = await sites.identity("ap", "edge-control")
        assert [await sites.can_write(agent) for agent in (old_agent, new_agent)] == [False, True]


class _Sites(_Fleet):
    """The manager runs in us, which always survives."""

    def __init__(self, test_fleet, nodes, stack):
        super().__init__(test_fleet, nodes)
        self._stack, self._command = stack, Command(test_fleet.directory)
        self.rendered = test_fleet.directory / "rendered"

    def write(self, **plane_by_cluster):
        self._path = self._test_fleet.write(plane_by_cluster.values())
        content = yaml.safe_load(self._path.read_text())
        for cluster, name in zip(content["clusters"], plane_by_cluster, strict=True):
            cluster.update(name=name, region=name)
        self._path.write_text(yaml.safe_dump(content))
        self.file = load_fleet_file(self._path)

    async def gtm(self, *arguments, code=0):
        result = await self._command(*arguments, timeout_s=900)
        self.report(f"gtm {shlex.join(arguments)}: {result.code}\n{result.out}{result.err}")
        assert code in (None, result.code)
        return result.out + result.err

    async def apply(self, *flags, code=0):
        return await self.gtm("fleet", "apply", f"--file={self._path}", "--yes", *flags, code=code)

    async def install_from_git(self):
        await self.apply(_PREPARE)
        await self.render_and_sync()
        await self.start_manager()
        await self.gtm("apply", "-f", str(self.rendered / "resources.yaml"))

    async def render_and_sync(self):
        await self.apply(f"--render={self.rendered}")
        for spec in self.file.clusters:
            await self.sync(spec.name, into=spec.name)
        await self._wait_for_jobs()

    async def sync(self, name, *, into, only_job=False):
        """Apply a cluster's rendered manager chart as Argo CD does, and leave no Helm release."""
        (cluster,) = (cluster for cluster in cluster_clients(self.file) if cluster.name == into)
        await cluster.kubectl("delete", "secrets", "--selector=owner=helm")
        text = await cluster.helm(
            *("template", "gtm", f"{self.rendered}/charts/gtm-manager", "--kube-version=1.24.0"),
            f"--values={self.rendered}/clusters/{name}/gtm-values.yaml",
        )
        await cluster.kubectl("delete", "jobs", "--all")
        manifests = filter(None, yaml.safe_load_all(text))
        await cluster.apply(*(each for each in manifests if each["kind"] == "Job" or not only_job))
        if only_job:
            await self._wait_for_jobs()

    async def _wait_for_jobs(self):
        async def have_finished():
            listings = [await self._test_fleet.objects(name, "jobs") for name in self.nodes]
            return all(job["status"].get("succeeded") for jobs in listings for job in jobs.values())

        await until_answered(have_finished, deadline_s=600)

    async def run_job(self, plane, manifest):
        await self.nodes[plane].sync()
        if manifest["metadata"]["name"] == "gtm-bootstrap":
            (container,) = manifest["spec"]["template"]["spec"]["containers"]
            root = await self.identity(plane, "gtm-root")
            await self.gtm(
                *container["args"], f"--identity={root}", f"--endpoint={self.nodes[plane].endpoint}"
            )

    async def identity(self, plane, secret):
        data = (await self._test_fleet.request(plane, "GET", f"secrets/{secret}"))["data"]
        directory = self._test_fleet.directory / f"{plane}-{secret}"
        directory.mkdir(exist_ok=True)
        for key, name in zip(SECRET_NAMES, SVID_FILE_NAMES, strict=True):
            (directory / name).touch(0o600)
            (directory / name).write_bytes(base64.b64decode(data[key]))
        return directory

    async def start_manager(self):
        await self._wait_for_jobs()
        identity, api = await self.identity("us", "gtm-manager-identity"), f"127.0.0.1:{free_port()}"
        certificate, key, ca = (str(identity / name) for name in SVID_FILE_NAMES)
        tls = {"certificate": certificate, "key": key, "ca": ca}
        content = {
            "name": "us-gtm-manager-0",
            "etcd": {"endpoints": [self.nodes["us"].endpoint], "tls": tls},
            "api": {"listen": api},
            "xds": {"listen": f"127.0.0.1:{free_port()}"},
            "state_dir": str(self._test_fleet.directory / "state"),
            "identity": {"dir": str(identity)},
        }
        config = self._test_fleet.directory / "manager.yaml"
        config.write_text(yaml.safe_dump(content))
        node = Node("manager", config, load_settings(ManagerSettings, config, {}), api, "", 0)
        await self._stack.enter_async_context(running(node))
        forward = self.nodes["us"].volume.parent / "service" / "gtm-manager.forward"
        forward.parent.mkdir()
        forward.write_text(f"Forwarding from {api}\n")

        async def is_ready():
            return (await self._command("get", "Cluster")).code == 0

        await until_answered(is_ready, deadline_s=300)

    async def can_write(self, identity):
        certificate, key, ca = ((identity / name).read_bytes() for name in SVID_FILE_NAMES)
        credentials = grpc.ssl_channel_credentials(ca, key, certificate)
        request = etcdrpc.PutRequest(key=b"/gtm/v1/clusters/eu/profile", value=b"{}")
        await self.put("us", "test/quorum", b"")
        async with member_channel(self.nodes["us"].endpoint, credentials) as channel:
            try:
                await etcdrpc.KVStub(channel).Put(request, timeout=90)
            except grpc.aio.AioRpcError as error:
                if error.code() is not grpc.StatusCode.PERMISSION_DENIED:
                    raise
                return False
        return True

    async def record_silence(self):
        assert await self.forced_down("us") == {"eu"}
        ledger = ClusterLedger(silent=HeartbeatLoss(at=0), lost=Withdrawal(at=0))
        await self.put("us", keys.cluster_ledger("eu"), codec.encode(ledger))

    async def require_forgotten(self):
        assert not await self.forced_down("us")
        for prefix in (
            "ledger/eu",
            "clusters/eu/",
            "witnesses/eu/",
            "config/cluster/_/eu",
            "config/witness/_/eu",
        ):
            listing = await self.call("us", lambda store, prefix=prefix: store.list(prefix))
            assert [entry.key for entry in listing.entries if not entry.key.startswith("ledger/eu-")] == []

    async def voters(self):
        return set((await survey_members(cluster_clients(self.file))).views["us"].voter_urls)


@asynccontextmanager
async def _sites(test_fleet, **plane_by_cluster):
    async with etcd_pods(test_fleet, ["eu", "us", "ap"]) as nodes, asyncio.TaskGroup() as tasks:
        async with AsyncExitStack() as stack:
            sites = _Sites(test_fleet, nodes, stack)
            sites.write(**plane_by_cluster)
            reporter = tasks.create_task(
                test_fleet.report_readiness(nodes, sites.run_job, except_service="gtm-etcd")
            )
            yield sites
        reporter.cancel()
