# SPDX-License-Identifier: Apache-2.0
"""Decides whether a forecast is safe, for the API, the CLI and the dashboard.

Invariant: the result is `ok` only if the state is current, no safety check rejects the change, all traffic is
served, and no limit is exceeded.

The first result that applies decides: `unknown` without etcd, `rejected`, `failing`, `unknown` for a silent
agent or an unchecked target, `caveat`, `capacity-unknown` and `ok`. With a loss and a drain, the safety
checks see the state after the loss.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from gtm.health.fleet import view_fleet
from gtm.health.target_quorum import target_voters
from gtm.model.forecast_verdict import ForecastResult, ForecastVerdict
from gtm.model.ids import ServiceKey
from gtm.model.outlook import Comparison, Outlook
from gtm.model.plan import Liveness, RoutingPlan
from gtm.model.world import World
from gtm.routing.inputs.cluster_limits import CeilingQuantity, ceiling_use_per_request, ceilings_of
from gtm.routing.inputs.demand import CLUSTER, demand_of, offered_load
from gtm.routing.simulation.cluster_load import lost_clusters_of
from gtm.routing.simulation.impact import LIMIT_TOLERANCE
from gtm.routing.target_status import doubtful_targets

NEARLY_FULL = 0.9
"""The fraction of a limit above which a cluster is nearly full."""
_MAX_NAMES = 3

_Finding = tuple[ForecastResult, str]


class Assessment(NamedTuple):
    """A verdict and its main cause. The verdict's summary can begin with the result, unlike the cause."""

    verdict: ForecastVerdict
    cause: str


def assess_forecast(
    forecast: Comparison,
    world: World,
    plan: RoutingPlan,
    *,
    is_current: bool,
    lost: Collection[str] = (),
    rejections: Sequence[str] = (),
    action: str = "change",
    loses_quorum: bool = False,
    etcd_doubt: str = "",
    control_plane_losses: Sequence[str] = (),
    peer_doubt: str = "",
) -> Assessment:
    """Return the verdict on a forecast that starts from `plan`.

    `world` has the demand that the forecast assumes, and `is_current` says whether it follows etcd. `lost`
    names the clusters whose loss is simulated. `rejections` are the safety checks that `action` fails.
    `loses_quorum` says whether etcd would lose its quorum, and `etcd_doubt` why that is unknown.
    `control_plane_losses` describe the parts of gtm that no site would have left. `peer_doubt` says why
    the forecast might not hold for the surviving nodes of `gtm up`.
    """
    over_limit = {load.cluster for load in forecast.loads if load.after > load.limit * LIMIT_TOLERANCE}
    over_limit |= _over_shared_limits(forecast, world, plan, lost)
    # The planner fills a service's nearest cluster to its limit on purpose, so only the totals count here.
    nearly_full = {total.cluster for total in forecast.totals if total.after > total.limit * NEARLY_FULL}
    nearly_full -= over_limit

    def findings() -> Iterator[_Finding]:
        """Yield what applies, the deciding finding first."""
        if not is_current:
            yield ForecastResult.UNKNOWN, "etcd is unreachable, so the state is out of date"
        if rejections:
            yield ForecastResult.REJECTED, f"the {action} would be rejected"
        yield from _outages(forecast)
        if over_limit:
            yield ForecastResult.FAILING, f"{_names(over_limit)} would be over the limit"
        if control_plane_losses:
            yield ForecastResult.FAILING, control_plane_losses[0]
        if peer_doubt:
            yield ForecastResult.UNKNOWN, peer_doubt
        if silent := _silent_clusters_in_use(forecast, plan, lost):
            yield ForecastResult.UNKNOWN, f"traffic needs {_names(silent)}, whose agent is silent"
        if unchecked := _unchecked_clusters_in_use(forecast, world, plan, lost):
            yield (
                ForecastResult.UNKNOWN,
                f"traffic needs {_names(unchecked)}, whose check has no result",
            )
        yield from _caveats(forecast, nearly_full)
        capacity, text = _capacity(forecast, plan)
        if loses_quorum:
            yield ForecastResult.CAVEAT, f"etcd would lose its quorum, but {text}"
        if etcd_doubt:
            yield ForecastResult.CAVEAT, f"{text}, but etcd might not survive: {etcd_doubt}"
        yield capacity, text

    result, cause = next(findings())
    verdict = ForecastVerdict(
        result=result,
        summary=f"unknown: {cause}" if result is ForecastResult.UNKNOWN else cause,
        rejections=tuple(rejections),
        over_limit=tuple(sorted(over_limit)),
        nearly_full=tuple(sorted(nearly_full)),
    )
    return Assessment(verdict, cause)


def _outages(forecast: Comparison) -> Iterator[_Finding]:
    if isinstance(forecast, Outlook) and forecast.undetected:
        yield ForecastResult.FAILING, "DNS may keep returning the lost cluster"
    if forecast.outcomes:
        yield ForecastResult.FAILING, "some traffic would have no healthy cluster"
    if isinstance(forecast, Outlook) and forecast.missing_certificates:
        yield ForecastResult.FAILING, forecast.missing_certificates[0]
    if forecast.unserved:
        rate = max(1, round(sum(forecast.unserved.values())))
        yield ForecastResult.FAILING, f"{rate} requests/s would exceed the capacity"


def _caveats(forecast: Comparison, nearly_full: Collection[str]) -> Iterator[_Finding]:
    if isinstance(forecast, Outlook):
        if forecast.recoveries:
            plans = _names([recovery.plan for recovery in forecast.recoveries])
            yield ForecastResult.CAVEAT, f"needs the recovery of {plans}"
        if forecast.late_certificates:
            yield ForecastResult.CAVEAT, forecast.late_certificates[0]
        if forecast.bound:
            count = len(forecast.bound)
            yield ForecastResult.CAVEAT, f"{count} bound service{'s' if count > 1 else ''} would not move"
    if nearly_full:
        yield ForecastResult.CAVEAT, f"{_names(nearly_full)} would be nearly full"


def _capacity(forecast: Comparison, plan: RoutingPlan) -> _Finding:
    measured, total = len({load.service for load in forecast.loads}), len(plan.services)
    if not measured:
        return ForecastResult.CAPACITY_UNKNOWN, "all services stay available; capacity is unknown"
    scope = f" for {measured} of {total} services; it is unknown for the rest" if measured < total else ""
    return ForecastResult.OK, f"enough capacity remains{scope}"


def _names(names: Collection[str]) -> str:
    more = len(names) - _MAX_NAMES
    return ", ".join(sorted(names)[:_MAX_NAMES]) + (f" and {more} more" if more > 0 else "")


def _shares_after(
    forecast: Comparison, plan: RoutingPlan, lost: Collection[str]
) -> Iterator[tuple[str, str, str, int]]:
    """Yield the service, source, cluster and percentage of each share that is in use after the change."""
    gone = {CLUSTER + name for name in (*lost, *lost_clusters_of(plan))}
    shares = {
        (name, str(route.source), target.cluster): target.weight
        for name, service in plan.services.items()
        for route in service.routes_in_use()
        for target in route.targets
    }
    shares |= {(change.service, change.source, change.cluster): change.after for change in forecast.shares}
    for (name, source, cluster), percent in shares.items():
        if percent and source not in gone and cluster not in lost:
            yield name, source, cluster, percent


def _silent_clusters_in_use(forecast: Comparison, plan: RoutingPlan, lost: Collection[str]) -> set[str]:
    """Return the STALE clusters that would get traffic. Their health and capacity are out of date."""
    stale = {name for name, verdict in plan.clusters.items() if verdict.liveness is Liveness.STALE}
    if stale.issubset(lost):
        return set()
    return stale.intersection(cluster for _, _, cluster, _ in _shares_after(forecast, plan, lost))


def _unchecked_clusters_in_use(
    forecast: Comparison, world: World, plan: RoutingPlan, lost: Collection[str]
) -> set[str]:
    """Return the clusters with unknown targets that would serve a service whose answers change."""
    changed = {share.service for share in forecast.shares}
    if isinstance(forecast, Outlook):
        changed.update(change.service for change in forecast.addresses or ())
    voters = target_voters(world)
    unknown = {
        (name, cluster)
        for name in changed
        for cluster in doubtful_targets(world, ServiceKey.parse(name), voters).unknown
    }
    shares = _shares_after(forecast, plan, lost) if unknown else ()
    return {cluster for name, _, cluster, _ in shares if (name, cluster) in unknown}


def _over_shared_limits(
    forecast: Comparison, world: World, plan: RoutingPlan, lost: Collection[str]
) -> set[str]:
    """Return the clusters that would exceed a limit that all their services share."""
    if not forecast.loads or not (ceilings := ceilings_of(world, view_fleet(world))):
        return set()
    demand, resources = demand_of(world), world.global_services()
    measured = {
        name: (offered_load(demand, name), resources[ServiceKey.parse(name)].spec.capacity)
        for name in {load.service for load in forecast.loads}
    }
    used = defaultdict[tuple[str, CeilingQuantity], float](float)
    for name, source, cluster, percent in _shares_after(forecast, plan, lost):
        if name in measured:
            rates, capacity = measured[name]
            rate = rates.get(source, 0.0) * percent / 100
            for quantity in (CeilingQuantity.SERVED,) if source == CLUSTER + cluster else CeilingQuantity:
                used[cluster, quantity] += rate * ceiling_use_per_request(capacity, quantity)
    return {key[0] for key, ceiling in ceilings.items() if used[key] > ceiling * LIMIT_TOLERANCE}
