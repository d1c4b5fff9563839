# SPDX-License-Identifier: Apache-2.0
"""When a gateway pod starts its Envoy. The chart's init container runs against the chart's own Services."""

import asyncio
import os
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from gtm.xds.resources.names import WANTS_BBR
from tests.integration.deploy.test_charts import AGENT
from tests.support.helm import expand, find, render
from tests.support.kubernetes import needs
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.kubernetes, needs("helm")]


async def release(version, **gateway):
    values = {
        **AGENT,
        "agent": {},
        "image": {"tag": version},
        "gateway": {"image": f"envoy:{version}", **gateway},
    }
    return await render("gtm-cluster-agent", values)


def gateway_pod(objects):
    return find(objects, "Deployment", "gtm-gateway")["spec"]["template"]


def agent_pod(objects, *, is_leader=True):
    labels = find(objects, "StatefulSet", "gtm-agent")["spec"]["template"]["metadata"]["labels"]
    return {"metadata": {"labels": labels | ({"gtm.internal/speaks": "true"} if is_leader else {})}}


class Cluster:
    """Imitates kube-proxy: a Service's port accepts connections while it selects a ready pod."""

    def __init__(self, objects, directory, stack):
        self._objects, self._directory, self._stack = objects, directory, stack
        self._services = {
            f"{item['metadata']['name']}.gtm.svc/{port['port']}": (item["spec"]["selector"], free_port())
            for item in objects
            if item["kind"] == "Service"
            for port in item["spec"]["ports"]
        }
        self._servers = {}

    async def set_ready(self, *pods):
        for selector, port in self._services.values():
            is_selected = any(selector.items() <= pod["metadata"]["labels"].items() for pod in pods)
            if is_selected and port not in self._servers:
                server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", port)
                self._servers[port] = await self._stack.enter_async_context(server)
            elif not is_selected and port in self._servers:
                self._servers.pop(port).close()

    def _value(self, variable):
        if source := variable.get("valueFrom", {}).get("configMapKeyRef"):
            return find(self._objects, "ConfigMap", source["name"])["data"][source["key"]]
        if ".svc/" in variable["value"]:
            return f"127.0.0.1/{self._services[variable['value']][1]}"
        return variable["value"].replace("/tmp/", f"{self._directory}/")

    async def start(self, pod):
        (container,) = pod["spec"]["initContainers"]
        variables = {variable["name"]: self._value(variable) for variable in container["env"]}
        process = await asyncio.create_subprocess_exec(
            *(expand(word, variables) for word in container["command"]),
            env=variables | {"PATH": os.environ["PATH"]},
            stdout=asyncio.subprocess.PIPE,
        )
        self._stack.push_async_callback(process.communicate)
        self._stack.callback(lambda: process.returncode is None and process.terminate())
        return process

    async def run(self, pod):
        return await output_of(await self.start(pod))


async def output_of(process):
    await until(lambda: process.returncode is not None)
    assert process.returncode == 0
    return (await process.stdout.read()).decode()


@asynccontextmanager
async def cluster_with(objects, directory, *ready_pods):
    async with AsyncExitStack() as stack:
        cluster = Cluster(objects, directory, stack)
        await cluster.set_ready(*ready_pods)
        yield cluster


@pytest.mark.parametrize(
    "ports", [{}, {"egress": 0}, {"egress": 0, "ingress": 0}], ids=["egress", "ingress", "public"]
)
async def test_a_new_gateway_waits_until_a_new_agent_leads(ports, tmp_path):
    old, new = await release("1", ports=ports), await release("2", ports=ports)
    ready = gateway_pod(old), agent_pod(old), agent_pod(new, is_leader=False)
    async with cluster_with(new, tmp_path, *ready) as cluster:
        process = await cluster.start(gateway_pod(new))
        assert b"waiting up to 120 s" in await process.stdout.readline()
        await cluster.set_ready(gateway_pod(old), agent_pod(new))
        assert "the agent is up to date" in await output_of(process)


async def test_the_wait_ends_when_the_old_gateways_are_lost(tmp_path):
    old, new = await release("1"), await release("2")
    async with cluster_with(new, tmp_path, gateway_pod(old), agent_pod(old)) as cluster:
        process = await cluster.start(gateway_pod(new))
        assert b"waiting" in await process.stdout.readline()
        await cluster.set_ready(agent_pod(old))
        assert "no other gateway serves" in await output_of(process)


async def test_the_wait_has_a_limit_and_a_restarted_pod_does_not_repeat_it(tmp_path):
    old, new = await release("1"), await release("2", agentWaitSeconds=2)
    async with cluster_with(new, tmp_path, gateway_pod(old), agent_pod(old)) as cluster:
        assert "no upgraded agent serves after 2 s" in await cluster.run(gateway_pod(new))
        assert await cluster.run(gateway_pod(new)) == "starting the gateway: this pod has run before\n"


async def test_a_replacement_never_waits_in_any_state_of_the_agents(tmp_path_factory):
    old, new = await release("1"), await release("2")
    replaced_and_ready = [(old, [old]), (old, [old, new]), (new, [new]), (new, [old, new]), (new, [])]
    for agents in ([], [agent_pod(old)], [agent_pod(new)]):
        for replaced, ready in replaced_and_ready:
            pods = [*agents, *map(gateway_pod, ready)]
            async with cluster_with(new, tmp_path_factory.mktemp("pod"), *pods) as cluster:
                assert (await cluster.run(gateway_pod(replaced))).startswith("starting the gateway")


@pytest.mark.parametrize("gateway", [{"agentWaitSeconds": 0}, {"image": "envoy:distroless-v1.40.0"}])
async def test_an_image_without_bash_gets_no_init_container(gateway):
    assert "initContainers" not in gateway_pod(await release("1", **gateway))["spec"]


async def test_envoy_chooses_its_workers_unless_concurrency_is_set():
    default, limited = await release("1"), await release("1", concurrency=2)
    arguments = gateway_pod(default)["spec"]["containers"][0]["args"]
    assert "--concurrency" not in arguments
    assert gateway_pod(limited)["spec"]["containers"][0]["args"] == [*arguments, "--concurrency", "2"]
    with pytest.raises(RuntimeError, match="concurrency"):
        await release("1", concurrency=0)


async def test_the_bootstrap_asks_for_bbr_only_if_it_is_set():
    for bbr in (False, True):
        arguments = gateway_pod(await release("1", bbr=bbr))["spec"]["containers"][0]["args"]
        assert (f'"name":"{WANTS_BBR}"' in " ".join(arguments)) == bbr
