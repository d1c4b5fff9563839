# SPDX-License-Identifier: Apache-2.0
"""The differences between the current plan and a forecast plan. gtm.routing.simulation computes them."""

from collections.abc import Iterable, Sequence
from typing import Self

import msgspec
from msgspec.structs import replace

from gtm.model.forecast_verdict import ForecastVerdict
from gtm.model.ids import RequestsPerSecond, Sentence, ServiceName, SourceName, WholePercent
from gtm.model.impact import Impact
from gtm.model.readiness import NeededRecovery
from gtm.model.route_outcome import RouteOutcome, stored_outcomes


class LoadChange(msgspec.Struct, frozen=True, kw_only=True):
    """One cluster's load of one service in requests per second."""

    service: ServiceName
    """The service, as `namespace/name`."""
    cluster: str
    """The cluster."""
    before: RequestsPerSecond
    """The current load."""
    after: RequestsPerSecond
    """The load after the change."""
    limit: RequestsPerSecond
    """The highest load that the planner aims for in this cluster, after the change."""


class ShareChange(msgspec.Struct, frozen=True, kw_only=True):
    """One cluster's share of one source's demand, in percent, before and after."""

    service: ServiceName
    """The service, as `namespace/name`."""
    source: SourceName
    """The source of the demand: `clients:<locality>` or `cluster:<name>`."""
    cluster: str
    """The cluster."""
    before: WholePercent
    """The current percentage."""
    after: WholePercent
    """The percentage after the change."""


class ClusterTotal(msgspec.Struct, frozen=True, kw_only=True):
    """One cluster's load in requests per second, summed over all services."""

    cluster: str
    """The cluster."""
    before: RequestsPerSecond
    """The current load."""
    after: RequestsPerSecond
    """The load after the change."""
    limit: RequestsPerSecond
    """The sum of its services' limits, after the change."""


class Comparison(msgspec.Struct, frozen=True, kw_only=True):
    """The differences between two plans. Loads cover only services with known demand and capacity."""

    shares: tuple[ShareChange, ...] = ()
    """Shares that change."""
    outcomes: tuple[Sentence, ...] = ()
    """One sentence for each route that would be in panic or have no healthy cluster."""
    loads: tuple[LoadChange, ...] = ()
    """The load of each service in each cluster, including unchanged loads."""
    totals: tuple[ClusterTotal, ...] = ()
    """The total load of each cluster."""
    unserved: dict[ServiceName, RequestsPerSecond] = {}
    """Requests per second beyond all capacity after the change, by service."""
    route_outcomes: tuple[RouteOutcome, ...] | msgspec.UnsetType = msgspec.UNSET
    """The routes that `outcomes` describes, in the same order. Absent if there are none."""

    @property
    def is_empty(self) -> bool:
        return not self.shares and not self.outcomes

    @property
    def failing_routes(self) -> Sequence[RouteOutcome]:
        return stored_outcomes(self.route_outcomes or (), self.outcomes)

    def with_outcomes(self, outcomes: Iterable[RouteOutcome]) -> Self:
        """Replace the outcomes and their sentences together."""
        routes = tuple(outcomes)
        return replace(self, outcomes=tuple(map(str, routes)), route_outcomes=routes or msgspec.UNSET)


class AddressChange(msgspec.Struct, frozen=True, kw_only=True):
    """The addresses and CNAMEs of targets that leave or enter a service's DNS answers."""

    service: ServiceName
    """The service, as `namespace/name`."""
    removed: tuple[str, ...]
    """The ones that DNS would stop returning."""
    added: tuple[str, ...]
    """The ones that DNS would start returning."""


class Outlook(Comparison, frozen=True, kw_only=True):
    """The differences between the current and the forecast plan, and their impact."""

    impact: Impact
    undetected: tuple[Sentence, ...] | msgspec.UnsetType = msgspec.UNSET
    """One sentence for each service that would keep a lost cluster in its DNS answers."""
    assumption: str | msgspec.UnsetType = msgspec.UNSET
    """The condition on which the other services leave a lost cluster. Absent if there is none."""
    unchecked_hosts: tuple[Sentence, ...] | msgspec.UnsetType = msgspec.UNSET
    """One sentence for each host that gtm cannot check in a lost cluster. Absent if there are none."""
    addresses: tuple[AddressChange, ...] | msgspec.UnsetType = msgspec.UNSET
    """The changes to the answers of services with targets. Absent if there are none."""
    missing_certificates: tuple[Sentence, ...] | msgspec.UnsetType = msgspec.UNSET
    """Up to 20 missing or expired certificates that clients would need. Absent if there are none."""
    late_certificates: tuple[Sentence, ...] | msgspec.UnsetType = msgspec.UNSET
    """The same for certificates whose renewal is overdue, and for hosts whose orders fail at every site."""
    recoveries: tuple[NeededRecovery, ...] | msgspec.UnsetType = msgspec.UNSET
    """The recovery plans to run. `outcomes` and `unserved` omit the services of those that are ready."""
    bound: tuple[Sentence, ...] | msgspec.UnsetType = msgspec.UNSET
    """One sentence for each service that is bound to a lost or drained cluster. `outcomes`, `unserved` and
    `undetected` omit those that are lost with it."""
    verdict: ForecastVerdict | msgspec.UnsetType = msgspec.UNSET
    """Whether the fleet can take the loss or the change."""


class Loss(msgspec.Struct, frozen=True, kw_only=True):
    """The forecast for one of several simulated failures, without per-service details."""

    verdict: ForecastVerdict
    outcomes: tuple[Sentence, ...]
    """One sentence for each route that would be in panic or have no healthy cluster."""
    totals: tuple[ClusterTotal, ...]
    unserved: dict[ServiceName, RequestsPerSecond]
    """Requests per second beyond all capacity after the change, by service."""
    impact: Impact
    undetected: tuple[Sentence, ...] | msgspec.UnsetType = msgspec.UNSET
    """One sentence for each service that would keep a lost cluster in its DNS answers."""
    assumption: str | msgspec.UnsetType = msgspec.UNSET
    """The condition on which the other services leave a lost cluster. Absent if there is none."""
    unchecked_hosts: tuple[Sentence, ...] | msgspec.UnsetType = msgspec.UNSET
    """One sentence for each host that gtm cannot check in a lost cluster. Absent if there are none."""
    missing_certificates: tuple[Sentence, ...] | msgspec.UnsetType = msgspec.UNSET
    """Up to 20 missing or expired certificates that clients would need. Absent if there are none."""
    late_certificates: tuple[Sentence, ...] | msgspec.UnsetType = msgspec.UNSET
    """The same for certificates whose renewal is overdue, and for hosts whose orders fail at every site."""
    recoveries: tuple[NeededRecovery, ...] | msgspec.UnsetType = msgspec.UNSET
    """The recovery plans to run. `outcomes` and `unserved` omit the services of those that are ready."""
    bound: tuple[Sentence, ...] | msgspec.UnsetType = msgspec.UNSET
    """One sentence for each service that is bound to a lost or drained cluster. `outcomes`, `unserved` and
    `undetected` omit those that are lost with it."""
    route_outcomes: tuple[RouteOutcome, ...] | msgspec.UnsetType = msgspec.UNSET
    """The routes that `outcomes` describes, in the same order. Absent if there are none."""
