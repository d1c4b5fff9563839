# SPDX-License-Identifier: Apache-2.0
"""The documentation's EnvoyFilter for doubled and escaped slashes, on every listener of real gateways."""

import pytest

from tests.integration.gateways.mesh import Mesh
from tests.integration.gateways.test_own_callers import ADMIN, as_written
from tests.integration.gateways.test_security import access, hold
from tests.support.envoy import eventually
from tests.support.gateway_world import policy_document, route
from tests.unit.policy.analysis.test_authorization_paths import RECIPE

pytestmark = pytest.mark.integration


@pytest.mark.parametrize(
    ("side", "serving", "context"),
    [("egress", "eu", "ANY"), ("public", "eu", "ANY"), ("egress", "us", "SIDECAR_INBOUND")],
)
async def test_no_doubled_or_escaped_slash_bypasses_a_deny_policy(
    mesh: Mesh, side: str, serving: str, context: str
) -> None:
    async def answers() -> list[int]:
        paths = ("/a//b", "/admin", "//admin", "/x/..%2fadmin", "/%2Fadmin", "/x/..%5cadmin")
        return [await as_written(mesh.sites["eu"], path, side, "web.example.com") for path in paths]

    async def refused() -> bool:
        return await answers() == [200, 403, 403, 403, 403, 403]

    denial = access(f"[{{{ADMIN}}}]", "DENY")
    mesh.route("shop/web", route("eu", {serving: 100}), route("us", {"us": 100}))
    await hold(mesh, denial)
    assert await answers() == [200, 403, 200, 200, 200, 200]
    await hold(mesh, denial, policy_document(RECIPE.replace("ANY", context)))
    await eventually(refused, "every spelling refused")
