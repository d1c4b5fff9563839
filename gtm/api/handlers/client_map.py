# SPDX-License-Identifier: Apache-2.0
"""`GET client-location`: looks up an address in the ClientMap's GeoIP database, which only servers have."""

import asyncio
from ipaddress import ip_address
from pathlib import Path

from aiohttp import web
from msgspec import Struct

from gtm.api.http.responses import error_response, json_response
from gtm.control.manager_protocol import Manager
from gtm.dns.geo.maxmind import look_up_geoip_place
from gtm.model.errors import ConfigError


class ClientLocation(Struct):
    """An address's entry in the GeoIP database. Unknown parts are empty."""

    continent: str = ""
    """The continent code, such as EU."""
    country: str = ""
    """The ISO 3166-1 country code."""
    subdivisions: tuple[str, ...] = ()
    """The ISO 3166-2 codes without the country, most specific first."""
    area: str = ""
    """The built-in area of the entry's coordinates."""
    sub_area: str = ""
    """The part of that area around a site, if the coordinates are in one."""


class ClientMapReads:
    """The handler for `GET client-location`."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager

    async def locate(self, request: web.Request) -> web.Response:
        """Look up an address in the ClientMap's GeoIP database. Without one, the location is empty."""
        try:
            client = ip_address(request.query.get("address", ""))
        except ValueError as error:
            raise ConfigError([f"address: {error}"]) from None
        client_map = self._manager.world.client_map()
        if client_map is None or client_map.spec.maxmind is None:
            return json_response(ClientLocation())
        try:
            location = await asyncio.to_thread(
                look_up_geoip_place, Path(client_map.spec.maxmind), client, client_map.spec.sub_areas
            )
        except ConfigError as error:
            return error_response(503, "unavailable", list(error.faults))
        return json_response(ClientLocation(*location))
