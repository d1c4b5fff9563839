# SPDX-License-Identifier: Apache-2.0
"""Lists the zones that other DNS servers serve, and the routing that applies to their names. Pure."""

from collections.abc import Iterator
from typing import NamedTuple

from gtm.model.document import DnsPublication, DnsZone, GlobalService, Routing
from gtm.policy.analysis.dns import is_within
from gtm.policy.multicluster.implicit_services import is_implied
from gtm.policy.translate.document_set import DocumentSet


class ZoneCopy(NamedTuple):
    """A zone at a provider or at secondaries, which give all clients the answers of one locality."""

    resource: DnsZone | DnsPublication
    locality_path: str
    servers: str
    """The subject and verb for a message."""
    zone: str
    locality: str | None


def zone_copies(resources: DocumentSet) -> Iterator[ZoneCopy]:
    for publication in resources.publications:
        spec = publication.spec
        yield ZoneCopy(
            publication, "spec.clientLocality", "the provider gives", spec.zone, spec.client_locality
        )
    for zone in resources.zones:
        if transfer := zone.spec.transfer:
            path = "spec.transfer.clientLocality"
            yield ZoneCopy(zone, path, "secondaries give", zone.spec.origin, transfer.client_locality)


def routing_owners_in(
    resources: DocumentSet, zone: str
) -> Iterator[GlobalService | DnsZone | DnsPublication]:
    """Yield the resources whose routing may apply to a name in a zone.

    A service without hosts may discover any name.
    """
    owners: list[DnsZone | DnsPublication] = [each for each in resources.zones if each.spec.origin == zone]
    owners += [each for each in resources.publications if each.spec.zone == zone]
    yield from owners
    discovers_hosts = any(owner.spec.cluster_hosts for owner in owners)
    for service in resources.services:
        hosts = service.spec.hosts
        if (
            any(is_within(host, zone) for host in hosts)
            if hosts
            else discovers_hosts and not is_implied(service)
        ):
            yield service


def routing_of(owner: GlobalService | DnsZone | DnsPublication) -> Routing | None:
    return owner.spec.routing if isinstance(owner, GlobalService) else owner.spec.default_routing
