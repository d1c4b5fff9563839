# SPDX-License-Identifier: Apache-2.0
"""The upgrade check learns from the installed chart values whether a public listener sees HTTPS."""

from types import SimpleNamespace

import pytest

from gtm.installer.closed_access import _installed_https
from gtm.installer.releases import AGENT, InstalledRelease
from gtm.installer.state import ClusterInstallState


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ({}, "never"),
        ({"gateway": {"publicTrustedHops": 0}}, "never"),
        ({"gateway": {"publicTrustedHops": 1}}, "always"),
        ({"gateway": {"publicSecret": "tls"}}, "always"),
        ({"certificates": {"namespaces": ["shop"]}}, "own-certificate"),
        ({"agent": {"settings": {"gateways": []}}}, None),
        ({"onlyServices": True}, None),
    ],
)
def test_the_installed_values_decide_unless_settings_replace_the_gateways(values, expected):
    releases = {AGENT: InstalledRelease(values={"cluster": "eu"} | values)}
    state = ClusterInstallState(kube_system_uid="eu", releases=releases)
    assert _installed_https(SimpleNamespace(state_by_cluster={"eu": state})).get("eu") == expected
