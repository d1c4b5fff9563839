# SPDX-License-Identifier: Apache-2.0
"""One fleet of three clusters for all resource tests, with real anchors."""

import pytest

from gtm.identity.trust_bundle import Bundle
from tests.support.gateway_world import Fleet, gateway, route, service_document
from tests.support.pki import CONTROL, cluster_trust_domain, make_pki


@pytest.fixture(scope="session")
def bundles(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Bundle]:
    """Bundles of the control plane and of eu, us and ap, by trust domain."""
    found = make_pki(tmp_path_factory.mktemp("pki"), ["eu", "us", "ap"]).bundles()
    assert CONTROL in found
    return found


@pytest.fixture
def fleet(bundles: dict[str, Bundle]) -> Fleet:
    """shop/web everywhere, split 60/40 by eu's callers, ap as fallback; shop/cart in eu only."""
    return Fleet(
        domains={name: cluster_trust_domain(name) for name in ("eu", "us", "ap")},
        bundles=bundles,
        gateways={
            "eu": (gateway("eu-1", "10.0.1.1"),),
            "us": (gateway("us-1", "10.0.2.1"), gateway("us-2", "10.0.2.2")),
            "ap": (gateway("ap-1", "10.0.3.1"),),
        },
        services=(
            service_document("shop/web", ["web.example.com"]),
            service_document("shop/cart", all_down="noData"),
        ),
        exports={"shop/web": ("eu", "us", "ap"), "shop/cart": ("eu",)},
        routes={
            "shop/web": (
                route("eu", {"eu": 60, "us": 40}, ["ap"]),
                route("us", {"us": 100}, ["ap", "eu"]),
            ),
            "shop/cart": (route("eu", {"eu": 100}), route("us", {"eu": 100})),
        },
    )
