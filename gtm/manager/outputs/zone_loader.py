# SPDX-License-Identifier: Apache-2.0
"""Parses changed zones on a thread of their own, so that no failover waits for a large zone.

Until then, DNS keeps the previous zones. The services that have changed since those zones wait too, because
one change can move a name between a zone and a service, or point a service at a new record.

Invariant: the served zones and service resources are always those of one cycle.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial

import msgspec

from gtm.dns.answer_table.provenance import TableInputs
from gtm.dns.answer_table.service_inputs import DEFAULT_SERVICE_DNS, ServiceDns
from gtm.dns.zone import ZoneError, zone_from_document
from gtm.manager.planning.cycle import Cycle
from gtm.manager.runtime.offload import Offloader
from gtm.model.changes import changed_keys
from gtm.model.document import DnsZone
from gtm.model.plan import RoutingPlan
from gtm.model.world import World


class ZoneLoader:
    """The results stay with the resources, in the cache of `zone_from_document`."""

    def __init__(self) -> None:
        self._parsed: Cycle | None = None
        self._pending: Cycle | None = None
        self._wake = asyncio.Event()
        self._offloader = Offloader[None]("zones")

    def newest_parsed(self, cycle: Cycle) -> Cycle:
        """Return `cycle` if its zones are parsed. Otherwise, queue it and return an earlier cycle.

        The first cycle has no earlier one, so the caller parses its zones.
        """
        if self._parsed is None or not _has_other_zones(cycle.world, self._parsed.world):
            self._parsed, self._pending = cycle, None
        else:
            self._pending = cycle
            self._wake.set()
        return self._parsed

    async def run(self, on_parsed: Callable[[], None]) -> None:
        """Parse the zones of the latest queued cycle, until cancelled."""
        while True:
            self._wake.clear()
            if (cycle := self._pending) is None:
                await self._wake.wait()
                continue
            before = self._parsed
            await self._offloader.run(partial(_parse_zones, cycle.world), may_run_inline=False)
            if self._parsed is before:  # or a newer cycle needed no parse
                self._parsed = cycle
            if self._pending is cycle:
                self._pending = None
            on_parsed()


def _has_other_zones(world: World, parsed: World) -> bool:
    if world.documents is parsed.documents:
        return False
    zones = world.documents_of(DnsZone)
    return not changed_keys(zones, parsed.documents_of(DnsZone)).isdisjoint(zones)


def _parse_zones(world: World) -> None:
    for resource in world.dns_zones():
        with suppress(ZoneError):  # the compile reports it
            zone_from_document(resource)


def without_later_changes(
    plan: RoutingPlan,
    services: Mapping[str, ServiceDns],
    parsed_plan: RoutingPlan,
    parsed_services: Mapping[str, ServiceDns],
    served: TableInputs | None,
) -> tuple[RoutingPlan, Mapping[str, ServiceDns]]:
    """Return the plan and DNS settings to compile with the zones of an earlier cycle. Pure.

    A service whose resource has changed since that cycle keeps its answers. All others follow `plan`. The
    position is the earlier cycle's, so that a derived SOA serial does not announce records that are missing.
    """
    plans, settings = dict(plan.services), dict(services)
    for name in plan.services.keys() | parsed_plan.services.keys():
        if _has_same_resource(name, services, parsed_services):
            continue
        if name not in parsed_plan.services:
            del plans[name]
            continue
        settings[name] = parsed_services.get(name, DEFAULT_SERVICE_DNS)
        if served and name in served.plans and _has_same_resource(name, served.services, parsed_services):
            plans[name] = served.plans[name]  # it may include a later failover
        else:
            plans[name] = parsed_plan.services[name]
    return msgspec.structs.replace(plan, position=parsed_plan.position, services=plans), settings


def _has_same_resource(name: str, first: Mapping[str, ServiceDns], second: Mapping[str, ServiceDns]) -> bool:
    one, other = (each.get(name, DEFAULT_SERVICE_DNS).resource for each in (first, second))
    return one is other or one == other
