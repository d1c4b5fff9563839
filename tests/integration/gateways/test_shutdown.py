# SPDX-License-Identifier: Apache-2.0
"""A gateway stops under load with the Helm chart's arguments and preStop hook."""

import asyncio
from collections import Counter

import pytest

from tests.integration.deploy.test_charts import AGENT
from tests.integration.gateways.mesh import apply, ask, running_mesh
from tests.integration.gateways.test_slow_callers import LONG_TIMEOUTS
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.helm import find, render
from tests.support.kubernetes import needs

pytestmark = [pytest.mark.integration, needs("helm")]


async def test_a_gateway_that_stops_fails_no_post(tmp_path, pki, session):
    objects = await render("gtm-cluster-agent", {**AGENT, "gateway": {**AGENT["gateway"], "drainSeconds": 2}})
    (envoy,) = find(objects, "Deployment", "gtm-gateway")["spec"]["template"]["spec"]["containers"]
    arguments = tuple(envoy["args"][envoy["args"].index("--drain-time-s") :])
    *shell, script = envoy["lifecycle"]["preStop"]["exec"]["command"]
    services = (service_document("shop/web", request=None),)
    routes = {"shop/web": (route("eu", {"us": 100}, ["eu"]), route("us", {"us": 100}))}
    async with running_mesh(tmp_path, pki, ["eu", "us"], services, routes, 1, arguments=arguments) as mesh:
        eu, us = mesh.sites.values()
        await apply(mesh, LONG_TIMEOUTS.replace("NAME", "web"))
        for site in (eu, us):
            site.backends["shop/web"][0].delay_s = 0.3
        responses, stopped = Counter(), asyncio.Event()

        async def post():
            while not stopped.is_set():
                status, headers, _ = await ask(session, eu, method="POST")
                responses[status, headers.get("x-gtm-cluster")] += 1

        async with asyncio.TaskGroup() as group:
            for _ in range(8):
                group.create_task(post())
            await eventually(lambda: responses[200, "us"] > 8, "requests reach us")
            assert "127.0.0.1/9901" in script
            script = script.replace("127.0.0.1/9901", us.admin.replace(":", "/"))
            hook = await asyncio.create_subprocess_exec(*shell, script)
            assert await hook.wait() == 0
            await us.envoy.kill()
            total = responses.total()
            await eventually(lambda: responses.total() > total + 16, "requests after the stop")
            stopped.set()
        assert set(responses) == {(200, "us"), (200, "eu")}, responses
