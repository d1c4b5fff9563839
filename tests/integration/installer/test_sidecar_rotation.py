# SPDX-License-Identifier: Apache-2.0
"""A real sidecar and the agent's server go through a root rotation. The test acts as the kubelet."""

import asyncio
import hashlib
import json
import tempfile
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from gtm.identity.sources.svid_files import IdentityFiles
from gtm.installer.certificates.consumers import is_mount_current
from gtm.installer.certificates.injected_pods import SidecarRoots, list_fixed_bundles, update_injected_pods
from gtm.installer.certificates.inventory import ClusterSecretRef, managed_trust_domains
from gtm.installer.certificates.rotation import rotate_roots
from gtm.installer.cluster import ClusterClient
from gtm.installer.identities import plan_secrets
from gtm.installer.values import SIDECAR_CA_SECRET
from gtm.model.ids import Position
from gtm.runtime.waiting import cancel_and_wait
from gtm.xds.injection.config import BUNDLE_ANNOTATION
from gtm.xds.injection.pod import inject_sidecar
from gtm.xds.resource import make_snapshot
from gtm.xds.sidecar.node import SidecarNodeMetadata
from gtm_agent.injection.init_container import write_bootstrap
from gtm_agent.sidecar_settings import SidecarSettings
from gtm_agent.sidecars.server import SidecarXdsServer
from tests.integration.gateways.test_sidecar_probes import ENVIRONMENT
from tests.integration.installer.test_certificates import create_namespaces
from tests.support.envoy import Envoy
from tests.support.fleet_secrets import MemorySecrets
from tests.support.injection import TEMPLATE, make_pod, pod_config
from tests.support.kubernetes import needs
from tests.support.ports import free_port
from tests.support.waiting import until, until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    needs("kube-apiserver", "kubectl", "helm"),
]
AGENT, SIDECAR_CA = ClusterSecretRef("eu", "edge-cluster"), ClusterSecretRef("eu", SIDECAR_CA_SECRET)
SERVICE_ACCOUNT = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}


def mount(directory, files):
    """Replace a volume's files with one rename, as the kubelet does."""
    directory.mkdir(exist_ok=True)
    version = Path(tempfile.mkdtemp(dir=directory))
    for name, content in files.items():
        (version / name).touch(0o600)
        (version / name).write_bytes(content)
        if not (directory / name).is_symlink():
            (directory / name).symlink_to(f"..data/{name}")
    (directory / "..new").symlink_to(version.name)
    (directory / "..new").rename(directory / "..data")


class InjectedPod(MemorySecrets):
    def __init__(self, secrets, cluster, directory):
        super().__init__(secrets)
        self._directory, self._agent_address = directory, f"127.0.0.1:{free_port()}"
        self._admin_port = admin_port = free_port()

        class ClusterWithKubelet(ClusterClient):
            def kubectl_command(self, *arguments):
                if arguments[0] == "exec":
                    return [*arguments[-5:-2], str(directory / "pod" / "bundle.pem"), str(admin_port)]
                return super().kubectl_command(*arguments)

        self._cluster = ClusterWithKubelet(cluster.spec, cluster.namespace)

    async def start(self, stack):
        bundle = self.data[AGENT]["ca.crt"].decode()
        agent = replace(
            TEMPLATE.agent, address=self._agent_address, trust_domain="eu.gtm.test", bundle_pem=bundle
        )
        pod = inject_sidecar(make_pod(), replace(TEMPLATE, agent=agent))
        await self._cluster.apply(SERVICE_ACCOUNT, pod)
        stack.push_async_callback(self._cluster.kubectl, "delete", "pod", "web")
        await self._mount_annotation()
        self._mount_secrets()
        write_bootstrap(pod_config(pod), ENVIRONMENT, self._directory, self._directory / "pod")
        bootstrap = json.loads((self._directory / "bootstrap.json").read_text())
        bootstrap["admin"]["address"]["socket_address"]["port_value"] = self._admin_port
        bootstrap["node"]["metadata"] = SidecarNodeMetadata(outbound=f"127.0.0.1:{free_port()}").to_metadata()
        envoy = await Envoy.start(self._directory, json.dumps(bootstrap), f"127.0.0.1:{self._admin_port}")
        stack.push_async_callback(envoy.kill)
        return envoy

    @asynccontextmanager
    async def connected_agent(self):
        workload = {
            "namespace": "shop",
            "service_account": "web",
            "token_sha256": hashlib.sha256(b"token").hexdigest(),
        }
        settings = SidecarSettings.model_validate(
            {"listen": self._agent_address, "ca": self._directory / SIDECAR_CA.name, "workloads": [workload]}
        )
        identity, registry, discovered = (
            IdentityFiles(self._directory / AGENT.name),
            CollectorRegistry(),
            asyncio.Event(),
        )
        identities = SimpleNamespace(cluster=identity, in_use=[identity])
        server = SidecarXdsServer(settings, "eu", identities, None, set, registry)
        discovered.set()
        task = asyncio.create_task(server.run(partial(make_snapshot, Position(0, 0), []), discovered))
        try:
            await until(lambda: registry.get_sample_value("gtm_agent_sidecars") > 0)
            yield
        finally:
            await cancel_and_wait(task)

    async def find_outdated(self, cas):
        update = partial(
            update_injected_pods, self._cluster, SidecarRoots(cas[AGENT], cas[SIDECAR_CA]), set()
        )
        assert "does not have the new trust bundle" in await update()
        await self._mount_annotation()
        if len(cas[AGENT].roots) > 1:
            assert "from its agent" in await update()
        self._mount_secrets()
        assert is_mount_current(
            self.data[SIDECAR_CA]["tls.crt"] + self.data[SIDECAR_CA]["ca.crt"], cas[SIDECAR_CA]
        )

        async def is_current():
            return not await update()

        await until_answered(is_current, pause_s=0.5)
        return ""

    async def _mount_annotation(self):
        bundle = (await self._cluster.get("pod", "web"))["metadata"]["annotations"][BUNDLE_ANNOTATION]
        mount(self._directory / "pod", {"token": b"token", "labels": b"", "bundle.pem": bundle.encode()})

    def _mount_secrets(self):
        for secret in (AGENT, SIDECAR_CA):
            mount(self._directory / secret.name, self.data[secret])


async def test_a_sidecar_follows_a_rotation_and_then_verifies_a_restarted_agent(test_fleet, tmp_path):
    fleet, (cluster,) = await create_namespaces(test_fleet.write(["eu"], sidecars=True))
    _control, *domains = managed_trust_domains(fleet, {})
    before = plan_secrets(fleet, domains, {})
    pod = InjectedPod(before, cluster, tmp_path)
    async with AsyncExitStack() as stack:
        envoy = await pod.start(stack)
        status = {"initContainerStatuses": [{"name": "gtm-sidecar", "state": {"running": {}}}]}
        await test_fleet.request("eu", "PATCH", "pods/web/status", {"status": status})
        assert await list_fixed_bundles(cluster) == []
        async with pod.connected_agent():
            await envoy.wait_listening("outbound")
            await rotate_roots(domains, pod, pod, print, 0)
        async with pod.connected_agent():
            for secret in (AGENT, SIDECAR_CA):
                assert before[secret]["ca.crt"] not in pod.data[secret]["ca.crt"]


async def test_sidecars_with_a_fixed_bundle_are_listed(test_fleet):
    fleet, (cluster,) = await create_namespaces(test_fleet.write(["eu"]))
    pod, template = (inject_sidecar(make_pod(), TEMPLATE) for _ in range(2))
    pod["spec"]["volumes"][1]["projected"]["sources"][1]["downwardAPI"]["items"].pop()
    spec = {
        "selector": {"matchLabels": template["metadata"]["labels"]},
        "template": {key: template[key] for key in ("metadata", "spec")},
    }
    await cluster.apply(
        SERVICE_ACCOUNT,
        pod,
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec},
    )
    fixed = await list_fixed_bundles(cluster)
    await cluster.kubectl("delete", "pod/web", "deployment/web")
    assert fixed == [f"Pod {fleet.namespace}/web", f"Deployment {fleet.namespace}/web"]
