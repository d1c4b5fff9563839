# SPDX-License-Identifier: Apache-2.0
"""Pods that a drill ends, through a real API server and with the rights of the agent's roles alone."""

from typing import Any

import pytest

from gtm.kubernetes.client import KubernetesApi
from gtm.model.ids import ServiceKey
from gtm_agent.drills.pods import kill_pods
from gtm_agent.drills.verify import OrderRejected
from tests.integration.kubernetes.world import AGENT, NEEDS_PLANE, Cluster
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.kubernetes,
    NEEDS_PLANE,
]
DOOMED = ServiceKey("shop", "doomed")


async def test_pods_behind_a_service_are_told_to_go(cluster: Cluster) -> None:
    await cluster.service("doomed")
    for number in range(2):
        await cluster.pod(f"doomed-{number}", f"10.244.9.{number + 1}", app="doomed")
    path = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices"

    async def are_listed() -> bool:
        label = "labelSelector=kubernetes.io/service-name%3Ddoomed"
        found: dict[str, Any] = await cluster.api.get(f"{path}?{label}", dict)
        return sum(len(part["endpoints"] or ()) for part in found["items"]) == 2

    async def is_going(number: int) -> bool:
        pod: dict[str, Any] = await cluster.api.get(f"/api/v1/namespaces/shop/pods/doomed-{number}", dict)
        return "deletionTimestamp" in pod["metadata"]

    await until_answered(are_listed)
    agent, nobody = (KubernetesApi(cluster.plane.kubeconfig(user)) for user in (AGENT, "nobody"))
    try:
        with pytest.raises(OrderRejected, match="give the agent the role gtm-agent-drills"):
            await kill_pods(nobody, [DOOMED], only_one=False)
        with pytest.raises(OrderRejected, match="have no pods"):
            await kill_pods(agent, [ServiceKey("shop", "unknown")], only_one=False)
        assert await kill_pods(agent, [DOOMED], only_one=True) == ["shop/doomed-0"]
        assert [await is_going(number) for number in range(2)] == [True, False]
        assert await kill_pods(agent, [DOOMED], only_one=False) == ["shop/doomed-0", "shop/doomed-1"]
        assert await is_going(1)
    finally:
        await agent.close()
        await nobody.close()
        for number in range(2):
            await cluster.end(f"doomed-{number}")
        await cluster.delete("/api/v1/namespaces/shop/services/doomed")
