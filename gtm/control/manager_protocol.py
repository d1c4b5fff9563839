# SPDX-License-Identifier: Apache-2.0
"""The interface between the API and the process that hosts it. `gtm.manager.node` implements it."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

from gtm.model.ids import DocumentKey
from gtm.model.plan import RoutingPlan
from gtm.model.problem import Problem
from gtm.model.world import World
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import wait_for_event
from gtm.store.protocol import Store

if TYPE_CHECKING:
    from gtm.identity.sources.svid_files import Identity
    from gtm.routing.compute import PlanCache


class Manager(Protocol):
    """A manager or DNS node. `world` and `plan` come from the same planning cycle."""

    name: str
    store: Store
    heartbeat_s: float
    """The heartbeat interval of every process, in seconds."""

    @property
    def world(self) -> World: ...

    @property
    def plan(self) -> RoutingPlan: ...

    @property
    def connected(self) -> bool:
        """Whether etcd is reachable."""
        ...

    @property
    def ready(self) -> bool:
        """Whether any state has been loaded, however old."""
        ...

    def state_age_s(self) -> float:
        """Return the seconds since the state was last known to be current."""
        ...

    def has_caught_up(self, revision: int) -> bool:
        """Return whether `world` includes the store's changes up to `revision`, or waiting cannot help."""
        ...

    def digests(self) -> dict[str, Any]:
        """Return the digests of the plan, the DNS answer table and the assignments."""
        ...

    def settled(self) -> bool:
        """Return whether the state is fully planned and distributed, with no ledger write pending."""
        ...

    def assignment_digests(self) -> dict[str, str]:
        """Return the assignment digests by cluster. Empty if this process serves no agents."""
        ...

    def faults(self) -> list[Problem]:
        """Return what this process failed to plan, build or publish, with the reasons."""
        ...

    def findings(self) -> list[str]:
        """Return the settings in resources that cannot be honoured, with the reasons."""
        ...

    def signer(self) -> Identity | None:
        """Return the identity that signs orders for agents, or None if agents would not trust it."""
        ...

    def subscribe(self, listener: Callable[[object], None]) -> Callable[[], None]:
        """Call `listener` after each planning cycle. Return a function that unsubscribes."""
        ...


@runtime_checkable
class StartsGradually(Protocol):
    """A process that may have a plan before it is ready for DNS queries."""

    def startup_wait(self) -> str:
        """Return what it waits for, or "" if it is ready."""


@runtime_checkable
class KeepsPlanCache(Protocol):
    """A process whose planner keeps its intermediate results."""

    @property
    def plan_cache(self) -> PlanCache | None: ...


def plan_cache_of(manager: object) -> PlanCache | None:
    """Return a cache for `replan`, whose result is the same with the cache of any state, or with none."""
    return manager.plan_cache if isinstance(manager, KeepsPlanCache) else None


async def wait_for_revision(manager: Manager, revision: int) -> None:
    """Wait until the manager's state includes `revision`. The caller sets the time limit."""
    backoff = Backoff(0.002, 0.05)  # a revision that changes no state causes no cycle to subscribe to
    while manager.world.position.revision < revision and not manager.has_caught_up(revision):
        await backoff.wait()


async def wait_for_state(
    manager: Manager, condition: Callable[[World], object], timeout_s: float | None = None
) -> None:
    """Wait until `condition` is true of the state, or for `timeout_s`. It runs in every planning cycle."""
    if condition(manager.world):
        return
    is_met = asyncio.Event()

    def check(_cycle: object) -> None:
        if condition(manager.world):
            is_met.set()

    unsubscribe = manager.subscribe(check)
    try:
        await wait_for_event(is_met, timeout_s)
    finally:
        unsubscribe()


@dataclass(frozen=True, slots=True)
class ResourceFile:
    """The file that `gtm up` serves, its state directory, and the resources that came from the file."""

    path: str
    state_dir: str
    owned_resources: frozenset[DocumentKey]


@runtime_checkable
class ServesFile(Protocol):
    """The process of `gtm up`."""

    def resource_file(self) -> ResourceFile: ...


def resource_file_of(manager: object) -> ResourceFile | None:
    """Return the file of `gtm up`, or None in a fleet."""
    return manager.resource_file() if isinstance(manager, ServesFile) else None
