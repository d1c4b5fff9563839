# SPDX-License-Identifier: Apache-2.0
"""DNS in front of a team's own ingress, from three real API servers to the answers that clients get.

All tests share one fleet. The operations come first, because a drill needs a healthy fleet. The cases then
run at the same time, each in its own namespaces. The loss of a cluster comes last.
"""

import asyncio

import pytest
import pytest_asyncio

from tests.integration.kubernetes.world import NEEDS_PLANE
from tests.support.network import SKIP_REASON
from tests.support.own_ingress_app import App, until_checked, until_processed
from tests.support.own_ingress_cases import CASES, ZONES
from tests.support.own_ingress_fleet import FAST_WITNESS, eventually, running_fleet

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="session"),
    NEEDS_PLANE,
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]
CONCURRENT_CASES = 16


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def fleet(tmp_path_factory):
    async with running_fleet(tmp_path_factory.mktemp("own-ingress"), FAST_WITNESS) as running:
        yield running


async def test_a_healthy_cluster_can_be_drained_and_drilled_despite_a_rival_claim(fleet):
    async with App(fleet) as app, App(fleet, "rival") as rival:
        eu, us = await app.deploy()
        rival_eu, _ = await rival.deploy()
        await until_checked(us.balancer)

        drain = await fleet.gtm("drain", "eu", "--reason=test", "--step=100%", "--every=1s")
        assert drain.code == 0, drain.out + drain.err
        try:
            await app.until_answered(us)
        finally:
            undrain = await fleet.gtm("undrain", "eu")
        assert undrain.code == 0, undrain.out + undrain.err
        await app.until_answered(eu)

        await rival_eu.change_ingress("web", {rival.host: "web", app.host: "web"})
        await rival_eu.until_event("web", app.host)
        scenario = ("--without=eu", f"--url=http://{app.host}/", "--allow-unprobed")
        await eventually(
            lambda: fleet.gtm("drill", "plan", *scenario), lambda ran: ran.code == 0, "an accepted drill plan"
        )
        drill = asyncio.create_task(fleet.gtm("drill", "run", *scenario, "--yes"))
        answered = set()
        while not drill.done():
            answered.update(await fleet.answers(app.host))
            await asyncio.wait([drill], timeout=0.1)
        assert drill.result().code == 0, drill.result().out + drill.result().err
        assert answered == {eu.balancer, us.balancer}
        await app.until_answered(eu)


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def running_cases(fleet, request):
    """Start all selected cases, and yield their tasks by name."""
    await fleet.apply(*ZONES)
    slots = asyncio.Semaphore(CONCURRENT_CASES)

    async def run(name):
        async with slots:
            await CASES[name](fleet)

    selected = [item for item in request.session.items if getattr(item, "function", None) is test_case]
    names = [item.callspec.params["name"] for item in selected]
    tasks = {name: asyncio.create_task(run(name)) for name in names}
    yield tasks
    for task in tasks.values():
        task.cancel()
    await asyncio.gather(*tasks.values(), return_exceptions=True)


@pytest.mark.parametrize("name", CASES)
async def test_case(running_cases, name):
    await running_cases[name]


async def test_a_dead_cluster_whose_load_balancer_responds_503_fails_over_as_forecast(fleet):
    """The three neighbours share the address, so that it has more hosts than a witness requests."""
    async with App(fleet) as app, App(fleet) as second, App(fleet) as third, App(fleet) as fourth:
        eu, us = await app.deploy()
        neighbours = (second, third, fourth)
        await asyncio.gather(*(each.deploy([eu.balancer, us.balancer]) for each in neighbours))
        await until_processed(fleet)
        whatif = await fleet.gtm("whatif", "--without=eu", "--output=json")
        assert whatif.code == 0, whatif.err
        service = f"{app.namespace}/web"
        changes = [change for change in whatif.json()["shares"] if change["service"] == service]
        assert {change["cluster"] for change in changes if change["after"]} == {"us"}, whatif.out

        await fleet.stop("eu", kill=True)
        eu.balancer.status = 503
        for each in (app, *neighbours):
            await each.until_answered(us)
