# SPDX-License-Identifier: Apache-2.0
"""The explain command warns if it cannot locate a client."""

import pytest

from gtm.cli.commands.inspect.explain import _check_client_lookup
from gtm.model.errors import GtmError

CLIENT_MAP = {
    "apiVersion": "gtm.internal/v1alpha1",
    "kind": "ClientMap",
    "metadata": {"name": "clients"},
    "spec": {
        "maxmind": "/places.mmdb",
        "default": "us",
        "localities": [
            {"name": "eu", "locality": {"region": "eu"}, "continents": ["EU"]},
            {"name": "us", "locality": {"region": "us"}},
        ],
    },
}


class GeoIpApi:
    async def get(self, path: str, **query: str) -> object:
        if path == "documents":
            return [CLIENT_MAP]
        if (path, query) == ("client-location", {"address": "192.0.2.1"}):
            return {"continent": "EU", "country": "DE", "subdivisions": [], "area": "", "sub_area": ""}
        raise GtmError("unreadable database")


async def test_only_a_failed_geoip_lookup_warns(capsys: pytest.CaptureFixture[str]) -> None:
    await _check_client_lookup(GeoIpApi(), "192.0.2.1")
    assert capsys.readouterr().err == ""
    await _check_client_lookup(GeoIpApi(), "192.0.2.2")
    assert "unreadable database" in capsys.readouterr().err
