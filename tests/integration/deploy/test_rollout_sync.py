# SPDX-License-Identifier: Apache-2.0
"""A Rollout object on a real API server, synced with only the permissions of the Helm chart."""

import json

import pytest
import yaml

from tests.integration.manager.stage import open_stage, running
from tests.support.command import Command, interrupt
from tests.support.helm import find, render
from tests.support.kubernetes import needs
from tests.support.rollout_guide import EXAMPLE, commands
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="package"),
    pytest.mark.kubernetes,
    needs("kube-apiserver", "kubectl", "helm"),
]


async def service_account_kubeconfig(plane, path):
    values = {"site": "eu", "etcd": {"endpoints": ["etcd.example.com:2379"]}, "documents": {"enabled": True}}
    objects = await render("gtm-manager", values, "git")
    account = find(objects, "ServiceAccount", "git-documents")
    account["metadata"]["namespace"] = "gtm"
    roles = [find(objects, kind, "gtm-git-documents") for kind in ("ClusterRole", "ClusterRoleBinding")]
    await plane.apply(account, *roles)
    config = yaml.safe_load(plane.kubeconfig().read_text())
    token = await plane.kubectl("create", "token", "git-documents", "--namespace=gtm")
    config["users"][0]["user"]["token"] = token.strip()
    path.write_text(yaml.safe_dump(config))
    return str(path)


async def test_an_annotation_starts_a_run_and_the_status_follows_it(plane, tmp_path):
    rule, rollout, _ = yaml.safe_load_all(EXAMPLE)
    kubeconfig = await service_account_kubeconfig(plane, tmp_path / "kubeconfig")
    annotate, until_started, until_succeeded = commands("kubectl")
    target = ("gtmrollout", "web-v2", "--namespace=shop")

    async def until_status(**wanted):
        seen = {}

        async def matches():
            seen.update(json.loads(await plane.kubectl("get", *target, "-o", "json")).get("status", {}))
            return all(text in seen.get(name, "") for name, text in wanted.items())

        try:
            await until_answered(matches, 90, 0.5)
        except TimeoutError:
            pytest.fail(f"wanted {wanted}, last seen {seen}")

    async def sync_now(token):
        await plane.kubectl("label", *target, "--overwrite", f"touched={token}")

    async with (
        open_stage(tmp_path) as stage,
        running(node := stage.node("m1", dns=None)),
        stage.client(node) as api,
    ):
        await stage.settled(node)
        await api.post("documents", {"text": json.dumps(rule)})
        await api.post("overrides/lock", {"reason": "change freeze"})
        await plane.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}, rollout)
        gtm = Command(tmp_path, GTM_API=node.api, GTM_IDENTITY=str(stage.pki.operator("sync").directory))
        process = await gtm.start("sync", "--source", "eu", "--kubeconfig", kubeconfig)
        try:
            await until_status(phase="not-started")
            await plane.kubectl(*annotate)
            await until_status(phase="pending", message="change freeze")
            await api.delete("overrides/lock", {"reason": "over"})
            await sync_now("unlocked")
            await until_status(trigger="2.0.0", wave="1/2", step="1/3", weight="5%")
            await plane.kubectl(*until_started)
            await api.post("rollouts/shop/web-v2/promote", {"full": True, "force": True, "reason": "test"})
            await stage.settled(node)
            await sync_now("promoted")
            await until_status(phase="succeeded")
            await plane.kubectl(*until_succeeded)
            shown = await plane.kubectl("get", "gtmrollout", "--namespace=shop", "--no-headers")
            assert shown.split()[:7] == ["web-v2", "web", "succeeded", "2/2", "3/3", "100%", "True"]
            starts = [row["who"] for row in await api.get("audit") if row["action"] == "start-rollout"]
            assert starts == ["sync"]
        finally:
            ended = await interrupt(process)
            await plane.kubectl("delete", *target)
    assert "Traceback" not in ended.err
