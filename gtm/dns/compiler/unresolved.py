# SPDX-License-Identifier: Apache-2.0
"""Finds the names whose answers depend on a host name without known addresses. Pure.

An unknown address is not a reason to delete one. DNS nodes and publications both keep such a name's last
records, by the rule in `UnresolvedName.records_to_keep`.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.compiler.steered_sets import known_records
from gtm.dns.protocol.edns import DegradedAnswerReason
from gtm.dns.protocol.message import RRType
from gtm.model.plan import HostResolutionState

STEERED_TYPES = (int(RRType.A), int(RRType.AAAA), int(RRType.CNAME))


@dataclass(frozen=True, slots=True)
class UnresolvedName:
    """One name in one client locality.

    `known_rdatas` holds the addresses and CNAME targets that the plan has evaluated. `is_pending` means that
    the first lookup has not ended.
    """

    known_rdatas: frozenset[bytes] = frozenset()
    is_pending: bool = False

    def records_to_keep(self, last_rdatas: Iterable[bytes]) -> set[bytes]:
        """Return the last records that stay in effect. If there are none, the plan applies."""
        last = set(last_rdatas)
        unknown = last - self.known_rdatas
        return last if unknown and self.is_pending else unknown


def unresolved_names(table: AnswerTable) -> dict[bytes, dict[int, UnresolvedName]]:
    """Return the unresolved names of a compiled table, each by locality index."""
    inputs = table.inputs
    if inputs is None or inputs.layout is None:
        return {}
    localities = range(len(inputs.localities))
    names = {name: dict.fromkeys(localities, UnresolvedName()) for name in inputs.layout.unresolved_aliases}
    for name in table.unresolved_targets:
        zone = table.find_zone(name)
        if zone and (steered := table.steered(zone.nodes[name], RRType.A)):
            unresolved = UnresolvedName(known_records(steered.service, inputs))
            for locality in localities:
                if steered.caveat_of(locality) is DegradedAnswerReason.UNRESOLVED:
                    names.setdefault(name, {})[locality] = unresolved
    for service, sets in inputs.steered_sets.items():
        for locality, state in sets.unresolved_localities:
            unresolved = UnresolvedName(known_records(service, inputs), state is HostResolutionState.PENDING)
            for name in inputs.layout.names_by_service.get(service, ()):
                names.setdefault(name, {})[locality] = unresolved
    return names
