# SPDX-License-Identifier: Apache-2.0
"""Describes which requests and DNS answers a drill should move, compactly enough for its state record."""

from collections import defaultdict
from collections.abc import Collection, Mapping

import msgspec

from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import (
    CutFault,
    DrainFault,
    LoadFault,
    ServiceProvider,
    SwitchoverFault,
    WithdrawFault,
)
from gtm.model.ids import ClusterName, Percent, SourceName
from gtm.model.plan import SourceKind

CLIENTS = f"{SourceKind.CLIENTS.value}:"
CALLERS = f"{SourceKind.CLUSTER.value}:"
PUBLIC_LISTENER = "public:"
"""Precedes a site whose gateways route clients in another way than callers. It is not a source."""
LAB_SOURCES = {"shop/web": (CLIENTS, CALLERS), "shop/checkout": (CALLERS,)}
"""The services that a lab's own load requests, each with the prefixes of its sources."""
MAX_LISTED_NAMES = 10

SharesOfSources = Mapping[str, Mapping[str, float]]
"""One service's percentages, by source and site."""


class SourceShift(msgspec.Struct, frozen=True, kw_only=True):
    """Sources whose traffic leaves the drill's sites in the same way."""

    sources: tuple[SourceName, ...]
    """The sources, as `clients:<locality>` or `cluster:<name>`."""
    before: dict[ClusterName, Percent]
    """The share of each site that loses traffic, before the fault."""
    after: dict[ClusterName, Percent]
    """The shares of the same sites during the fault."""
    bystanders: tuple[ClusterName, ...] = ()
    """The other sites that serve these sources, but take none of the moved traffic."""

    @property
    def emptied(self) -> frozenset[str]:
        return frozenset(site for site, percent in self.after.items() if not percent)


class ServiceMove(msgspec.Struct, frozen=True, kw_only=True):
    """How a drill should move one service."""

    requests: tuple[SourceShift, ...] = ()
    """The changes of the serving site. They include what gateways forward."""
    answers: tuple[SourceShift, ...] = ()
    """The changes of DNS answers."""
    emptied: tuple[ClusterName, ...] = ()
    """The sites that stop serving clients of every locality."""
    ttl_s: float = 0.0
    """The longest time for which a client may cache an answer, in seconds."""
    waits_for_ttl: bool = False
    """Whether clients stay at a site until their answer expires, because no gateway forwards them."""
    needs_evidence: bool = False
    """Whether a pass needs requests of this service that moved."""

    @property
    def sources(self) -> list[str]:
        """The sources whose requests move."""
        return [source for shift in self.requests for source in shift.sources]


def describe_move(
    before: SharesOfSources,
    after: SharesOfSources,
    faulted_sites: Collection[str],
    forwarding_sites: Collection[str],
    failed_gateway_sites: Collection[str] = (),
) -> ServiceMove:
    """Compare one service's shares. The gateways of `forwarding_sites` may forward clients' requests."""
    answers_before, answers_after = _of_clients(before), _of_clients(after)
    served_before = _as_served(before, before, forwarding_sites)
    served_after = _as_served(after, after, forwarding_sites)
    requests = _shifts(served_before, served_after, faulted_sites)
    still_used = {site for shares in _of_clients(served_after).values() for site in shares}
    served_from_cache = _as_served(answers_before, after, {*forwarding_sites} - {*failed_gateway_sites})
    return ServiceMove(
        requests=requests,
        answers=_shifts(answers_before, answers_after, faulted_sites),
        emptied=tuple(sorted({site for shift in requests for site in shift.emptied} - still_used)),
        waits_for_ttl=bool(_shifts(served_from_cache, served_after, faulted_sites)),
    )


def _of_clients(shares: SharesOfSources) -> SharesOfSources:
    return {source: split for source, split in shares.items() if source.startswith(CLIENTS)}


def _as_served(
    shares: SharesOfSources, gateway_shares: SharesOfSources, forwarding_sites: Collection[str]
) -> SharesOfSources:
    """Follow each client's request through the gateway that DNS sends it to."""
    served = {source: split for source, split in shares.items() if not source.startswith(PUBLIC_LISTENER)}
    for source, answers in _of_clients(shares).items():
        split: dict[str, float] = defaultdict(float)
        for site, percent in answers.items():
            route = gateway_shares.get(f"{PUBLIC_LISTENER}{site}", gateway_shares.get(f"{CALLERS}{site}"))
            forwarded = route if route and site in forwarding_sites else {site: 100}
            for server, forwarded_percent in forwarded.items():
                split[server] += percent * forwarded_percent / 100
        served[source] = {site: round(percent, 2) for site, percent in split.items()}
    return served


def _shifts(
    before: SharesOfSources, after: SharesOfSources, faulted_sites: Collection[str]
) -> tuple[SourceShift, ...]:
    sources_by_shift: dict[tuple[tuple[tuple[str, float, float], ...], tuple[str, ...]], list[str]] = {}
    for source in sorted(before.keys() & after.keys()):
        changes = [(site, old, after[source].get(site, 0)) for site, old in sorted(before[source].items())]
        losses = tuple((site, old, new) for site, old, new in changes if new < old and site in faulted_sites)
        bystanders = tuple(
            site for site, old, new in changes if new == old or (new < old and site not in faulted_sites)
        )
        if losses and after[source]:  # Traffic that no site takes does not move.
            sources_by_shift.setdefault((losses, bystanders), []).append(source)
    return tuple(
        SourceShift(
            sources=tuple(sources),
            before={site: old for site, old, _ in losses},
            after={site: new for site, _, new in losses},
            bystanders=bystanders,
        )
        for (losses, bystanders), sources in sources_by_shift.items()
    )


def faulted_sites(spec: DrillPlanSpec) -> frozenset[str]:
    """Return the sites that the scenario names, with the far end of a cut link."""
    faults = (action.provider for action in spec.method)
    peers = (fault.peer for fault in faults if isinstance(fault, CutFault) and fault.peer)
    return frozenset((*spec.clusters, *peers))


def named_services(spec: DrillPlanSpec) -> set[str]:
    """Return the services that a fault is limited to, or that a `gtm` probe checks."""
    faults = (action.provider for action in spec.method if not isinstance(action.provider, LoadFault))
    probes = (probe.provider for probe in spec.steady_state_hypothesis.probes)
    names = {getattr(fault, "service", "") for fault in faults}
    return (names | {probe.service for probe in probes if isinstance(probe, ServiceProvider)}) - {""}


def moves_by_plan(spec: DrillPlanSpec) -> bool:
    """Return whether overrides alone move the traffic, so that nothing has to be detected first."""
    return all(isinstance(action.provider, DrainFault | WithdrawFault) for action in spec.method)


def switches_over(spec: DrillPlanSpec) -> bool:
    """Return whether the drill promotes a standby. Its confirmation then shows that a database has moved."""
    return bool(spec.recovery) or any(isinstance(action.provider, SwitchoverFault) for action in spec.method)


def misses_moved_services(
    spec: DrillPlanSpec, moves: Mapping[str, ServiceMove], moved_services: Collection[str]
) -> bool:
    """Return whether the drill moves services, but is known to probe or name none of them.

    A switchover may probe the application instead of the database that it moves.
    """
    is_watched = any(move.needs_evidence for move in moves.values()) or switches_over(spec)
    return bool(moved_services and spec.steady_state_hypothesis.probes) and not is_watched


def request_expectations(spec: DrillPlanSpec) -> list[str]:
    """Return the names of the scenario's expectations that only requests can measure."""
    expect = spec.expect
    limits = {
        "moved": expect.moved,
        "shifted": expect.shifted,
        "failedShare": expect.failed_share,
        "failedShareAfterShift": expect.failed_share_after_shift,
    }
    return [name for name, limit in limits.items() if limit is not None]


def list_names(names: Collection[str]) -> str:
    """Join names for a message, which must stay readable with hundreds of them."""
    return ", ".join(sorted(names)[:MAX_LISTED_NAMES]) + (
        " and others" if len(names) > MAX_LISTED_NAMES else ""
    )
