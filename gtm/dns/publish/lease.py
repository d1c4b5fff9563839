# SPDX-License-Identifier: Apache-2.0
"""Decides which of several independent nodes publishes a zone, from a lease in a TXT record. Pure.

The holder keeps replacing the record. Another node takes over once it has seen the same record for the
lease's duration on its own clock, so the clocks of two machines are never compared.
"""

import re
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field

from gtm.dns.protocol.name import name_from_text
from gtm.dns.publish.txt_registry import ZoneContents, character_strings
from gtm.model.ids import MonotonicTime

_FORMAT = re.compile(r"heritage=gtm,node=([\w.-]+),process=(\w+),seconds=(\d{1,6}),renewal=(\d{1,18})", re.A)

ProviderZoneAndOwner = tuple[str, str, str]
"""The provider, zone and owner that identify a lease."""


@dataclass(frozen=True, slots=True, order=True)
class PublisherIdentity:
    """A writer. `name` survives a restart and `process_nonce` does not."""

    name: str
    process_nonce: str


FLEET = PublisherIdentity("fleet", "elected")
"""The managers of a fleet share one identity. `gtm.dns.publish.fencing` chooses among them."""


@dataclass(frozen=True, slots=True, order=True)
class PublisherLease:
    holder: PublisherIdentity
    duration_s: int
    renewal_count: int


@dataclass(frozen=True, slots=True)
class ObservedPublisherLease:
    """The lease as one node last read it."""

    lease: PublisherLease | None
    unchanged_since: MonotonicTime
    is_initial: bool
    """Whether the lease is still the first one that this node read."""
    had_quorum: bool = True
    """Whether this node reached etcd. The wait for a lease starts again when that changes."""


@dataclass(frozen=True, slots=True)
class PublisherLeaseObservations:
    """One process's observations by provider, zone and owner. They outlive a reload of the publication."""

    local_node: PublisherIdentity = FLEET
    observation_by_lease: dict[ProviderZoneAndOwner, ObservedPublisherLease] = field(default_factory=dict)
    on_takeover: Callable[[ZoneContents, MonotonicTime], Awaitable[None]] | None = None
    """Gets another node's records, and the time of its last renewal, before this node replaces them."""


def lease_name(zone: str, owner_id: str) -> bytes:
    return name_from_text(f"{owner_id}._gtm-lease.{zone}.").lower()


def render_lease(lease: PublisherLease) -> bytes:
    """Encode a lease as TXT RDATA."""
    holder = f"node={lease.holder.name},process={lease.holder.process_nonce}"
    text = f"heritage=gtm,{holder},seconds={lease.duration_s},renewal={lease.renewal_count}".encode()
    return bytes((len(text),)) + text


def observe_lease(
    previous: ObservedPublisherLease | None, rdatas: Collection[bytes], now: float
) -> ObservedPublisherLease:
    """Record a read of the lease's TXT records.

    Nodes that start together can each create a record at Cloudflare. All nodes then choose the same one.
    """
    matches = (_FORMAT.fullmatch(b"".join(character_strings(rdata)).decode("latin-1")) for rdata in rdatas)
    leases = [
        PublisherLease(PublisherIdentity(match[1], match[2]), int(match[3]), int(match[4]))
        for match in matches
        if match
    ]
    lease = min(leases, default=None)
    if previous is not None and previous.lease == lease:
        return previous
    return ObservedPublisherLease(lease, now, is_initial=previous is None)


def active_peer(observation: ObservedPublisherLease, local_node: PublisherIdentity, now: float) -> str | None:
    """Return the name of the other node that publishes, or None if `local_node` may publish.

    A restarted node resumes its lease at once. That applies only to the first lease that it reads, so two
    nodes with the same name do not keep taking the lease from each other.
    """
    lease = observation.lease
    if lease is None or not is_foreign(observation, local_node):
        return None
    return None if now - observation.unchanged_since >= lease.duration_s else lease.holder.name


def is_foreign(observation: ObservedPublisherLease, local_node: PublisherIdentity) -> bool:
    """Return whether another node wrote the lease."""
    lease = observation.lease
    if lease is None or lease.holder == local_node:
        return False
    return not (observation.is_initial and lease.holder.name == local_node.name)


def next_lease(
    current_lease: PublisherLease | None, local_node: PublisherIdentity, duration_s: int
) -> PublisherLease:
    return PublisherLease(local_node, duration_s, current_lease.renewal_count + 1 if current_lease else 1)
