# SPDX-License-Identifier: Apache-2.0
"""Compares the addresses in the plan with live DNS answers. Pure.

During a migration to gtm, a service stays in observe mode until all differences are intended.
"""

from collections.abc import Collection, Mapping
from enum import StrEnum

import msgspec

from gtm.model.ids import ClusterName, ServiceName
from gtm.model.plan import RoutingPlan, SourceKind
from gtm.routing.answered_addresses import answered_targets

AddressOrCname = str
"""An IP address or a CNAME target that DNS may return."""


class LiveDnsAgreement(StrEnum):
    """How live answers compare with the plan. A steering server may return only some addresses."""

    SAME = "same"
    """All live addresses are in the plan, or the host is an alias of a planned CNAME."""
    DIFFERENT = "different"
    """Some live addresses are not in the plan."""
    ABSENT = "absent"
    """The plan has addresses, but live DNS has none."""
    EMPTY = "empty"
    """Neither has an address."""


class HostComparison(msgspec.Struct, frozen=True, kw_only=True):
    """The result for one host. `planned` maps each address and CNAME, in any locality, to its cluster."""

    service: ServiceName
    host: str
    agreement: LiveDnsAgreement
    live: tuple[str, ...]
    """The addresses that live DNS returns."""
    planned: dict[AddressOrCname, ClusterName]


def planned_addresses(plan: RoutingPlan, service: str) -> dict[str, str]:
    """Return the addresses and CNAMEs that any client locality may receive, each with its cluster."""
    clusters_by_address: dict[str, str] = {}
    service_plan = plan.services[service]
    answered = answered_targets(service_plan)
    for name, cluster in service_plan.clusters.items():
        targets = (*(cluster.addresses or ()), *(cluster.failed_addresses or ()), *(cluster.cnames or ()))
        clusters_by_address |= dict.fromkeys(answered.intersection(targets), name)
    for route in service_plan.routes:
        if route.source.kind is not SourceKind.CLIENTS:
            continue
        for target in route.targets:
            cluster = service_plan.clusters[target.cluster]
            usable = () if cluster.addresses or cluster.cnames else cluster.public_gateways
            for gateway in plan.clusters[target.cluster].gateways:
                if gateway.name in usable:
                    clusters_by_address |= dict.fromkeys(gateway.addresses, target.cluster)
        if not route.targets:
            cname = service_plan.fallback_cname
            fallbacks = (cname,) if cname else service_plan.fallback_addresses
            clusters_by_address |= dict.fromkeys(fallbacks, "fallback")
    return {_normalise(address): cluster for address, cluster in sorted(clusters_by_address.items())}


def _normalise(address_or_name: str) -> str:
    return address_or_name.lower().removesuffix(".")


def compare_host(
    service: str,
    host: str,
    planned_cluster_by_address: Mapping[str, str],
    live_addresses: Collection[str],
    live_cnames: Collection[str] = (),
) -> HostComparison:
    if any(_normalise(cname) in planned_cluster_by_address for cname in live_cnames):
        agreement = LiveDnsAgreement.SAME
    elif not live_addresses:
        agreement = LiveDnsAgreement.ABSENT if planned_cluster_by_address else LiveDnsAgreement.EMPTY
    else:
        agreement = (
            LiveDnsAgreement.SAME
            if set(live_addresses) <= planned_cluster_by_address.keys()
            else LiveDnsAgreement.DIFFERENT
        )
    return HostComparison(
        service=service,
        host=host,
        agreement=agreement,
        live=tuple(sorted(live_addresses)),
        planned=dict(planned_cluster_by_address),
    )
