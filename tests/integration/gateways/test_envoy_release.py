# SPDX-License-Identifier: Apache-2.0
"""The agent reads the release of a real Envoy, which `gtm doctor` compares with the patched releases."""

import asyncio
import subprocess

import pytest

from gtm.model.envoy_release import format_release
from gtm.xds.protocol.messages import reported_releases
from tests.integration.gateways.mesh import running_mesh
from tests.support.envoy import get_envoy_path
from tests.support.gateway_world import route, service_document

pytestmark = pytest.mark.integration


async def test_a_gateway_reports_the_release_that_its_envoy_prints(tmp_path, pki):
    printed = await asyncio.to_thread(subprocess.check_output, [get_envoy_path(), "--version"], text=True)
    routes = {"shop/web": (route("eu", {"eu": 100}),)}
    async with running_mesh(tmp_path, pki, ["eu"], (service_document("shop/web"),), routes, 1) as mesh:
        (release,) = reported_releases(mesh.sites["eu"].extensions)
    assert f"/{format_release(release)}/" in printed
