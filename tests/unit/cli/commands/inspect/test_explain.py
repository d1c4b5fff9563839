# SPDX-License-Identifier: Apache-2.0
"""The explain command locates a client as DNS does."""

import pytest

from gtm.cli.commands.inspect.explain import _source_of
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
            return {"continent": "EU", "country": "DE", "subdivisions": []}
        raise GtmError("unreadable database")


async def test_a_client_is_located_by_geoip() -> None:
    assert await _source_of(GeoIpApi(), "192.0.2.1") == "clients:eu"


async def test_a_failed_geoip_lookup_warns(capsys: pytest.CaptureFixture[str]) -> None:
    assert await _source_of(GeoIpApi(), "192.0.2.2") == "clients:us"
    assert "unreadable database" in capsys.readouterr().err
