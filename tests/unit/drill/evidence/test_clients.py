# SPDX-License-Identifier: Apache-2.0
"""Which clients a drill should move, and which samples show that they moved."""

import pytest

from gtm.drill.evidence.clients import MovingClient
from gtm.drill.report.measurements import SampledRequest

LABEL = "shop/web from clients:eu"


def request(site, at=1.0, *, ok=True, label=LABEL, kind="visit"):
    return SampledRequest(at=at, kind=kind, label=label, ok=ok, clusters=(site,) if site else ())


def leaving_eu(samples):
    return MovingClient(
        service="shop/web",
        source="clients:eu",
        sites=frozenset({"eu"}),
        usual_share=0.5,
        bystanders=frozenset({"ap"}),
        samples=samples,
    )


@pytest.mark.parametrize(
    ("samples", "has_moved"),
    [
        pytest.param([request("us")], True, id="served by a new site"),
        pytest.param([request("us", ok=False)], False, id="failed at a new site"),
        pytest.param([request("us", ok=False)] * 100, False, id="always failed at a new site"),
        pytest.param([request("eu")], False, id="served by the old site"),
        pytest.param([request("")], False, id="site unknown"),
        pytest.param([request("ap")], False, id="one request at a usual site"),
        pytest.param([request("ap", 0.5)] * 100, True, id="all requests at a usual site"),
    ],
)
def test_a_client_has_moved_only_if_another_site_served_its_requests(samples, has_moved):
    assert leaving_eu(samples).has_moved() is has_moved
