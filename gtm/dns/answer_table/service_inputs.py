# SPDX-License-Identifier: Apache-2.0
"""Extracts the DNS inputs of a service that are not in the plan: ports, affinity, endpoints and age."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from gtm.model.document import GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.report import EndpointShard

ReportedEndpoints = Mapping[ServiceKey, Mapping[tuple[str, str], EndpointShard]]
"""Ready endpoints by service, then by cluster and shard, as in the fleet state."""


class HeadlessEndpoint(NamedTuple):
    cluster: str
    hostname: str
    address: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceDns:
    """A service's DNS inputs, read from `document`.

    `ports` holds names and numbers for SRV records, and `affinity` the IPv4 and IPv6 prefix lengths.
    `partial_family` means that an address family is answered even if few of the clusters have it.
    `fails_open` means that `routing.allDown` is `failOpen`.
    `created` is the resource's creation revision; the older service wins a name conflict. A `headless`
    service's name in multicluster zones resolves to its sorted `endpoints`, with a TTL of `ttl` seconds.
    """

    ports: tuple[tuple[str, int], ...] = ()
    affinity: tuple[int, int] | None = None
    partial_family: bool = False
    fails_open: bool = True
    created: int = 0
    headless: bool = False
    endpoints: tuple[HeadlessEndpoint, ...] = ()
    ttl: int = 0
    document: GlobalService | None = field(default=None, compare=False, repr=False)


DEFAULT_SERVICE_DNS = ServiceDns()


def service_dns(
    services: Iterable[GlobalService],
    created: Mapping[str, int] | None = None,
    reported: ReportedEndpoints | None = None,
    before: Mapping[str, ServiceDns] | None = None,
) -> dict[str, ServiceDns]:
    """Return each service's DNS inputs by `namespace/name`, reusing unchanged entries from `before`.

    `created` holds creation revisions by the same key, and `reported` the ready endpoints from agents.
    """
    dns_by_service = {}
    for service in services:
        key = str(service.service)
        create_revision = created.get(key, 0) if created else 0
        cached = before.get(key) if before else None
        if (
            cached
            and cached.document is service
            and cached.created == create_revision
            and not cached.headless
        ):
            dns_by_service[key] = cached
            continue
        affinity = service.spec.dns.affinity
        headless = service.spec.headless
        dns_by_service[key] = ServiceDns(
            # A gateway may listen on another port, but clients reach headless endpoints directly.
            ports=tuple(
                (port.name, port.port if headless else port.listens_at or port.port)
                for port in service.spec.ports
            ),
            affinity=(affinity.ipv4_prefix, affinity.ipv6_prefix) if affinity else None,
            partial_family=service.spec.dns.partial_family == "answer",
            fails_open=service.spec.routing.all_down == "failOpen",
            created=create_revision,
            headless=headless,
            endpoints=_endpoints(reported.get(service.service)) if headless and reported else (),
            document=service,
        )
    return dns_by_service


def _endpoints(shards: Mapping[tuple[str, str], EndpointShard] | None) -> tuple[HeadlessEndpoint, ...]:
    endpoints = {
        HeadlessEndpoint(cluster, endpoint.hostname, endpoint.address)
        for (cluster, _), shard in (shards or {}).items()
        for endpoint in shard.endpoints
    }
    return tuple(sorted(endpoints))
