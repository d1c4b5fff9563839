# SPDX-License-Identifier: Apache-2.0
"""Counts how often access was withdrawn from other clusters, and from each partner. Pure.

Envoy checks a certificate only in the handshake, and a grant only when a request starts. The count is part of
the name of the callers' filter chains, so a new count makes Envoy close the connections that they have open.
"""

from collections.abc import Iterator, Mapping, Sequence

import msgspec

from gtm.model.document import Federation
from gtm.model.ids import ServiceName

FLEET = "_fleet"
"""The name of the record for the connections between clusters. Other records have a Federation's name."""


class Grant(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One `inbound` entry of a Federation."""

    callers: tuple[str, ...]
    services: tuple[ServiceName, ...] = ()
    namespaces: tuple[str, ...] = ()


class Revocations(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`revocations/<name>` in the store."""

    count: int = 0
    grants: tuple[Grant, ...] = ()
    """The partner's grants when the count was recorded."""


def current_record(federation: Federation, recorded: Revocations | None) -> Revocations:
    """Return the record for a Federation's present grants.

    Storing the result does not change it, so gateways need not wait for the write.
    """
    grants = tuple(
        Grant(callers=entry.callers, services=entry.services, namespaces=entry.namespaces)
        for entry in federation.spec.inbound
    )
    recorded = recorded or Revocations()
    return Revocations(count=recorded.count + is_withdrawn(recorded.grants, grants), grants=grants)


def is_withdrawn(before: Sequence[Grant], after: Sequence[Grant]) -> bool:
    """Return whether any caller has lost a service or a namespace."""
    if before == after:
        return False
    kept = set(_pairs(after))
    return any(
        (caller, target) not in kept and (caller, target.partition("/")[0]) not in kept
        for caller, target in _pairs(before)
    )


def _pairs(grants: Sequence[Grant]) -> Iterator[tuple[str, str]]:
    for grant in grants:
        for caller in grant.callers:
            yield from ((caller, target) for target in (*grant.services, *grant.namespaces))


def revocation_counts(
    federations: Sequence[Federation], records: Mapping[str, Revocations]
) -> dict[str, int]:
    """Return the counts above zero, by the partner's trust domain or FLEET."""
    counts = {
        federation.spec.trust_domain: current_record(federation, records.get(federation.metadata.name)).count
        for federation in federations
    }
    counts[FLEET] = records.get(FLEET, Revocations()).count
    return {name: count for name, count in counts.items() if count}
