# SPDX-License-Identifier: Apache-2.0
"""Three clusters with control planes of their own: what one exports, another calls, whatever happens."""

from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.integration.kubernetes.fleet import Fleet, calling, running_fleet
from tests.integration.kubernetes.world import NEEDS_PLANE
from tests.support.network import SKIP_REASON, own_network
from tests.support.waiting import until, until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="session"),
    NEEDS_PLANE,
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
    pytest.mark.timeout(500),
]
HOST = "web.shop.svc.clusterset.local"
EXPORTS = "/apis/multicluster.x-k8s.io/v1beta1/namespaces/shop/serviceexports"


async def test_exports_are_called_from_elsewhere_whatever_happens(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """With no document but the clusters': a ServiceExport is enough."""
    with own_network():
        async with running_fleet(tmp_path, ["eu", "us", "ap"]) as fleet:
            eu, us, ap = fleet.sites.values()
            for site in (eu, us):
                await site.cluster.service("web")
                await site.start_pod("web-0", 1)
                await site.cluster.export("web")
            await us.cluster.service("sql", "tcp", 5432)
            await us.start_pod("sql-0", 9, app="sql")
            await us.cluster.export("sql")
            places = await ap.until_reached("gtm-web")
            assert places == {("10.3.0.1", 9080)}, "its own gateway"
            async with calling(places, HOST) as answers:
                await until(lambda: any("web-0" in name for name in answers), 90)
                async with calling(await ap.until_reached("gtm-sql", "tcp"), "any") as rows:
                    await until(lambda: rows["us sql-0"] > 0, 90)
                answers.clear()  # until here the gateway had yet to hear of it
                await _go_through(fleet, answers)
            lost = {name: count for name, count in answers.items() if " web-" not in name}
            assert not lost, answers
            record_property("requests", answers.total())

            await fleet.start_agents("us")
            for site in (eu, us):
                await site.cluster.delete(f"{EXPORTS}/web")

            async def gone() -> bool:
                return not await ap.places("gtm-web", "http")

            await until_answered(gone, 90)


async def _go_through(fleet: Fleet, answers: Counter[str]) -> None:
    eu, us, ap = fleet.sites.values()

    async def answered(*names: str) -> None:
        """Some more requests, by one of these pods at last."""
        before = answers.copy()
        await until(lambda: any(answers[name] > before[name] + 5 for name in names), 90)

    for site in (eu, us):  # a rolling update
        await site.start_pod("web-1", 2)
        await site.end_pod("web-0")
    await answered("eu web-1", "us web-1")
    for site in (eu, us):  # the loss of a zone's node
        await site.start_pod("web-2", 3, "b")
        await answered("eu web-2", "us web-2")
        await site.lose_node("web-2")
    await answered("eu web-1", "us web-1")
    for site in (eu, ap):  # API servers die, and return
        await site.cluster.plane.kill()
    await answered("eu web-1", "us web-1")
    for site in (eu, ap):
        await site.cluster.plane.start()
    for site in (eu, ap):  # so do agents
        await site.kill_agent()
    await answered("eu web-1", "us web-1")
    await fleet.start_agents("eu", "ap")
    await us.cut_off()
    await answered("eu web-1")
