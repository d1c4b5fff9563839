# SPDX-License-Identifier: Apache-2.0
"""`gtm fleet apply` against real API servers and a real manager. The tests set the pods' status."""

import asyncio
import base64
import gzip
import itertools
import json
from contextlib import asynccontextmanager
from functools import partial

import pytest
import yaml
from cryptography import x509
from msgspec.structs import replace

from gtm.cli.commands.traffic.drain_wait import ClusterDrainTracker
from gtm.installer.cluster import InstallError, cluster_clients
from gtm.installer.fleet_api import FleetApi
from gtm.installer.fleet_file import load_fleet_file
from gtm.installer.installation import FleetApplyOptions, FleetApplyStage, inspect_fleet
from gtm.installer.outage.detection import find_down_clusters
from gtm.installer.releases import AGENT, install_release, parse_set_flag, read_release
from gtm.installer.stages import run_stages
from gtm.installer.values import agent_values
from gtm.model.errors import ConfigError, GuardRefused
from gtm.store import codec, keys
from gtm.store.protocol import Delete, Put
from gtm_agent.settings import AgentSettings
from tests.integration.manager.stage import WEB, open_stage, running
from tests.support.command import Command
from tests.support.kubernetes import needs
from tests.support.records import heartbeat, report

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    needs("kube-apiserver", "kubectl", "helm"),
]
_WITNESSES = [f"eu-gtm-{role}-{ordinal}" for role in ("dns", "manager") for ordinal in (0, 1)]


async def test_load_balancers_with_host_names(test_fleet, tmp_path):
    names = ["eu", "us"]
    gtm = partial(Command(tmp_path), "fleet", "apply", "-f", str(test_fleet.write(names)), timeout_s=300)
    without_addresses = await gtm("--no-wait", "--timeout=1s")
    assert without_addresses.code == 1, without_addresses.err
    assert "gtm-etcd, gtm-manager got no load balancer address" in without_addresses.err

    await test_fleet.assign_addresses(names, host_names=True)
    result = await gtm("--no-wait", f"--resources-out={tmp_path / 'resources.yaml'}")
    assert result.code == 0, result.err
    assert "PRIVATE KEY" not in result.out + result.err

    etcd = _container((await test_fleet.objects("us", "statefulsets"))["gtm-etcd"])
    peers = "eu=https://gtm-etcd.eu.lb.test:2380,us=https://gtm-etcd.us.lb.test:2380"
    assert f"--initial-cluster={peers}" in etcd["args"]
    secret = (await test_fleet.objects("us", "secrets"))["gtm-etcd-identity"]
    certificate = x509.load_pem_x509_certificate(base64.b64decode(secret["data"]["tls.crt"]))
    alternative_names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert {"gtm-etcd.us.lb.test", "localhost"} <= set(alternative_names.get_values_for_type(x509.DNSName))
    agent = yaml.safe_load((await test_fleet.objects("us", "configmaps"))["edge-agent"]["data"]["agent.yaml"])
    assert agent["managers"] == ["gtm-manager.eu.lb.test:18000", "gtm-manager.us.lb.test:18000"]
    assert agent["gateways"][0]["service"] == f"{test_fleet.namespace}/edge-gateway"
    assert set(await test_fleet.objects("us", "cronjobs")) == {"gtm-renewal", "edge-renewal"}
    *_, zone = yaml.safe_load_all((tmp_path / "resources.yaml").read_text())
    assert zone["spec"]["ns"] == ["gtm-dns.eu.lb.test", "gtm-dns.us.lb.test"]

    test_fleet.write(["eu"])
    without_quorum = await gtm("--yes", "--forget=us")
    assert without_quorum.code == 3
    assert "removes 1 of 2 etcd members (us), which would break etcd's quorum" in without_quorum.err


async def test_agents_without_gateways_read_ingresses_and_routes(test_fleet, tmp_path):
    values = {"agent": {"gateway": {"enabled": False}, "hosts": ["ingress", "gateway"]}}
    path = test_fleet.write(["eu"], values=values)
    gtm = partial(Command(tmp_path), "fleet", "apply", "-f", str(path), "--no-wait", timeout_s=300)
    await gtm("--timeout=1s")
    await test_fleet.assign_addresses(["eu"])
    result = await gtm(f"--resources-out={tmp_path / 'resources.yaml'}")
    assert result.code == 0, result.err

    assert "edge-gateway" not in await test_fleet.objects("eu", "services")
    agent = yaml.safe_load((await test_fleet.objects("eu", "configmaps"))["edge-agent"]["data"]["agent.yaml"])
    settings = AgentSettings.model_validate(agent)
    assert (settings.gateways, settings.sources[0].kubernetes.hosts) == ((), ("ingress", "gateway"))


@pytest.mark.timeout(1200)
async def test_interrupted_install_then_addition_failed_upgrade_and_removal(test_fleet, tmp_path):
    async with _live_fleet(test_fleet, tmp_path) as fleet:
        await _install_with_an_interruption_after_each_stage(fleet, test_fleet)
        await fleet.apply(["eu", "ap"])
        assert (await fleet.resources("Cluster"))["ap"]["state"] == "active"
        assert set(await test_fleet.objects("ap", "statefulsets")) == {"edge-agent"}
        await _check_trusted_sidecars(fleet, test_fleet, ["eu", "ap"])
        await _upgrade_until_an_incident(fleet, test_fleet)
        await _remove_ap(fleet, test_fleet)
        await _check_trusted_sidecars(fleet, test_fleet, ["eu"])


async def _check_trusted_sidecars(fleet, test_fleet, names):
    identity = (await fleet.resources("WorkloadIdentity"))["default"]
    assert identity["enforce"]
    for name, mesh in zip(sorted(names), identity["meshes"], strict=True):
        secret = await test_fleet.request(name, "GET", "secrets/edge-managed-sidecar-ca")
        assert mesh["clusters"] == [name]
        assert mesh["trustBundle"].encode() == base64.b64decode(secret["data"]["tls.crt"])


async def _install_with_an_interruption_after_each_stage(fleet, test_fleet):
    control_plane = {"gtm-etcd", "gtm-manager", "gtm-dns"}
    expected = [set(), set(), control_plane, {*control_plane, "edge-agent"}, {*control_plane, "edge-agent"}]
    secrets = {}
    for stage, workloads in zip(FleetApplyStage, expected, strict=True):
        await fleet.apply(["eu"], stop_after=stage)
        stateful_sets = await test_fleet.objects("eu", "statefulsets")
        assert set(stateful_sets) == workloads
        assert all(manifest["metadata"]["generation"] == 1 for manifest in stateful_sets.values())
        for name, secret in (await test_fleet.objects("eu", "secrets")).items():
            if not name.startswith("sh.helm"):
                assert secrets.setdefault(name, secret["data"]) == secret["data"], f"{name} was issued again"
    assert set(_WITNESSES) < set(await fleet.resources("Witness"))
    (zone,) = (await fleet.resources("DnsZone")).values()
    assert [record["name"] for record in zone["records"]] == ["ns-eu", "ns1"]


async def _upgrade_until_an_incident(fleet, test_fleet):
    for _ in range(2):  # The second run must not take the incident for an old one.
        with pytest.raises(InstallError, match="new incident after the upgrade of eu: record rejected"):
            await fleet.apply(["eu", "ap"], agent_image="faulty", api_timeout_s=0)
    for name, image in {"eu": "faulty:1", "ap": "agent:1"}.items():
        assert _container((await test_fleet.objects(name, "statefulsets"))["edge-agent"])["image"] == image


async def _remove_ap(fleet, test_fleet):
    """The run also restores eu's image, which ends the incident."""
    await fleet.apply(["eu"])
    assert fleet.drained == ["ap"]
    assert "ap" not in await fleet.resources("Cluster")
    assert await fleet.stage.ask(fleet.node, "overrides") == []
    assert fleet.job_arguments[-1][:3] == ["bootstrap", "remove-agent", "ap"]
    for plural in ("statefulsets", "services", "secrets", "configmaps"):
        assert await test_fleet.objects("ap", plural) == {}
    record = (await test_fleet.objects("eu", "configmaps"))["gtm-fleet"]["data"]["record.json"]
    assert [member["name"] for member in json.loads(record)["members"]] == ["eu"]

    await fleet.stage.store.commit([], [Put(keys.service_report("us", WEB), codec.encode(report(0, 0)))])
    await fleet.stage.settled(fleet.node)
    with pytest.raises(GuardRefused, match="cluster eu cannot be drained"):
        await fleet.api.check_drain("eu")


async def test_a_release_is_unlocked_after_helm_was_killed(test_fleet):
    fleet = load_fleet_file(test_fleet.write(["eu"]))
    (cluster,) = cluster_clients(fleet)
    values = agent_values(fleet, cluster.spec, {})
    await cluster.kubectl("create", "namespace", cluster.namespace)
    await install_release(cluster, AGENT, values)
    ((name, secret),) = (await test_fleet.objects("eu", "secrets")).items()
    release = json.loads(gzip.decompress(base64.b64decode(base64.b64decode(secret["data"]["release"]))))
    release["info"].update(status="pending-install", last_deployed="2020-01-01T00:00:00.123456789Z")
    encoded = base64.b64encode(gzip.compress(json.dumps(release).encode())).decode()
    patch = {"metadata": {"labels": {"status": "pending-install"}}, "stringData": {"release": encoded}}
    await test_fleet.request("eu", "PATCH", f"secrets/{name}", patch)
    assert not (await read_release(cluster, AGENT)).matches(AGENT, values)

    await install_release(cluster, AGENT, values)
    assert (await read_release(cluster, AGENT)).matches(AGENT, values)


@pytest.mark.usefixtures("test_fleet")
async def test_set_flags_have_helms_syntax():
    values = await parse_set_flag("--agent-set", r"agent.replicas=2,labels.a\.b=c,hosts={ingress,gateway}")
    assert values == {"agent": {"replicas": 2}, "labels": {"a.b": "c"}, "hosts": ["ingress", "gateway"]}
    with pytest.raises(ConfigError, match=r"--agent-set: .*has no value"):
        await parse_set_flag("--agent-set", "agent")


class _LiveFleet:
    """Runs the installer with a manager in this process. The agent image `faulty` causes an incident."""

    def __init__(self, test_fleet, stage, node):
        self._test_fleet, self.stage, self.node = test_fleet, stage, node
        self.job_arguments, self.drained = [], []
        self._sequences = itertools.count(2)

    async def send_heartbeats(self):
        """On a slow machine, the test lasts longer than a heartbeat is valid."""
        alive = codec.encode(replace(heartbeat(next(self._sequences)), wall_time_s=0.0))
        names = (*_WITNESSES, "m2", "eu", "us", "ap")
        await self.stage.store.commit([], [Put(keys.heartbeat(name), alive) for name in names])

    async def apply(self, names, *, agent_image="agent", api_timeout_s=120, stop_after=None):
        await self.send_heartbeats()
        images = {"agent": agent_image, "tag": "1"}
        fleet = load_fleet_file(
            self._test_fleet.write(
                names,
                agent_only=["ap"],
                domain="cluster.gtm.internal",
                zone="example.org",
                images=images,
                sidecars=True,
            )
        )
        down = await find_down_clusters(fleet)
        self.api = FleetApi(
            fleet=fleet,
            connect=partial(self.stage.client, self.node),
            track_drain=self._track_drain,
            progress=print,
            timeout_s=api_timeout_s,
            incident_free_s=0,
            down_clusters=down,
        )
        options = FleetApplyOptions(timeout_s=120, stop_after=stop_after)
        await run_stages(await inspect_fleet(fleet, options, self.api, print, down))
        await self.stage.settled(self.node)

    async def resources(self, kind):
        resources = await self.stage.ask(self.node, f"documents?kind={kind}")
        return {resource["metadata"]["name"]: resource["spec"] for resource in resources}

    async def before_ready(self, cluster, manifest):
        container = _container(manifest)
        if container["name"] == "bootstrap":
            self.job_arguments.append(container["args"])
        elif container["name"] == "agent":
            key = keys.gateway_status(cluster, "gateway")
            is_faulty = container["image"].startswith("faulty")
            await self.stage.store.commit([], [Put(key, b"invalid") if is_faulty else Delete(key)])
            await self.stage.settled(self.node)

    def _track_drain(self, client, name):
        drained = self.drained

        class RecordedDrain(ClusterDrainTracker):
            async def wait_until_drained(self):
                await super().wait_until_drained()
                drained.extend(override["cluster"] for override in await client.get("overrides"))

        return RecordedDrain(client, name, "", quiet=True)


@asynccontextmanager
async def _live_fleet(test_fleet, directory):
    async with open_stage(directory) as stage:
        fleet = _LiveFleet(test_fleet, stage, stage.node("m1", dns=None))
        await fleet.send_heartbeats()
        async with running(fleet.node), asyncio.TaskGroup() as tasks:
            await stage.settled(fleet.node)
            reporter = tasks.create_task(test_fleet.report_readiness(["eu", "ap"], fleet.before_ready))
            yield fleet
            reporter.cancel()


def _container(workload):
    return workload["spec"]["template"]["spec"]["containers"][0]
