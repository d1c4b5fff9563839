# SPDX-License-Identifier: Apache-2.0
"""The handlers behind the dashboard's map: a service's sites and clients, and one client's answer."""

import asyncio
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

import msgspec

from gtm.api.adapter import Routes
from gtm.control.errors import NotFound, sanitize_input
from gtm.control.manager import Manager
from gtm.control.views.client_answer import client_answer
from gtm.control.views.service_map import ServiceMap, service_map
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.geo.maxmind import look_up_geoip_place
from gtm.dns.geo.ranges import IPAddress
from gtm.model.client_answer import ClientAnswer
from gtm.model.errors import ConfigError
from gtm.model.ids import ServiceKey
from gtm.model.plan import RoutingPlan
from gtm.model.world import World

routes = Routes()


@routes.get("services/{namespace}/{name}/map")
async def show_map(manager: Manager, key: ServiceKey) -> ServiceMap:
    """Show a service's sites and client localities, with their coordinates and the planned split."""
    world, plan = manager.world, manager.plan
    _require_service(key, plan)
    return await asyncio.to_thread(service_map, world, plan, key)


@routes.get("services/{namespace}/{name}/answer")
async def show_answer(manager: Manager, key: ServiceKey, *, address: str = "") -> ClientAnswer:
    """Show the client locality of an address, and the DNS answer that it gets for a service."""
    world, plan = manager.world, manager.plan
    _require_service(key, plan)
    client = _parse_address(address)
    served = manager.answer_table()
    return await asyncio.to_thread(_look_up, world, plan, key, client, served)


def _require_service(key: ServiceKey, plan: RoutingPlan) -> None:
    if str(key) not in plan.services:
        raise NotFound([f"{sanitize_input(str(key))}: there is no such service; see `gtm services`"])


def _parse_address(text: str) -> IPAddress:
    if "%" not in text:  # Python accepts an IPv6 zone index, which no DNS query can carry
        with suppress(ValueError):
            return ip_address(text.strip())
    problem = f"{text[:60]!r} is not an IPv4 or IPv6 address"
    raise ConfigError([f"address: {problem}; enter one address, such as 198.51.100.7 or 2001:db8::7"])


def _look_up(
    world: World, plan: RoutingPlan, key: ServiceKey, client: IPAddress, served: AnswerTable | None
) -> ClientAnswer:
    """Read one record of the GeoIP file. DNS answers without that file too, so an error is only a note."""
    client_map = world.client_map()
    place, errors = None, list[str]()
    if client_map is not None and client_map.spec.maxmind:
        try:
            place = look_up_geoip_place(Path(client_map.spec.maxmind), client, client_map.spec.sub_areas)
        except ConfigError as error:
            errors += error.faults
    answer = client_answer(world, plan, key, client, place, served)
    return msgspec.structs.replace(answer, notes=[*errors, *answer.notes])
