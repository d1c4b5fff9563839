# SPDX-License-Identifier: Apache-2.0
"""Writes an Event on each exported Ingress or route that has a host which DNS does not serve.

The reasons come from etcd, so they need neither a connection to the managers nor `gtm sync`.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from datetime import UTC, datetime

import structlog

from gtm.kubernetes.client import CONFLICT, UNREACHABLE, KubernetesApi, KubernetesApiError
from gtm.kubernetes.objects import KubernetesObject
from gtm.model.hosts.status import HostStatus, unserved_hosts
from gtm.model.ids import ServiceKey
from gtm.model.world import World
from gtm.runtime.waiting import until_tick_s
from gtm.store import keys
from gtm.store.protocol import Listing, RevisionBatch, Store
from gtm.store.world_builder import WorldBuilder
from gtm_agent.kubernetes.events import KubeEventSubject, warning_event

_log = structlog.get_logger()

_ROUND_S = 2.0
_REPEAT_S = 600.0
"""Kubernetes deletes an Event after an hour, so a problem that lasts is reported again."""
_RETRY_S = 60.0
_MAX_WRITES_PER_ROUND = 50
_KINDS = ("cluster", "dnspublication", "dnszone", "globalservice")
_SHARED_PREFIXES = (*(f"config/{kind}/" for kind in _KINDS), keys.HOST_OWNERS)

_ObjectsServing = Callable[[ServiceKey, str], Sequence[KubeEventSubject]]
"""Returns the exported objects of a service that have a host."""
_Problem = tuple[KubeEventSubject, HostStatus]


def _unserved_in_namespace(world: World) -> list[tuple[ServiceKey, HostStatus]]:
    """Return each service's unserved hosts, except those that another service of its namespace may serve."""
    if any(key.startswith("config/") for key in world.rejected):
        return []  # The resource is too large for one key, or too new. It may be the one that allows a host.
    unserved = unserved_hosts(world)
    hosts_by_service = {key: set(service.spec.hosts) for key, service in world.global_services().items()}
    for key, reports in world.services.items():
        hosts_by_service.setdefault(key, set()).update(*(report.hosts for report in reports.values()))
    served = {
        (key.namespace, host)
        for key, hosts in hosts_by_service.items()
        for host in hosts - {status.host for status in unserved.get(key, ())}
    }
    return [
        (key, status)
        for key, statuses in unserved.items()
        for status in statuses
        if (key.namespace, status.host) not in served
    ]


class HostEventWriter:
    """Follows the records that decide whether a host is served, and writes the Events."""

    def __init__(
        self, cluster: str, store: Store, api: KubernetesApi, objects_serving: _ObjectsServing
    ) -> None:
        self._store = store
        self._api = api
        self._objects_serving = objects_serving
        self._prefixes = (*_SHARED_PREFIXES, f"clusters/{cluster}/services/")
        self._listed_prefixes: set[str] = set()
        self._world = World()
        self._evaluated_world = self._world
        self._unserved: list[tuple[ServiceKey, HostStatus]] = []
        self._due_s: dict[_Problem, float] = {}

    async def run(self) -> None:
        self._listed_prefixes.clear()  # The supervisor restarts a failed run.
        async with asyncio.TaskGroup() as group:
            for prefix in self._prefixes:
                group.create_task(self._follow(prefix))
            while True:
                await asyncio.sleep(until_tick_s(_ROUND_S))
                if len(self._listed_prefixes) == len(self._prefixes):
                    await self._find_problems()
                    await self._write_events()

    async def _follow(self, prefix: str) -> None:
        async for update in self._store.follow(prefix):
            self._apply(prefix, update)

    def _apply(self, prefix: str, update: Listing | RevisionBatch) -> None:
        builder = WorldBuilder(self._world)
        if isinstance(update, Listing):
            self._listed_prefixes.add(prefix)
            # The records that etcd lost stay in effect for the managers too.
            for key in () if update.history_regressed else self._world.revisions:
                if key.startswith(prefix):
                    builder.remove(key)
            for entry in update.entries:
                builder.put(entry.key, entry.value, entry.mod_revision, entry.create_revision)
        else:
            for change in update.changes:
                if change.value is None:
                    builder.remove(change.key)
                else:
                    builder.put(change.key, change.value, change.mod_revision)
        self._world = builder.finish(max(update.revision, self._world.position.revision))

    async def _find_problems(self) -> None:
        if (world := self._world) is not self._evaluated_world:
            self._unserved = await asyncio.to_thread(_unserved_in_namespace, world)
            self._evaluated_world = world
        # A new problem waits for a later round, because one change can arrive in parts on several watches.
        first_due_s = time.monotonic() + _ROUND_S / 2
        self._due_s = {
            (subject, status): self._due_s.get((subject, status), first_due_s)
            for key, status in self._unserved
            for subject in self._objects_serving(key, status.host)
        }

    async def _write_events(self) -> None:
        now_s, now = time.monotonic(), datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        due = [problem for problem, due_s in self._due_s.items() if due_s <= now_s]
        for subject, status in due[:_MAX_WRITES_PER_ROUND]:
            message = f"DNS does not serve a host of this object: {status.host} {status.message}"
            event = warning_event(subject, (message,), now, "HostNotServed")
            path = f"/api/v1/namespaces/{subject.object_key.namespace}/events"
            self._due_s[subject, status] = now_s + _REPEAT_S
            try:
                await self._api.create(path, KubernetesObject, event)
            except (KubernetesApiError, *UNREACHABLE) as error:
                if not isinstance(error, KubernetesApiError) or error.code != CONFLICT:
                    _log.warning("event_not_written", host=status.host, message=message, reason=str(error))
                    self._due_s[subject, status] = now_s + _RETRY_S
                    return
