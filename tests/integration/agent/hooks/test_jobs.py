# SPDX-License-Identifier: Apache-2.0
"""Hooks on a real API server and Job controller, with the chart's role. The tests act as the kubelet."""

import asyncio
import ssl
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio
import yaml
from aiohttp import web

from gtm.kubernetes.client import KubernetesApi
from gtm.store.protocol import Put
from gtm_agent.hooks.jobs import job_name
from gtm_agent.hooks.kubernetes import KubernetesRunner
from tests.integration.agent.hooks.site import Site, order
from tests.integration.kubernetes.world import NEEDS_PLANE, ROOT
from tests.support.etcd import EtcdCluster, patient_store
from tests.support.kubernetes import ControlPlane
from tests.support.pki import make_pki
from tests.support.ports import free_port
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.kubernetes,
    NEEDS_PLANE,
]
RBAC = "/apis/rbac.authorization.k8s.io/v1"
BATCH, PODS = "/apis/batch/v1/namespaces/shop", "/api/v1/namespaces/shop/pods"
BINDING = {
    "metadata": {"name": "gtm-hooks"},
    "roleRef": {"kind": "ClusterRole", "name": "gtm-hook-runner"},
    "subjects": [{"kind": "User", "name": "agent"}],
}


class PlaneWithJobs(ControlPlane):
    def _controller_arguments(self):
        return [*super()._controller_arguments(), "--controllers=job"]


class JobSite(Site):
    def __init__(self, store, pki, agent, admin):
        super().__init__(store, pki, KubernetesRunner(agent, store, "gtm", blocked_timeout_s=1))
        self.admin = admin
        self.logs = {}

    async def serve_log(self, request):
        log = self.logs.get(request.match_info["pod"])
        return web.Response(status=500) if log is None else web.Response(text=log)

    async def install(self, name, role="run", *, suspend=True, args=(), **pod):
        container = {
            "name": "hook",
            "image": "hook",
            "args": list(args),
            "env": [{"name": "GTM_TO", "value": "x"}],
        }
        pod = {"restartPolicy": "OnFailure", "containers": [container], **pod}
        job = {"backoffLimit": 6, "parallelism": 2, "activeDeadlineSeconds": 600, "template": {"spec": pod}}
        metadata = {"name": name, "labels": {"gtm.internal/hook-role": role}}
        spec = {"schedule": "@yearly", "suspend": suspend, "jobTemplate": {"spec": job}}
        await self.admin.create(f"{BATCH}/cronjobs", dict, {"metadata": metadata, "spec": spec})

    async def objects(self, path, hook):
        return (await self.admin.list(path, dict, label_selector=f"gtm.internal/hook={hook}"))[0]

    async def pod(self, hook):
        await until_answered(lambda: self.objects(PODS, hook), pause_s=0.2)
        (pod,) = await self.objects(PODS, hook)
        return pod

    async def set_state(self, hook, phase, state, log=None, reason=""):
        name = (await self.pod(hook))["metadata"]["name"]
        self.logs[name] = log
        status = {"phase": phase, "reason": reason, "containerStatuses": [{"name": "hook", "state": state}]}
        await self.admin.patch(f"{PODS}/{name}/status", dict, {"status": status})

    async def until_job_failed(self, hook):
        async def has_failed():
            (job,) = await self.objects(f"{BATCH}/jobs", hook)
            return any(condition["type"] == "Failed" for condition in job["status"].get("conditions", ()))

        await until_answered(has_failed, pause_s=0.2)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    async with AsyncExitStack() as stack:
        etcd = await stack.enter_async_context(EtcdCluster())
        plane = await stack.enter_async_context(PlaneWithJobs("eu", etcd.endpoints, ["agent"]))
        agent = await stack.enter_async_context(KubernetesApi(plane.kubeconfig("agent")))
        admin = await stack.enter_async_context(KubernetesApi(plane.kubeconfig()))
        store = patient_store(etcd.endpoints)
        stack.push_async_callback(store.close)
        opened = JobSite(store, make_pki(tmp_path_factory.mktemp("pki"), ["eu"]), agent, admin)
        for name in ("shop", "blog", "gtm"):
            await admin.create("/api/v1/namespaces", dict, {"metadata": {"name": name}})
            await store.commit([], [Put(f"config/recoveryplan/{name}/plan", b"{}")])
        for role in yaml.safe_load_all((ROOT / "cluster-agents/rbac.yaml").read_text()):
            if role["metadata"]["name"] == "gtm-hook-runner":
                await admin.create(f"{RBAC}/clusterroles", dict, role)
        await admin.create(f"{RBAC}/namespaces/shop/rolebindings", dict, BINDING)

        app, port, tls = web.Application(), free_port(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        app.router.add_get("/containerLogs/shop/{pod}/hook", opened.serve_log)
        tls.load_cert_chain(*(plane.directory / f"certificates/apiserver.{kind}" for kind in ("crt", "key")))
        kubelet = web.AppRunner(app)
        await kubelet.setup()
        stack.push_async_callback(kubelet.cleanup)
        stack.push_async_callback(plane.kill)
        await web.TCPSite(kubelet, "127.0.0.1", port, ssl_context=tls).start()
        status = {
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        }
        await admin.create("/api/v1/nodes", dict, {"metadata": {"name": "node"}, "status": status})
        yield opened


async def test_a_failed_hook_runs_one_pod_across_an_agent_restart(site):
    async with site.agent():
        await site.until_reported("promote", "promote", "not installed")
        await site.install("promote", "promote", nodeName="node")
        await site.until_reported("promote", "promote")
        running = asyncio.create_task(site.run(order("promote", "promote", demote_output="$(A) %i\n$$")))
        pod = (await site.pod("promote"))["spec"]
    variables = {entry["name"]: entry.get("value") for entry in pod["containers"][0]["env"]}
    assert (variables["GTM_TO"], variables["GTM_DEMOTE_OUTPUT"]) == ("eu", "$$(A) %i\n$$$$")
    assert (pod["restartPolicy"], pod["activeDeadlineSeconds"]) == ("Never", 600)
    await site.set_state("promote", "Failed", {"terminated": {"exitCode": 3, "reason": "Error"}}, "broken\n")
    await site.until_job_failed("promote")
    async with site.agent():
        result = await running
    assert (result.reason, result.log_tail) == ("container hook exited with code 3 (Error)", "broken")
    await site.orders.delete("eu", "promote")
    async with site.agent():
        assert await site.run(order("promote", "promote")) == result
    assert len(await site.objects(PODS, "promote")) == 1


@pytest.mark.parametrize(
    ("name", "phase", "log", "reason", "expected"),
    [
        ("with-sidecar", "Running", "gtm-output: token", "", ("succeeded", "token")),
        ("no-log", "Succeeded", None, "", ("unknown", "")),
        ("too-late", "Failed", "gtm-output: token", "DeadlineExceeded", ("failed", "")),
    ],
)
async def test_exit_code_zero(site, name, phase, log, reason, expected):
    await site.install(name, "demote", nodeName="node")
    async with site.agent():
        running = asyncio.create_task(site.run(order(name, "demote")))
        await site.set_state(name, phase, {"terminated": {"exitCode": 0}}, log, reason)
        result = await running
    assert (result.state, result.output) == expected, result


async def test_a_deleted_pod_is_not_replaced(site):
    await site.install("evicted")
    async with site.agent():
        running = asyncio.create_task(site.run(order("evicted")))
        name = (await site.pod("evicted"))["metadata"]["name"]
    await site.admin.delete(f"{PODS}/{name}")
    await site.admin.patch(f"{PODS}/{name}/status", dict, {"status": {"phase": "Failed"}})
    await site.until_job_failed("evicted")
    async with site.agent():
        assert (await running).state == "unknown"
    assert not await site.objects(PODS, "evicted")


async def test_a_pod_that_cannot_start_gives_the_reason(site):
    await site.install("forbidden", priorityClassName="missing")
    await site.install("no-image")
    async with site.agent():
        running = [asyncio.create_task(site.run(order(name))) for name in ("forbidden", "no-image")]
        await site.set_state("no-image", "Pending", {"waiting": {"reason": "ImagePullBackOff"}})
        forbidden, no_image = await asyncio.gather(*running)
    assert "no PriorityClass with name missing" in forbidden.reason
    assert "could not start: container hook: ImagePullBackOff" in no_image.reason


async def test_a_replaced_agent_cannot_start_a_hook_late(site):
    await site.install("late")

    async def claim_and_lose_leadership(_timeout_s):
        assert (await site.runner.recover(order("late"))).state == "not-started"
        return True

    await site.runner.run(order("late"), claim_and_lose_leadership)
    assert not await site.objects(f"{BATCH}/jobs", "late")
    assert not await site.objects(PODS, "late")


async def test_old_jobs_are_deleted(site):
    await site.install("often")

    async def die(_timeout_s):
        raise InterruptedError

    for number in range(13):
        with pytest.raises(InterruptedError):
            await site.runner.run(order("often", order_id=str(number)), die)

    async def are_all_suspended():
        return all(job["status"].get("conditions") for job in await site.objects(f"{BATCH}/jobs", "often"))

    await until_answered(are_all_suspended, pause_s=0.2)
    async with site.agent():
        running = asyncio.create_task(site.run(order("often")))
        await site.set_state("often", "Succeeded", {"terminated": {"exitCode": 0}})
        assert (await running).state == "succeeded"
    names = [job["metadata"]["name"] for job in await site.objects(f"{BATCH}/jobs", "often")]
    assert len(names) == 11
    assert job_name(order("often")) in names


async def test_unsafe_installations_are_rejected(site):
    async def assert_rejected(name, role, reason, namespace="shop"):
        async with site.agent():
            await site.until_reported(name, role, reason, namespace)
            result = await site.run(order(name, role, reason, namespace=namespace))
        assert result.state == "not-started"
        assert reason in result.reason
        assert not await site.objects(f"{BATCH}/jobs", name)

    await site.install("scheduled", suspend=False)
    await site.install("pasted", "promote", args=["sh", "-c", "promote $(GTM_DEMOTE_OUTPUT)"])
    await site.install("valid", "promote")
    await assert_rejected("scheduled", "run", "set spec.suspend")
    await assert_rejected("pasted", "promote", "read the variable")
    await assert_rejected("valid", "check", "has the role 'promote'")
    await assert_rejected("valid", "promote", "has not opted in", "blog")
    await assert_rejected("valid", "promote", "cannot run in gtm's own", "gtm")
    for path, reason in (
        ("clusterrolebindings", "in every"),
        ("namespaces/gtm/rolebindings", "Jobs in gtm's"),
    ):
        await site.admin.create(f"{RBAC}/{path}", dict, BINDING)
        try:
            await assert_rejected("valid", "promote", reason)
        finally:
            await site.admin.delete(f"{RBAC}/{path}/gtm-hooks")
