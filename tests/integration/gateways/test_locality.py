# SPDX-License-Identifier: Apache-2.0
"""Istio's locality settings, planned for a fleet and checked by request counts on real gateways."""

import asyncio
from collections import Counter

import aiohttp
import pytest

from gtm.model.document import Routing
from gtm.routing.compute import compute_plan
from tests.integration.gateways.mesh import Mesh, ask, within
from tests.support.gateway_world import policy_document
from tests.unit.routing.worlds import world

pytestmark = pytest.mark.integration


@pytest.mark.parametrize(
    ("setting", "healthy", "share"),
    [
        ('distribute: [{from: "eu/*", to: {"eu/*": 70, "us/*": 30}}]', {"eu": 10, "us": 10}, 0.3),
        ("failover: [{from: eu, to: us}]", {"eu": 10, "us": 10}, 0.0),
        ("failover: [{from: eu, to: us}]", {"eu": 0, "us": 10}, 1.0),
        ("failoverPriority: [topology.kubernetes.io/region]", {"eu": 10, "us": 10}, 0.0),
    ],
)
async def test_callers_are_distributed_as_the_locality_setting_specifies(
    mesh: Mesh, session: aiohttp.ClientSession, setting: str, healthy: dict[str, int], share: float
) -> None:
    rule = policy_document(f"""
apiVersion: networking.istio.io/v1beta1
kind: DestinationRule
metadata: {{namespace: shop, name: web}}
spec:
  host: web.shop.svc.cluster.local
  trafficPolicy:
    loadBalancer: {{localityLbSetting: {{enabled: true, {setting}}}}}
    outlierDetection: {{consecutive5xxErrors: 100, interval: 1s, baseEjectionTime: 1m}}
""")
    before = world(Routing(strategy="istioLocality"), healthy=healthy)
    plan, _ = compute_plan(before.evolve(documents=before.documents.set(rule.key, rule)))
    mesh.publish(routes={"shop/web": plan.services["shop/web"].routes}, policies=(rule,))
    await mesh.settle()
    found: Counter[str] = Counter()
    for _ in range(30):
        # A POST: a GET that a stalled machine answers late would be tried again elsewhere.
        answers = await asyncio.gather(*(ask(session, mesh.sites["eu"], method="POST") for _ in range(10)))
        found.update(str(body["backend"]).partition("/")[0] for _, _, body in answers)
    assert within(found["us"], 300, share), found
