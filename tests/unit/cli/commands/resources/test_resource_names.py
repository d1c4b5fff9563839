# SPDX-License-Identifier: Apache-2.0
"""`gtm delete` names resources in both of kubectl's forms."""

import pytest

from gtm.cli.commands.resources.documents import _parse_targets
from gtm.model.errors import ConfigError

EU, WEB = ("Cluster", "", "eu"), ("GlobalService", "shop", "web")


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("Cluster/eu", [EU]),
        ("clusters/eu GlobalService/shop/web", [EU, WEB]),
        ("Cluster eu us", [EU, ("Cluster", "", "us")]),
        ("GlobalService shop/web", [WEB]),
    ],
)
def test_both_forms_name_the_same_resources(arguments, expected):
    first, *rest = arguments.split()
    assert _parse_targets(first, rest) == expected


@pytest.mark.parametrize(
    "arguments", ["Cluster", "Cluster/", "Cluster/eu us", "shop/web", "GlobalService/shop/"]
)
def test_an_incomplete_name_is_an_error(arguments):
    first, *rest = arguments.split()
    with pytest.raises(ConfigError):
        _parse_targets(first, rest)
