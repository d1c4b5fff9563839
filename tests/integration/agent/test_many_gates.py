# SPDX-License-Identifier: Apache-2.0
"""A gateway with many single-active services checks its gates less often, except during a change."""

import json

import pytest
import yaml

from tests.integration.agent.test_single_active import connect, served_by
from tests.integration.agent.two_clusters import two_clusters
from tests.support.envoy import eventually, write_file
from tests.support.gateway_world import service_document
from tests.support.ports import free_port

pytestmark = [pytest.mark.integration, pytest.mark.faults]


async def add_services(fleet, count):
    ports = {f"db-{number}": free_port() for number in range(count)}
    spec = {"routing": {"singleActive": "manual"}}
    documents = []
    for name, port in ports.items():
        spec["ports"] = [{"name": "tcp", "port": port, "protocol": "TCP"}]
        documents.append(service_document(f"shop/{name}", request=None, spec=spec))
    await fleet.apply(*documents)
    for site in (fleet.eu, fleet.us):
        path = site.directory / "services.yaml"
        services = yaml.safe_load(path.read_text())["services"]
        services += [services[-1] | {"name": name, "port": port} for name, port in ports.items()]
        write_file(path.with_suffix(".new"), json.dumps({"services": services})).rename(path)


async def wait_for_checks(site, *, slow):
    async def matches():
        entries = json.loads(await site.envoy.get("/runtime"))["entries"]
        return ("health_check.min_interval" in entries) == slow

    await eventually(matches, f"the checks of {site.name} have {slow=}")


async def test_idle_gates_survive_an_agent_restart_and_speed_up_for_a_switchover(tmp_path):
    async with two_clusters(tmp_path) as fleet:
        eu = fleet.eu
        await fleet.record("eu")
        await served_by("eu", eu.address, fleet.db_port)
        session = await connect(fleet.stack, eu.address, fleet.db_port)
        await add_services(fleet, 20)  # Each has two gates, so only the last one exceeds the limit.
        await wait_for_checks(eu, slow=True)

        await eu.kill_agent()
        await eu.start_agent()
        await fleet.record("eu")
        await eu.reports(is_open=True)
        await wait_for_checks(eu, slow=True)

        await fleet.close_eu(grace_s=600)
        await wait_for_checks(eu, slow=False)
        assert await session.echo("write")
        await fleet.record("eu")
        await wait_for_checks(eu, slow=True)

        await fleet.close_eu()
        await eu.reports(is_open=False)
        assert not await session.echo("write")
        await fleet.record("us")
        await served_by("us", eu.address, fleet.db_port)
