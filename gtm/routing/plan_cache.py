# SPDX-License-Identifier: Apache-2.0
"""The service plans and inputs that one `replan` keeps, so that the next plans only what has changed."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import filterfalse
from operator import attrgetter

from gtm.health.withdrawal import UnreachableClustersByWitness
from gtm.model.ids import ServiceKey
from gtm.model.ledger import LedgerWrite
from gtm.model.plan import RoutingPlan, ServicePlan
from gtm.routing._equivalent_services import ServiceTraits
from gtm.routing.host_claims import HostClaimIndex
from gtm.routing.inputs.cluster_limits import ClusterCeilingKey
from gtm.routing.inputs.fleet import FleetInputs

_cached_digest = attrgetter("_digest")


@dataclass(slots=True, kw_only=True)
class PlannedService:
    """One service's part of a plan."""

    cluster_names: tuple[str, ...]
    """The declared clusters that the service involves."""
    plan: ServicePlan
    ledger_write: LedgerWrite | None
    is_complete: bool = True
    """False if only removals have been applied so far."""
    unconstrained_load_by_ceiling: Mapping[ClusterCeilingKey, float] = field(default_factory=dict)
    """The service's unconstrained load against each ceiling."""
    was_solved_under_ceilings: bool = False
    """Whether shared ceilings bind."""
    error: str = ""
    """Why the service has a fallback plan, and what that means for traffic. Each cycle plans it again."""
    _digest: str = ""

    def digest(self) -> str:
        """Return the service plan's digest, which is cached."""
        if not self._digest:
            self._digest = self.plan.digest()
        return self._digest


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanCache:
    """An opaque, immutable value that a later `replan` can reuse."""

    fleet: FleetInputs
    planned_services: Mapping[ServiceKey, PlannedService]
    unreachable_reports: UnreachableClustersByWitness
    plan: RoutingPlan
    were_ceilings_checked: bool = True
    """Whether shared ceilings have been applied."""
    services_to_recheck: Collection[ServiceKey] = ()
    """The services that may need replanning although none of their records change, sorted."""
    deferred_services: Sequence[ServiceKey] = ()
    """The services whose plans are out of date, but lack no removal. The next in turn comes first."""
    host_claims: HostClaimIndex | None = None
    traits: Mapping[ServiceKey, ServiceTraits] = field(default_factory=dict)

    def errors(self) -> list[str]:
        """Return a message for each service whose planning failed."""
        return list(filter(None, (self.planned_services[key].error for key in self.services_to_recheck)))

    def digest(self) -> str:
        """Return `plan.digest()`, hashing only the services that were replanned since the last call."""
        for planned in filterfalse(_cached_digest, self.planned_services.values()):
            planned.digest()
        # `planned_services` and `plan.services` have the same order.
        digests = map(_cached_digest, self.planned_services.values())
        return self.plan.digest(dict(zip(self.plan.services, digests, strict=True)))
