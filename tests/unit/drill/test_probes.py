# SPDX-License-Identifier: Apache-2.0
"""Steady-state probes of a service."""

import aiohttp
import pytest

from gtm.drill.probes import SteadyStateProbes
from gtm.model.document.drill_plan import ProbePart, ServiceProvider


@pytest.mark.parametrize(
    ("tolerance", "unserved_sources", "failures"),
    [
        (True, [], []),
        (True, ["eu"], ["web: shop/web has no healthy cluster for eu"]),
        (False, ["eu"], []),
        (False, [], ["web: shop/web is served for every source, but the probe expects it not to be"]),
    ],
)
async def test_a_service_probe_explains_its_failure(
    tolerance: bool, unserved_sources: list[str], failures: list[str]
) -> None:
    async def get_unserved_sources(_service: str) -> list[str]:
        return unserved_sources

    provider = ServiceProvider(type="gtm", service="shop/web")
    probe = ProbePart(name="web", tolerance=tolerance, provider=provider)
    async with aiohttp.ClientSession() as session:
        assert await SteadyStateProbes([probe], session, get_unserved_sources).run_all() == failures
