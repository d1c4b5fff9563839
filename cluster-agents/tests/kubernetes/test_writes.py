# SPDX-License-Identifier: Apache-2.0
"""The agent's writes to Kubernetes succeed after API server outages and rejections."""

import asyncio
from typing import Any

import msgspec
import pytest
from prometheus_client import CollectorRegistry

from gtm.kubernetes.client import CONFLICT, NOT_FOUND, KubernetesApi, KubernetesApiError
from gtm.kubernetes.objects import ObjectChange
from gtm.model.ids import ServiceKey
from gtm_agent.kubernetes.core_types import KubeService
from gtm_agent.kubernetes.leader_election import LeaseElection
from gtm_agent.sources.kubernetes.services import KubernetesInventory
from gtm_agent.sources.kubernetes.status_writer import ExportStatusWriter
from tests.support.waiting import until

Tree = dict[str, Any]
AWAY = OSError("connection refused")


class Api(KubernetesApi):
    """Has one Lease at most, keeps all else that is written, and has `troubles` with that at first."""

    def __init__(self, *troubles: Exception) -> None:
        super().__init__(None)
        self.troubles = list(troubles)
        self.lease: Tree | None = None
        self.made = 0
        self.written: list[Tree] = []

    async def send[Decoded](
        self,
        method: str,
        path: str,
        response_type: type[Decoded],
        body: Any = None,
        *,
        accept_header: str = "",
        content_type: str = "",
    ) -> Decoded:
        if "/leases" in path:
            return msgspec.convert(self._lease(method, body), response_type)
        if self.troubles:
            raise self.troubles.pop(0)
        self.written.append(body)
        return msgspec.convert({}, response_type)

    def _lease(self, method: str, body: Tree) -> Tree:
        if method == "POST":
            self.made += 1
        elif self.lease is None:
            raise KubernetesApiError(NOT_FOUND, "not found")
        elif method == "PATCH" and body["metadata"]["resourceVersion"] != self.lease["version"]:
            raise KubernetesApiError(CONFLICT, "changed")
        if method != "GET":
            version = str(self.made + len(self.written))
            self.lease = {"metadata": {"resourceVersion": version}, "spec": body["spec"], "version": version}
        assert self.lease is not None
        return self.lease


async def test_the_leader_labels_its_pod_and_keeps_leading_if_the_lease_is_deleted() -> None:
    api = Api(AWAY, AWAY)
    turn = LeaseElection(api, ServiceKey("gtm", "agent"), "agent-0_1", "agent-0", CollectorRegistry())
    await turn.wait()
    keeping = asyncio.create_task(turn.keep_renewing())
    api.lease = None
    await until(lambda: api.made == 2 and bool(api.written))
    assert api.written == [{"metadata": {"labels": {"gtm.internal/speaks": "true"}}}]
    assert not keeping.done()
    keeping.cancel()
    await asyncio.gather(keeping, return_exceptions=True)


@pytest.mark.parametrize(
    "trouble", [AWAY, KubernetesApiError(403, "forbidden"), KubernetesApiError(429, "too many requests")]
)
async def test_an_event_is_written_once_the_api_server_takes_it(trouble: Exception) -> None:
    api, inventory = Api(trouble), KubernetesInventory()
    metadata = {"namespace": "shop", "name": "db", "labels": {"gtm.internal/export": "true"}}
    service = msgspec.convert({"metadata": metadata, "spec": {"type": "ExternalName"}}, KubeService)
    inventory.update_services([ObjectChange(service.metadata.key, service)])
    inventory.services()
    answers = ExportStatusWriter(api, inventory, lambda: "/serviceexports")
    answers.collect_errors()
    writing = asyncio.create_task(answers.run())
    await until(lambda: not api.troubles)
    answers.collect_errors()
    await until(lambda: bool(api.written))
    assert api.written[0]["involvedObject"]["name"] == "db"
    writing.cancel()
    await asyncio.gather(writing, return_exceptions=True)
