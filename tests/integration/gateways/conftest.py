# SPDX-License-Identifier: Apache-2.0
"""Identities for the gateway tests, and one running mesh a test."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.integration.gateways.mesh import Mesh, keep_alive_session, running_mesh
from tests.support.gateway_world import route, service_document
from tests.support.pki import LabPki, make_pki


@pytest.fixture(scope="session")
def pki(tmp_path_factory: pytest.TempPathFactory) -> LabPki:
    """Control plane, eu and us, and a cluster of a domain that nobody federates."""
    return make_pki(tmp_path_factory.mktemp("pki"), ["eu", "us"])


@pytest.fixture
def allows_drill_faults() -> bool:
    """The agents' default. A test overrides it with `parametrize`."""
    return False


@pytest.fixture
async def mesh(tmp_path: Path, pki: LabPki, allows_drill_faults: bool) -> AsyncIterator[Mesh]:
    """eu and us, both with shop/web; each serves its own callers first."""
    services = (service_document("shop/web", ["web.example.com"]),)
    routes = {"shop/web": (route("eu", {"eu": 100}, ["us"]), route("us", {"us": 100}, ["eu"]))}
    async with running_mesh(
        tmp_path, pki, ["eu", "us"], services, routes, allows_drill_faults=allows_drill_faults
    ) as found:
        yield found
        assert found.refusals == []


@pytest.fixture
async def session():
    async with keep_alive_session() as client:
        yield client
