# SPDX-License-Identifier: Apache-2.0
"""The key under which an analysis of a state's policies is cached. Health reports do not change it."""

from dataclasses import dataclass, field
from functools import lru_cache

from gtm.model.document import GlobalService
from gtm.model.ids import ServiceName
from gtm.model.world import World
from gtm.policy.incremental.memo import Memo
from gtm.policy.translate.endpoint_groups import FleetEndpoints, read_endpoints, with_endpoints


@dataclass(frozen=True, slots=True)
class ResourcesKey:
    """States share their resources until one changes. The reference to the state keeps the ID unique."""

    documents_id: int
    endpoints: FleetEndpoints = field(hash=False)
    world: World = field(compare=False)

    def services(self) -> dict[ServiceName, GlobalService]:
        """Return the services with their groups of endpoints."""
        services = with_endpoints(self.world.global_services(), self.endpoints, Memo())
        return {str(key): service for key, service in services.items()}


@dataclass(slots=True)
class _LastKey:
    """The last key for some resources. The next state rarely has other groups of endpoints."""

    key: ResourcesKey | None = None


@lru_cache(maxsize=2)
def _last_key(_documents_id: int) -> _LastKey:
    return _LastKey()


def resources_key(world: World) -> ResourcesKey:
    last = _last_key(id(world.documents))
    key = last.key
    if key is None or key.endpoints.differ_from(key.world.services, world.services):
        endpoints = read_endpoints(world, Memo())
    else:
        endpoints = key.endpoints
    last.key = key = ResourcesKey(id(world.documents), endpoints, world)
    return key
