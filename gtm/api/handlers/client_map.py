# SPDX-License-Identifier: Apache-2.0
"""`GET client-location`: looks up an address in the ClientMap's GeoIP database, which only servers have."""

import asyncio
from ipaddress import ip_address
from pathlib import Path

from gtm.api.adapter import Routes
from gtm.api.http.responses import Unavailable
from gtm.api.schemas.responses import ClientLocation
from gtm.control.manager import Manager
from gtm.dns.geo.maxmind import look_up_geoip_place
from gtm.model.errors import ConfigError

routes = Routes()


@routes.get("client-location")
async def locate(manager: Manager, *, address: str = "") -> ClientLocation:
    """Look up an address in the ClientMap's GeoIP database. Without one, the location is empty."""
    try:
        client = ip_address(address)
    except ValueError as error:
        raise ConfigError([f"address: {error}"]) from None
    client_map = manager.world.client_map()
    if client_map is None or client_map.spec.maxmind is None:
        return ClientLocation()
    try:
        location = await asyncio.to_thread(
            look_up_geoip_place, Path(client_map.spec.maxmind), client, client_map.spec.sub_areas
        )
    except ConfigError as error:
        raise Unavailable(error.faults) from error
    return ClientLocation(*location)
