# SPDX-License-Identifier: Apache-2.0
"""Helm 4 waits for gtm's objects on a real API server, while the fleet's etcd runs and while it is down."""

import asyncio
import json

import pytest
import yaml

from gtm.sync import controller
from gtm.sync.controller import SyncController
from gtm.sync.kubernetes_client import open_cluster
from tests.integration.manager.stage import open_stage, running
from tests.support import argocd
from tests.support.helm import helm
from tests.support.kubernetes import needs
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="package"),
    pytest.mark.kubernetes,
    needs("kube-apiserver", "kubectl", "helm"),
    argocd.needs_lua,
]
SERVICE = """apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {name: web, annotations: {gtm.internal/adopt: "true"}}
spec: {{ toJson .Values.spec }}
"""
HTTP = {"name": "http", "port": 80}


async def test_helm_waits_until_gtm_accepts_a_version(plane, tmp_path, monkeypatch):
    monkeypatch.setattr(controller, "RESYNC_INTERVAL_S", 1.0)
    chart = tmp_path / "chart"
    (chart / "templates").mkdir(parents=True)
    (chart / "Chart.yaml").write_text(yaml.safe_dump({"apiVersion": "v2", "name": "web", "version": "1.0.0"}))
    (chart / "templates" / "service.yaml").write_text(SERVICE)
    await plane.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})
    await plane.kubectl("delete", "gsvc", "--all", "--all-namespaces")
    release = ("--kubeconfig", str(plane.kubeconfig()), "--namespace=shop", "web")

    async def deploy(*ports, timeout="120s"):
        options = ("upgrade", "--install", "--wait", f"--timeout={timeout}")
        await helm(
            *options,
            *release,
            str(chart),
            values={"spec": {"hosts": ["web.example.org"], "ports": list(ports)}},
        )

    async def get(*options):
        return await plane.kubectl("get", "gsvc", "web", "--namespace=shop", *options)

    async def until_health(expected, text):
        async def matches():
            status, message = argocd.health(json.loads(await get("--output=json")))
            return status == expected and text in message

        await until_answered(matches, pause_s=0.3)

    async def helm_fails(*ports):
        with pytest.raises(RuntimeError, match=r"not ready|deadline exceeded"):
            await deploy(*ports, timeout="3s")

    await helm_fails(HTTP)
    await until_health("Progressing", "waiting for gtm sync")
    async with (
        open_stage(tmp_path) as stage,
        running(node := stage.node("m1", dns=None)),
        stage.client(node) as api,
        open_cluster(plane.kubeconfig()) as cluster,
        asyncio.TaskGroup() as group,
    ):
        task = group.create_task(SyncController(cluster, api, "eu", "test").run())
        await deploy(HTTP)
        await helm_fails(HTTP, HTTP)
        await until_health("Degraded", "ports")
        await deploy(HTTP)
        assert "8/8" in await get()

        await stage.etcd.members[0].kill()
        await until_health("Healthy", "unreachable")
        columns = (await get("--no-headers")).split()
        assert columns[:5] == ["web", "web.example.org", "unknown", "unknown", "Stale:"]
        await deploy(HTTP)
        await helm_fails(HTTP | {"port": 81})
        await until_health("Progressing", "waits until gtm can write")

        await stage.etcd.members[0].start()
        await deploy(HTTP | {"port": 81})
        assert (await api.get("documents", name="web"))[0]["spec"]["ports"][0]["port"] == 81
        task.cancel()
    await helm("uninstall", *release)


async def test_the_patch_for_argo_cd_keeps_its_other_settings(plane):
    await plane.kubectl("create", "configmap", "argocd-cm", "--namespace=gtm", "--from-literal=url=kept")
    patch = argocd.DIRECTORY / "argocd-cm.yaml"
    arguments = ("configmap", "argocd-cm", "--namespace=gtm")
    patched = await plane.kubectl("patch", *arguments, f"--patch-file={patch}", "--output=json")
    await plane.kubectl("delete", *arguments)
    assert json.loads(patched)["data"] == yaml.safe_load(patch.read_text())["data"] | {"url": "kept"}
