# SPDX-License-Identifier: Apache-2.0
"""An agent reports whether its public listener can serve a host that requires HTTPS."""

import pytest

from gtm.model.public_https import listeners_without_https
from gtm.model.report import ClusterProfile
from gtm_agent.addresses.gateway import GatewayAddressTracker
from gtm_agent.settings import GatewaySettings


@pytest.mark.parametrize(
    ("settings", "has_host_certificates", "expected"),
    [
        ({}, False, "never"),
        ({}, True, "own-certificate"),
        ({"public_trusted_hops": 1}, False, "always"),
        ({"public_secret": "tls"}, True, "always"),
    ],
)
def test_the_profile_says_for_which_hosts_the_listener_sees_https(settings, has_host_certificates, expected):
    gateway = GatewaySettings.model_validate({"name": "gw", "address": "192.0.2.1", "public": 443} | settings)
    tracker = GatewayAddressTracker(
        [gateway], lambda _: None, lambda: None, has_host_certificates=has_host_certificates
    )
    assert [each.public_https for each in tracker.gateways()] == [expected]


def test_a_gateway_with_acme_does_not_count_as_lacking_https():
    gateway = GatewaySettings(name="gw", address="192.0.2.1", public=443, public_http=80)
    tracker = GatewayAddressTracker([gateway], lambda _: None, lambda: None, has_acme=True)
    assert listeners_without_https({"eu": ClusterProfile(gateways=tracker.gateways())}) == frozenset()
