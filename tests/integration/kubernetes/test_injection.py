# SPDX-License-Identifier: Apache-2.0
"""The chart's webhook, settings and permissions with the agent's server, against a real API server."""

import asyncio
import json
import os
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import pytest_asyncio
import yaml
from prometheus_client import CollectorRegistry

from gtm.identity.ca.authority import Authority
from gtm.kubernetes.client import KubernetesApi
from gtm.runtime.waiting import cancel_and_wait
from gtm.settings.load import load_settings
from gtm.xds.injection.selection import OTHER_PROXIES, skip_reason
from gtm_agent.identities import AgentIdentityFiles
from gtm_agent.injection.cpu_quota import requires_cpu_limit
from gtm_agent.injection.missed_pods import MissedPodScanner
from gtm_agent.local_cluster import AgentLocalComponents
from gtm_agent.settings import AgentSettings
from gtm_agent.sidecars.network_policy.watch import NetworkWatch
from gtm_agent.sidecars.reporter import InterceptionReporter
from gtm_agent.sources.kubernetes.source import KubernetesSource
from tests.integration.kubernetes.world import AGENT, NEEDS_PLANE
from tests.support.command import Command
from tests.support.helm import find, render
from tests.support.injection import init_container_names, make_pod
from tests.support.kubernetes import needs, tool
from tests.support.network_policies import (
    AGENT_LABELS,
    STRICT,
    database_assignment,
    network_policy,
    sidecar_assignment,
)
from tests.support.pki import make_pki
from tests.support.ports import free_port
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.kubernetes,
    NEEDS_PLANE,
    needs("helm"),
]

ENABLED = {"gtm.internal/inject": "enabled"}
DISABLED = {"gtm.internal/inject": "disabled"}
WEBHOOK = "zz-gtm-edge-injection"


async def render_chart(plane, directory, port):
    pki = make_pki(directory / "pki", ["eu"])
    Authority.create(directory / "ca", "workloads.test")
    injection = {"listen": f"127.0.0.1:{port}", "agent_address": "localhost:18003"}
    settings = {
        "state_dir": str(directory),
        "identity": {"dir": str(pki.agent_folder("eu"))},
        "sources": [{"kubernetes": {"kubeconfig": str(plane.kubeconfig(AGENT))}}],
        "sidecars": {"ca": str(directory / "ca"), "injection": injection},
    }
    values = {
        "cluster": "eu",
        "region": "eu",
        "trustDomain": "eu.test",
        "etcd": {"endpoints": ["127.0.0.1:1"]},
        "managers": ["127.0.0.1:1"],
        "agent": {"sidecarsPort": 18003, "sidecarsCaSecret": "ca", "settings": settings},
        "injection": {"enabled": True, "serviceNetworks": ["10.96.0.0/16"]},
    }
    return await render("gtm-cluster-agent", values, "edge", "--kube-version", await plane.version())


async def is_webhook_ready(plane):
    """The API server rejects pods until the agent listens and has published its CA."""
    try:
        return await is_injected(plane, "meshed", make_pod())
    except RuntimeError as error:
        if "failed calling webhook" not in str(error):
            raise
        return False


@pytest_asyncio.fixture(loop_scope="session")
async def webhook(cluster, tmp_path):
    """The agent's webhook task. The API server reaches it by URL, because no node runs Services."""
    plane, port = cluster.plane, free_port()
    objects = await render_chart(plane, tmp_path, port)
    configuration = find(objects, "MutatingWebhookConfiguration", WEBHOOK)
    for entry in configuration["webhooks"]:
        entry["clientConfig"] = {"url": f"https://localhost:{port}{entry['clientConfig']['service']['path']}"}
        entry["timeoutSeconds"] = 30
    role = find(objects, "ClusterRole", "gtm-edge-agent-injection")
    binding = find(objects, "ClusterRoleBinding", "gtm-edge-agent-injection")
    binding["subjects"] = [{"kind": "User", "name": AGENT}]
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "meshed", "labels": ENABLED}}
    await plane.apply(role, binding, namespace, configuration)
    (tmp_path / "agent.yaml").write_text(find(objects, "ConfigMap", "edge-agent")["data"]["agent.yaml"])
    settings = load_settings(AgentSettings, tmp_path / "agent.yaml", {})
    local = AgentLocalComponents(settings, AgentIdentityFiles(settings), CollectorRegistry())
    async with local.kubernetes:
        (server,) = [
            asyncio.create_task(task.run()) for task in local.tasks() if task.name == "sidecar injection"
        ]
        try:
            await until_answered(lambda: is_webhook_ready(plane), pause_s=0.3)
            yield server
        finally:
            await cancel_and_wait(server)
            await plane.kubectl("delete", "mutatingwebhookconfiguration", WEBHOOK)
            await plane.kubectl("delete", "clusterrolebinding", binding["metadata"]["name"])


async def create(plane, namespace, pod, dry_run="server"):
    flags = ("-n", namespace, f"--dry-run={dry_run}", "--validate=false", "-o", "json")
    return json.loads(await plane.kubectl("create", *flags, "-f", "-", stdin=json.dumps(pod)))


async def is_injected(plane, namespace, pod):
    return init_container_names(await create(plane, namespace, pod)) == ["gtm-init", "gtm-sidecar"]


async def test_labels_select_pods_and_the_command_prints_the_same_change(cluster, webhook, tmp_path):
    plane = cluster.plane
    assert await is_injected(plane, "shop", make_pod({"labels": ENABLED}))
    assert not await is_injected(plane, "shop", make_pod())
    assert not await is_injected(plane, "kube-system", make_pod({"labels": ENABLED}))
    assert not await is_injected(plane, "meshed", make_pod({"labels": DISABLED}))
    assert not await is_injected(plane, "meshed", make_pod(spec={"hostNetwork": True}))
    with pytest.raises(RuntimeError, match="'http' is not a port"):
        await create(
            plane, "meshed", make_pod({"annotations": {"gtm.internal/exclude-inbound-ports": "http"}})
        )

    pod = make_pod(readinessProbe={"httpGet": {"port": 80}}, livenessProbe={"tcpSocket": {"port": 80}})
    path = tmp_path / "pod.yaml"
    path.write_text(yaml.safe_dump(pod), encoding="utf-16", newline="\r\n")
    search_path = f"{Path(tool('kubectl')).parent}:{os.environ['PATH']}"
    gtm = Command(tmp_path, KUBECONFIG=str(plane.kubeconfig()), PATH=search_path, HOME=str(tmp_path))
    result = await gtm("inject", "-f", str(path))
    assert result.code == 0, result.err
    await plane.kubectl("create", "--dry-run=server", "--validate=strict", "-f", "-", stdin=result.out)
    from_command = await create(plane, "meshed", yaml.safe_load(result.out))
    assert from_command["spec"] == (await create(plane, "meshed", pod))["spec"]


async def test_only_a_quota_without_a_limit_range_requires_a_cpu_limit(cluster, webhook):
    plane = cluster.plane
    pod = await create(plane, "meshed", make_pod(resources={"limits": {"cpu": "200m"}}))
    assert "cpu" not in pod["spec"]["initContainers"][1]["resources"]["limits"]

    await plane.kubectl("create", "namespace", "limited")
    header = {"apiVersion": "v1", "metadata": {"namespace": "limited", "name": "cpu"}}
    async with KubernetesApi(plane.kubeconfig(AGENT)) as api:
        await plane.apply(header | {"kind": "ResourceQuota", "spec": {"hard": {"limits.cpu": "10"}}})
        await until_answered(lambda: requires_cpu_limit(api, "limited"))
        limits = [{"type": "Container", "max": {"cpu": "300m"}}]
        await plane.apply(header | {"kind": "LimitRange", "spec": {"limits": limits}})
        assert not await requires_cpu_limit(api, "limited")


async def test_only_pods_that_need_a_sidecar_wait_during_an_outage(cluster, webhook):
    plane = cluster.plane
    injected = await create(plane, "meshed", make_pod())
    await plane.apply(
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "gtm", "labels": ENABLED}}
    )
    await cancel_and_wait(webhook)

    linux = make_pod({"annotations": {"a": "b"}}, {"nodeSelector": {"kubernetes.io/os": "linux"}})
    for namespace, pod in (
        ("meshed", make_pod()),
        ("meshed", linux),
        ("shop", make_pod({"labels": ENABLED})),
    ):
        with pytest.raises(RuntimeError, match="failed calling webhook"):
            await create(plane, namespace, pod)
    for namespace in ("gtm", "kube-system"):
        await create(plane, namespace, make_pod({"labels": ENABLED}))
    await create(plane, "shop", make_pod())
    unchanged = [
        make_pod({"labels": DISABLED}),
        make_pod({"labels": {"app.kubernetes.io/part-of": "gtm"}}),
        make_pod(spec={"hostNetwork": True}),
        make_pod(spec={"os": {"name": "windows"}}),
        make_pod(spec={"nodeSelector": {"kubernetes.io/os": "windows"}}),
        make_pod(
            {"annotations": {"kubernetes.io/config.mirror": "1"}}, {"nodeName": "a", "serviceAccountName": ""}
        ),
        *(make_pod(spec={"containers": [{"name": proxy, "image": "a"}]}) for proxy in OTHER_PROXIES),
        make_pod(spec=injected["spec"]),
    ]
    for pod in unchanged:
        assert skip_reason(pod, "meshed", "gtm")
        await create(plane, "meshed", pod)


async def test_a_pod_from_before_its_label_is_reported(cluster, webhook):
    plane = cluster.plane
    await create(plane, "meshed", make_pod({"name": "injected"}), "none")
    await create(plane, "meshed", make_pod({"name": "opted-out", "labels": DISABLED}), "none")
    await create(plane, "meshed", make_pod({"name": "missed", "labels": DISABLED}), "none")
    await create(plane, "default", make_pod({"name": "labelled"}), "none")
    await plane.kubectl("label", "-n", "meshed", "pod/missed", "gtm.internal/inject-")
    await plane.kubectl("label", "-n", "default", "pod/labelled", "gtm.internal/inject=enabled")
    async with KubernetesApi(plane.kubeconfig(AGENT)) as api:
        scanner = MissedPodScanner(api, "gtm")
        await scanner.scan()
    assert scanner.pod_names == ("default/labelled", "meshed/missed")


@asynccontextmanager
async def interception_reporter(plane, directory, assignment=None):
    """Yield a function that waits until the agent reports a conflict with some text, and returns it.

    With None, the function waits until no conflict is left.
    """
    assignment = assignment or sidecar_assignment(make_pki(directory / "fleet", ["eu"]), "shop/cart")
    async with KubernetesApi(plane.kubeconfig(AGENT)) as api:
        source = KubernetesSource(api, CollectorRegistry())
        network = NetworkWatch(api, lambda: frozenset({("10.244.9.1", 15001)}))
        reporter = InterceptionReporter(api, source, network)

        async def wait_for_conflict(text):
            async def is_reported():
                await reporter.update(assignment)
                if text is None:
                    return not reporter.conflicts
                return any(text in conflict.problem for conflict in reporter.conflicts)

            await until_answered(is_reported)
            await reporter.write_events()
            return next(iter(reporter.conflicts), None)

        tasks = [asyncio.create_task(source.run(lambda _: None)), asyncio.create_task(network.run())]
        try:
            yield wait_for_conflict
        finally:
            for task in tasks:
                await cancel_and_wait(task)


async def test_a_missing_permission_for_network_policies_is_reported(cluster, tmp_path):
    async with interception_reporter(cluster.plane, tmp_path) as wait_for_conflict:
        assert "networkpolicies" in (await wait_for_conflict("cannot read")).fix


async def test_events_explain_direct_calls_and_the_suggested_policy_applies(cluster, webhook, tmp_path):
    plane, service_path = cluster.plane, "/api/v1/namespaces/shop/services/cart"
    await cluster.service("cart", **{"gtm.internal/export": "true"})
    await cluster.patch(
        service_path, {"spec": {"sessionAffinity": "ClientIP", "internalTrafficPolicy": "Local"}}
    )
    await cluster.pod("gateway-9", "10.244.9.1", app="gateway-9")
    await plane.apply(network_policy("cart", "Ingress", "[]"))
    try:
        async with interception_reporter(plane, tmp_path) as wait_for_conflict:
            conflict = await wait_for_conflict("blocks the gateways from shop/cart:80")
            assert "app: gateway-9" in conflict.manifests
            await plane.apply(list(yaml.safe_load_all(conflict.manifests))[-1])
            await wait_for_conflict("can bypass")
        events = await plane.kubectl("describe", "service", "-n", "shop", "cart")
        assert "to honour sessionAffinity: ClientIP and internalTrafficPolicy: Local" in events
        assert "NetworkPolicy shop/cart blocks the gateways" in events
    finally:
        await cluster.delete(service_path)
        await cluster.end("gateway-9")
        await plane.kubectl("delete", "networkpolicies,events", "-n", "shop", "--all")


async def test_a_database_is_reported_until_the_suggested_policy_protects_it(cluster, webhook, tmp_path):
    plane, service_path = cluster.plane, "/api/v1/namespaces/shop/services/db"
    assignment = database_assignment(make_pki(tmp_path / "fleet", ["eu"]), STRICT)
    await cluster.service("db", "tcp", 5432, **{"gtm.internal/export": "true"})
    await cluster.pod("gateway-9", "10.244.9.1", app="gateway-9")
    await cluster.pod("agent-9", "10.244.9.2", app="agent-9", **AGENT_LABELS)
    await cluster.pod("db-9", "10.244.9.3", app="db", **{"gtm.internal/injected": "true"})
    await plane.kubectl("annotate", "-n", "shop", "pod/db-9", "gtm.internal/exclude-inbound-ports=8080")
    try:
        async with interception_reporter(plane, tmp_path, assignment) as wait_for_conflict:
            conflict = await wait_for_conflict("shop/db:5432 can be reached around the gateways")
            assert "component: agent" in conflict.manifests
            await plane.kubectl("apply", "--validate=strict", "-f", "-", stdin=conflict.manifests)
            await wait_for_conflict(None)
            await cluster.patch(service_path, {"spec": {"type": "NodePort"}})
            await wait_for_conflict("NodePort")
            await cluster.patch(service_path, {"spec": {"type": "ExternalName", "externalName": "db.test"}})
            await wait_for_conflict("ExternalName")
    finally:
        await cluster.delete(service_path)
        for pod in ("gateway-9", "agent-9", "db-9"):
            await cluster.end(pod)
        await plane.kubectl("delete", "networkpolicies,events", "-n", "shop", "--all")
