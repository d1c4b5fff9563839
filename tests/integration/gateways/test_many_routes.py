# SPDX-License-Identifier: Apache-2.0
"""A gateway accepts and applies a VirtualService with ten thousand routes."""

from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from tests.integration.gateways.mesh import Mesh, apply, ask, running_mesh
from tests.support.gateway_world import route, service_document
from tests.support.pki import LabPki

pytestmark = pytest.mark.integration

COUNT = 10_000
HEAD = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web]
  http:
"""


@pytest.fixture
async def mesh(tmp_path: Path, pki: LabPki) -> AsyncIterator[Mesh]:
    """eu alone, with shop/web."""
    routes = {"shop/web": (route("eu", {"eu": 100}),)}
    async with running_mesh(tmp_path, pki, ["eu"], (service_document("shop/web"),), routes) as found:
        yield found
        assert found.refusals == []


async def test_the_first_middle_and_last_of_ten_thousand_routes_all_match(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    listed = "".join(
        f"  - {{match: [{{uri: {{exact: /{number}}}}}], redirect: {{uri: /to/{number}}}}}\n"
        for number in range(COUNT - 1)
    )
    site = await apply(mesh, HEAD + listed + "  - {route: [{destination: {host: web}}]}\n")
    for number in (0, COUNT // 2, COUNT - 2):
        url = f"http://{site.address}:{site.ports['egress']}/{number}"
        async with session.get(url, headers={"host": "web.shop.global"}, allow_redirects=False) as response:
            assert response.status == 301
            assert response.headers["location"].endswith(f"/to/{number}")
    status, _, _ = await ask(session, site, path=f"/{COUNT}")
    assert status == 200
