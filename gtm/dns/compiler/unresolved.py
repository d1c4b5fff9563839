# SPDX-License-Identifier: Apache-2.0
"""Finds the names whose answers depend on a host name without known addresses. Pure.

An unknown address is not a reason to delete one. DNS nodes and publications both keep such a name's last
records, by the rule in `UnresolvedName.records_to_keep`.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from gtm.dns.answer_table.provenance import TableInputs
from gtm.dns.answer_table.steering import FALLBACK
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.compiler.record_history import ClusterRecords, rdatas_of, without_rdatas
from gtm.dns.compiler.steered_sets import known_records, route_of_locality
from gtm.dns.protocol.edns import DegradedAnswerReason
from gtm.dns.protocol.message import RRType
from gtm.model.plan import HostResolutionState
from gtm.model.reason import Reason

STEERED_TYPES = (int(RRType.A), int(RRType.AAAA), int(RRType.CNAME))
_CLOSED = (Reason.FORCED_DOWN, Reason.FORBIDDEN, Reason.NOT_ACTIVE, Reason.PLAN_FAILED)


class KeptRecords(NamedTuple):
    """If nothing is `served`, the plan applies. `withheld` records return when their cluster opens again."""

    served: Sequence[ClusterRecords] = ()
    withheld: Sequence[ClusterRecords] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class UnresolvedName:
    """One name in one client locality. A closed cluster must get no traffic, whatever its health."""

    state: HostResolutionState | None = HostResolutionState.FAILED
    """None if only closed clusters are unresolved."""
    known_rdatas: frozenset[bytes] = frozenset()
    """The addresses and CNAME targets that the plan has evaluated."""
    closed_rdatas: frozenset[bytes] = frozenset()
    """The known records that belong to no open cluster."""
    open_clusters: frozenset[str] = frozenset()
    closed_clusters: frozenset[str] = frozenset()
    requires_cluster: bool = False
    """Whether a record of an unknown cluster could lead to a forced-down or passive one."""

    @property
    def is_pending(self) -> bool:
        """Whether the first lookup has not ended."""
        return self.state is HostResolutionState.PENDING

    def is_closed(self, cluster: str) -> bool:
        return cluster not in self.open_clusters if self.requires_cluster else cluster in self.closed_clusters

    def records_to_keep(
        self, current: Sequence[ClusterRecords], history: Sequence[ClusterRecords] = ()
    ) -> KeptRecords:
        """Decide on the records that an output serves now, and those that it has stored beside them."""
        last = without_rdatas([*history, *without_rdatas(current, rdatas_of(history))], self.closed_rdatas)
        allowed = [share for share in last if self.state and not self.is_closed(share.cluster)]
        unknown = without_rdatas(allowed, self.known_rdatas)
        served = allowed if unknown and self.is_pending else unknown
        return KeptRecords(
            # A CNAME cannot share a name with addresses (RFC 1034 section 3.6.2).
            [share for share in served if share.rtype != RRType.CNAME] or served,
            without_rdatas((share for share in last if self.is_closed(share.cluster)), self.known_rdatas),
        )


def unresolved_names(table: AnswerTable) -> dict[bytes, dict[int, UnresolvedName]]:
    """Return the unresolved names of a compiled table, each by locality index."""
    inputs = table.inputs
    if inputs is None or inputs.layout is None:
        return {}
    localities = range(len(inputs.localities))
    names = {name: dict.fromkeys(localities, UnresolvedName()) for name in inputs.layout.unresolved_aliases}
    for service, sets in inputs.steered_sets.items():
        for locality, state in sets.unresolved_localities:
            unresolved = _unresolved_name(service, inputs, locality, state)
            for name in inputs.layout.names_by_service.get(service, ()):
                names.setdefault(name, {})[locality] = unresolved
    for name in table.unresolved_targets:
        zone = table.find_zone(name)
        if zone and (steered := table.steered(zone.nodes[name], RRType.A)):
            states = dict(inputs.steered_sets[steered.service].unresolved_localities)
            for locality in localities:
                if steered.caveat_of(locality) is DegradedAnswerReason.UNRESOLVED:
                    state = states.get(locality) or HostResolutionState.FAILED
                    unresolved = _unresolved_name(steered.service, inputs, locality, state)
                    names.setdefault(name, {})[locality] = unresolved
    return names


def _unresolved_name(
    service: str, inputs: TableInputs, locality: int, state: HostResolutionState | None
) -> UnresolvedName:
    plan, route = inputs.plans[service], route_of_locality(service, inputs, locality)
    reasons = {entry.cluster: entry.because.reason for entry in route.excluded} if route else {}
    closed = {name for name in plan.clusters if reasons.get(name) in _CLOSED}
    if plan.active:
        closed |= plan.clusters.keys() - {plan.active.cluster}
    open_clusters = frozenset(plan.clusters.keys() - closed)
    known = known_records(service, inputs, (FALLBACK, *plan.clusters))
    forced_down = (plan.clusters[name] for name in closed if reasons.get(name) is Reason.FORCED_DOWN)
    return UnresolvedName(
        state=state,
        known_rdatas=known,
        closed_rdatas=known - known_records(service, inputs, open_clusters),
        open_clusters=open_clusters,
        closed_clusters=frozenset(closed),
        requires_cluster=bool(plan.active)
        or any(cluster.cnames or not cluster.healthy for cluster in forced_down),
    )
