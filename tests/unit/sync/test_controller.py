# SPDX-License-Identifier: Apache-2.0
"""Following a cluster whose API, or whose objects, aren't as they should be."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

from structlog.testing import capture_logs

from gtm.api.client import ApiClient
from gtm.sync.controller import SyncController
from gtm.sync.kubernetes_client import ClusterObjects, ClusterRefused, GroupVersionPlural, ObjectListing
from tests.support.waiting import until

Tree = dict[str, Any]


class Cluster(ClusterObjects):
    """Has two GlobalServices and a VirtualService; an old definition refuses the status of `cart`."""

    def __init__(self) -> None:
        self.told: list[str] = []

    async def list(self, place: GroupVersionPlural, selector: str) -> ObjectListing | None:
        kinds = {
            "globalservices": [
                _object("cart", {"ports": [{"name": "http", "port": 80}]}),
                _object("web", {}),
            ],
            "virtualservices": [_object("web", {"hosts": 3})],
        }
        return ObjectListing(kinds[place[2]], "1") if place[2] in kinds else None

    async def changes(self, place: GroupVersionPlural, selector: str, revision: str) -> AsyncIterator[Tree]:
        await asyncio.Event().wait()
        yield {}

    async def patch_status(self, place: GroupVersionPlural, tree: Tree, status: Tree) -> None:
        if tree["metadata"]["name"] == "cart":
            raise ClusterRefused("HTTP 422")
        self.told.append(status["conditions"][0]["reason"])


class Managers(ApiClient):
    """Have no document yet, and take all."""

    def __init__(self) -> None:
        pass

    async def get(self, path: str, within_s: float = 0.0, /, **query: str) -> Any:
        return []

    async def post(self, path: str, body: object, **_: object) -> Any:
        return {"written": []}


def _object(name: str, spec: Tree) -> Tree:
    return {"metadata": {"namespace": "shop", "name": name}, "spec": spec}


async def test_a_rejected_status_blocks_no_other_and_errors_of_other_kinds_are_logged() -> None:
    cluster = Cluster()
    with capture_logs() as entries:
        following = asyncio.create_task(SyncController(cluster, Managers(), "eu", "test").run())
        await until(lambda: bool(cluster.told))
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)
    assert cluster.told == ["Invalid"], "web has no ports"
    said = [entry["document"] for entry in entries if entry["event"] == "document_not_followed"]
    assert said == ["GlobalService/shop/web", "VirtualService/shop/web"]
