# SPDX-License-Identifier: Apache-2.0
"""Which cluster Istio's locality settings select for callers whose own cluster is down."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from gtm.model.document import Routing
from gtm.routing.compute import compute_plan
from tests.integration.gateways.mesh import Mesh, ask, running_mesh, within
from tests.support.gateway_world import policy_document, route, service_document
from tests.support.pki import make_pki
from tests.unit.routing.worlds import world

pytestmark = pytest.mark.integration


@pytest.fixture
async def mesh(tmp_path: Path) -> AsyncIterator[Mesh]:
    """Three clusters with shop/web."""
    names = ["ap", "eu", "us"]
    pki = make_pki(tmp_path / "pki", names)
    routes = {"shop/web": tuple(route(name, {name: 100}) for name in names)}
    async with running_mesh(tmp_path, pki, names, (service_document("shop/web"),), routes) as found:
        yield found
        assert found.refusals == []


@pytest.mark.parametrize("heir", ["ap", "us"])
@pytest.mark.parametrize(
    ("setting", "share"),
    [
        ("failover: [{from: eu, to: %s}]", 1.0),
        # Half of the first priority's endpoints are there, which carry 70 %; without the label it is a half.
        ("failoverPriority: [topology.kubernetes.io/region]", 0.7),
    ],
)
async def test_callers_of_a_dead_cluster_fail_over_as_the_locality_setting_specifies(
    mesh: Mesh, session: aiohttp.ClientSession, setting: str, share: float, heir: str
) -> None:
    setting = setting.replace("%s", heir)
    # By priority the heir is the one in eu's own region.
    regions = {heir: "eu"} if "Priority" in setting else {}
    rule = policy_document(f"""
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{namespace: shop, name: web}}
spec:
  host: web.shop.svc.cluster.local
  trafficPolicy:
    loadBalancer: {{localityLbSetting: {{enabled: true, {setting}}}}}
    outlierDetection: {{consecutive5xxErrors: 100, interval: 1s, baseEjectionTime: 1m}}
""")
    before = world(Routing(strategy="istioLocality"), healthy={"ap": 10, "eu": 0, "us": 10}, regions=regions)
    plan, _ = compute_plan(before.evolve(documents=before.documents.set(rule.key, rule)))
    mesh.publish(routes={"shop/web": plan.services["shop/web"].routes}, policies=(rule,))
    await mesh.settle()
    found: Counter[str] = Counter()
    for _ in range(30):
        # A POST: a GET that a stalled machine answers late would be tried again elsewhere.
        answers = await asyncio.gather(*(ask(session, mesh.sites["eu"], method="POST") for _ in range(10)))
        found.update(str(body["backend"]).partition("/")[0] for _, _, body in answers)
    assert within(found[heir], 300, share), found
