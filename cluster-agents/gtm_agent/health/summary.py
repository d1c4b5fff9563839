# SPDX-License-Identifier: Apache-2.0
"""Derives endpoint health and service reports from declared endpoints and probe results.

Gateways and reports use the same result, so they always agree. This module does no IO.

| source    | probe              | health                         |
|-----------|--------------------|--------------------------------|
| not ready | anything           | unhealthy: not ready           |
| ready     | down               | unhealthy: the probe's reason  |
| ready     | no result yet      | omitted until known            |
| ready     | never conclusive   | healthy, marked inconclusive   |
| draining  | up, or no probe    | draining                       |
| ready     | up, or no probe    | healthy                        |

If all endpoints of a service are unknown, its last report stays in effect. A service backed by several
Services is as healthy as the least healthy of them. Behind an external load balancer, starting and
terminating pods are not counted, so that deploying and scaling move no traffic.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import lru_cache
from ipaddress import ip_address
from types import MappingProxyType

import msgspec

from gtm.model.check_failure import FailureKind, kind_of
from gtm.model.interception import is_port_intercepted
from gtm.model.locality import Locality, topology_labels
from gtm.model.report import (
    BackendHealth,
    EndpointAddress,
    FailingEndpoint,
    HeadlessEndpointShard,
    LocalityHealth,
    Served,
    ServersReport,
    ServiceReport,
    least_healthy,
)
from gtm.store.codec import MAX_ENDPOINTS_PER_SHARD
from gtm.xds.gateway.localize import has_labels
from gtm_agent.health._exposure import describe_exposure
from gtm_agent.probes.scheduler import can_probe
from gtm_agent.services import DiscoveredEndpoint, DiscoveredService, EndpointProbeStatus, ServiceEndpointKey

MAX_FAILING = 20
_MAX_REASON = 120


class EndpointHealthState(StrEnum):
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"
    DRAINING = "draining"


@dataclass(frozen=True, slots=True)
class EvaluatedEndpoint:
    """An endpoint, its health and the reason for it, and why its probe is inconclusive, if it is."""

    endpoint: DiscoveredEndpoint
    condition: EndpointHealthState
    condition_reason: str = ""
    inconclusive_reason: str = ""
    failure_kind: FailureKind = FailureKind.OTHER
    is_counted: bool = True
    """False for a new server that fails. Reports list it as failing, but counts and gateways omit it."""


def failed_endpoint(
    endpoint: DiscoveredEndpoint, reason: str, inconclusive_reason: str = ""
) -> EvaluatedEndpoint:
    return EvaluatedEndpoint(
        endpoint, EndpointHealthState.UNHEALTHY, str(reason), inconclusive_reason, kind_of(reason)
    )


def endpoint_locality(endpoint: DiscoveredEndpoint, default_region: str) -> Locality:
    """Return the endpoint's locality. The region defaults to the cluster's region."""
    locality = endpoint.locality
    return locality if locality.region else Locality(default_region, locality.zone, locality.sub_zone)


def labels_of(endpoint: DiscoveredEndpoint, default_region: str, cluster: str) -> Mapping[str, str]:
    """Return the labels that subsets select by: the endpoint's own, and those of its topology."""
    topology = _topology(endpoint_locality(endpoint, default_region), cluster)
    return {**topology, **endpoint.labels} if endpoint.labels else topology


_topology = lru_cache(maxsize=1 << 10)(topology_labels)
ProbeStatusLookup = Callable[[ServiceEndpointKey], EndpointProbeStatus | None]


def evaluate_endpoints(
    service: DiscoveredService, probe_status_of: ProbeStatusLookup
) -> tuple[EvaluatedEndpoint, ...] | None:
    """Return the endpoints whose health is known, in declared order. Return None if all endpoints of the
    service, or of one backing Service, are unknown.
    """
    evaluated_endpoints = []
    for endpoint in service.endpoints:
        probe = probe_status_of(ServiceEndpointKey(service.key, endpoint.address, endpoint.port))
        if service.probe and not can_probe(service.probe, endpoint):
            probe = None
        if evaluated := _evaluate_endpoint(endpoint, probe):
            evaluated_endpoints.append(evaluated)
    known_backing_services = {evaluated.endpoint.backing_service for evaluated in evaluated_endpoints}
    if any(endpoint.backing_service not in known_backing_services for endpoint in service.endpoints):
        return None
    return tuple(evaluated_endpoints)


def _evaluate_endpoint(
    endpoint: DiscoveredEndpoint, probe_status: EndpointProbeStatus | None
) -> EvaluatedEndpoint | None:
    if not endpoint.ready:
        return EvaluatedEndpoint(endpoint, EndpointHealthState.UNHEALTHY, "not ready")
    inconclusive_reason = probe_status.inconclusive_reason if probe_status else ""
    if probe_status and probe_status.up is None and not inconclusive_reason:
        return None
    if probe_status and probe_status.up is False:
        return failed_endpoint(endpoint, probe_status.failure_reason, inconclusive_reason)
    return EvaluatedEndpoint(
        endpoint,
        EndpointHealthState.DRAINING if endpoint.draining else EndpointHealthState.HEALTHY,
        inconclusive_reason=inconclusive_reason,
    )


def summarize(
    service: DiscoveredService,
    evaluated_endpoints: Sequence[EvaluatedEndpoint],
    served: Served,
    default_region: str = "",
    labels_by_subset: Mapping[str, Mapping[str, str]] = MappingProxyType({}),
    cluster: str = "",
) -> ServiceReport:
    """Build a service's report, with at most 20 failing endpoints. Endpoint order does not matter.

    `default_region` is the default for endpoints. Each of the `labels_by_subset` is also counted, even if it
    is empty.
    """
    backends = _backend_health(service, evaluated_endpoints, default_region)
    if service.has_only_hosts:
        evaluated_endpoints = _lasting_endpoints(evaluated_endpoints)
        localities = list(least_healthy(backends, default_region))
    else:
        if service.export and service.load_balancers:
            # With no endpoints at all, the cluster would not even be a last resort.
            evaluated_endpoints = _lasting_endpoints(evaluated_endpoints) or evaluated_endpoints
        localities = _count_by_locality(evaluated_endpoints, default_region)
    for name, labels in sorted(labels_by_subset.items()):
        members = [
            evaluated
            for evaluated in evaluated_endpoints
            if has_labels(labels_of(evaluated.endpoint, default_region, cluster), labels)
        ]
        localities += _count_by_locality(members, default_region, name) or [
            LocalityHealth(locality=Locality(default_region), subset=name, total=0, healthy=0)
        ]
    failing = sorted(
        (each.endpoint.address, each.endpoint.port, each.condition_reason[:_MAX_REASON], each.failure_kind)
        for each in evaluated_endpoints
        if each.condition is EndpointHealthState.UNHEALTHY
    )
    return ServiceReport(
        localities=tuple(localities),
        ports=service.ports,
        sidecar_ports=(_sidecar_ports(service, evaluated_endpoints) if service.ports else ())
        or msgspec.UNSET,
        served=served,
        failing=tuple(
            FailingEndpoint(address=address, port=port, reason=reason, failure_kind=kind.value)
            for address, port, reason, kind in failing[:MAX_FAILING]
        ),
        generation=service.static_source_generation,
        servers=_servers_report(service, evaluated_endpoints),
        export=service.export or msgspec.UNSET,
        exposure=describe_exposure(service, backends, served.public) or msgspec.UNSET,
        doubt=next(
            (
                evaluated.inconclusive_reason[:_MAX_REASON]
                for evaluated in evaluated_endpoints
                if evaluated.inconclusive_reason
            ),
            msgspec.UNSET,
        ),
    )


def _servers_report(
    service: DiscoveredService, evaluated_endpoints: Sequence[EvaluatedEndpoint]
) -> ServersReport | msgspec.UnsetType:
    report = service.servers_report
    if report and not report.ignored and len(evaluated_endpoints) < len(service.endpoints):
        return msgspec.structs.replace(report, digest="")
    return report or msgspec.UNSET


def _sidecar_ports(service: DiscoveredService, endpoints: Sequence[EvaluatedEndpoint]) -> tuple[int, ...]:
    """Unhealthy endpoints count if there are no others, because a standby can fail its check."""
    healthy = [evaluated for evaluated in endpoints if evaluated.condition is EndpointHealthState.HEALTHY]
    ports = {
        number
        for evaluated in healthy or endpoints
        for number, target in service.target_ports(evaluated.endpoint).items()
        if is_port_intercepted(evaluated.endpoint.labels, target)
    }
    return tuple(sorted(ports))


def _lasting_endpoints(endpoints: Sequence[EvaluatedEndpoint]) -> Sequence[EvaluatedEndpoint]:
    return [
        evaluated
        for evaluated in endpoints
        if not (evaluated.endpoint.is_starting or evaluated.endpoint.draining)
    ]


def _backend_health(
    service: DiscoveredService, evaluated_endpoints: Sequence[EvaluatedEndpoint], default_region: str
) -> tuple[BackendHealth, ...]:
    """Count the pods of each Service behind the service's hosts."""
    names = {
        *service.backing_services,
        *(name for route in service.host_routes for name in route.backing_services),
    }
    if not names:
        return ()
    others = filter(None, (_evaluate_endpoint(other, None) for other in service.other_backend_endpoints))
    lasting = _lasting_endpoints([*evaluated_endpoints, *others])
    return _count_by_backend(service, names, lasting, default_region)


def _count_by_backend(
    service: DiscoveredService,
    names: Iterable[str],
    evaluated_endpoints: Sequence[EvaluatedEndpoint],
    default_region: str,
) -> tuple[BackendHealth, ...]:
    by_backend: dict[str, list[EvaluatedEndpoint]] = {}
    for evaluated in evaluated_endpoints:
        by_backend.setdefault(evaluated.endpoint.backing_service or str(service.key), []).append(evaluated)
    return tuple(
        BackendHealth(
            name=name, localities=tuple(_count_by_locality(by_backend.get(name, ()), default_region))
        )
        for name in sorted(names)
    )


def _count_by_locality(
    evaluated_endpoints: Sequence[EvaluatedEndpoint], default_region: str, report_as_subset: str = ""
) -> list[LocalityHealth]:
    """Count endpoints by locality, in sorted order."""
    counts: dict[Locality, Counter[EndpointHealthState]] = {}
    for evaluated in evaluated_endpoints:
        if evaluated.is_counted:
            locality = endpoint_locality(evaluated.endpoint, default_region)
            counts.setdefault(locality, Counter())[evaluated.condition] += 1
    return [
        LocalityHealth(
            locality=locality,
            subset=report_as_subset,
            total=count.total(),
            healthy=count[EndpointHealthState.HEALTHY],
            draining=count[EndpointHealthState.DRAINING],
        )
        for locality, count in sorted(counts.items())
    ]


def ready_endpoints(evaluated_endpoints: Sequence[EvaluatedEndpoint]) -> tuple[HeadlessEndpointShard, ...]:
    """Return the healthy endpoints of a headless service, sorted by name and split into shards."""
    ready = sorted(
        (_hostname(evaluated.endpoint), evaluated.endpoint.address)
        for evaluated in evaluated_endpoints
        if evaluated.condition is EndpointHealthState.HEALTHY
    )
    addresses = [EndpointAddress(address=address, hostname=name) for name, address in dict.fromkeys(ready)]
    return tuple(
        HeadlessEndpointShard(endpoints=tuple(addresses[start : start + MAX_ENDPOINTS_PER_SHARD]))
        for start in range(0, len(addresses), MAX_ENDPOINTS_PER_SHARD)
    )


def _hostname(endpoint: DiscoveredEndpoint) -> str:
    """Return the host name, or the expanded address as a label, which never starts or ends with a dash."""
    expanded = ip_address(endpoint.address).exploded
    return endpoint.hostname or expanded.replace(".", "-").replace(":", "-")
