# SPDX-License-Identifier: Apache-2.0
"""Incidents of one service: no cluster is in rotation, or its real requests fail."""

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from gtm.health.gray_failure import LENIENT_Z, wilson_interval
from gtm.health.shift_harm import FAR_MORE, client_error_outliers
from gtm.incidents.figures import TrafficSplit
from gtm.incidents.wording import name_some, where_traffic_goes
from gtm.model.ids import ServiceKey
from gtm.model.impairment import Impairment, ImpairmentState, ShiftBlocker, Symptom
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.plan import Liveness, RoutingPlan, ServicePlan
from gtm.model.reason import Reason
from gtm.model.signals import HANG_WINDOW_S, Signal
from gtm.model.world import World
from gtm.routing.eligibility import DELIBERATE_ABSENCES
from gtm.routing.impairments import detector_of

_ALL_DOWN = {Reason.ALL_DOWN_FALLBACK: "its allDown fallback", Reason.ALL_DOWN_NO_DATA: "no addresses"}
_SUSPECT_FOR_S = 30.0
"""The time that the gray failure detector gets to blame one cluster for a service's errors."""
_ERROR_KINDS = ("service-errors", "client-errors", "impaired", "service-down")
"""A service that has one of these gets no such time, so that it does not look healthy in between."""
_MIN_ERRORS = 5
_START_AT, _END_AT = 0.8, 0.5
"""Fractions of the error limit. A signal is a sample, so a rate just above the limit can read lower."""


def fail_open_clusters(service: ServicePlan) -> list[str]:
    """Return the unhealthy clusters that get a service's traffic because no cluster is in rotation."""
    routes = [route for route in service.routes if route.outcome and route.outcome.reason is Reason.FAIL_OPEN]
    return sorted({target.cluster for route in routes for target in route.targets})


def _failed_clusters_in_panic(service: ServicePlan) -> list[str]:
    """Return the clusters without a healthy endpoint, if panic mode sends traffic to any of them."""
    routes = [route for route in service.routes if route.outcome and route.outcome.reason is Reason.PANIC]
    if not routes:
        return []
    failed = {name for name, counts in service.clusters.items() if not (counts.healthy or counts.degraded)}
    gets_traffic = any(target.cluster in failed for route in routes for target in route.targets)
    return sorted(failed) if gets_traffic else []


def all_down_answer(service: ServicePlan) -> str:
    """Return what DNS answers for a service with targets that is down and does not fail open, or ''."""
    answer = ""
    for route in service.client_routes():
        answer = _ALL_DOWN.get(route.outcome.reason, "") if route.outcome else ""
        if not answer:
            break
    return answer if answer and any(counts.has_targets for counts in service.clusters.values()) else ""


def down_incidents(world: World, plan: RoutingPlan) -> Iterator[Incident]:
    """Yield an incident for each service that has no cluster in rotation, or has lost most at once."""
    for name, service in plan.services.items():
        next_step = f"Run `gtm explain {name}` to see why."
        ledger = world.service_ledgers.get(ServiceKey.parse(name))
        absences = ledger.out.values() if ledger else ()
        failures = [absence.at for absence in absences if absence.reason not in DELIBERATE_ABSENCES]
        reaction = "There is no healthy cluster to move the traffic to."
        affected, effect = sorted(service.clusters), "Its requests probably fail."
        if clusters := fail_open_clusters(service):
            summary = f"{name} fails open: no cluster is in rotation"
            reaction = f"There is no healthy cluster, so traffic goes to {name_some(clusters)} anyway."
            next_step += " If the service works, fix its health check."
        elif len(failed := _failed_clusters_in_panic(service)) > 1:
            summary = f"{name} is in panic mode: it has no healthy endpoint in {name_some(failed)}"
            reaction = (
                "Too many clusters failed at once, so gtm distrusts the checks and sends traffic anyway."
            )
            next_step += " If the service works, fix its health check."
            if failed != affected:
                affected, effect = failed, "Requests that reach those clusters probably fail."
                next_step += " Otherwise drain those clusters, if the rest can carry the traffic."
        elif answer := all_down_answer(service):
            summary = f"{name} is down: no cluster is in rotation, so DNS answers with {answer}"
        elif failures and service.clusters and not any(route.targets for route in service.routes):
            summary = f"{name} is down: no cluster is in rotation"
        else:
            continue
        yield Incident(
            id=f"service-down/{name}",
            kind="service-down",
            severity=IncidentSeverity.CRITICAL,
            started_s=max(failures, default=None),
            summary=summary,
            services=(name,),
            clusters=tuple(affected),
            effect=effect,
            reaction=reaction,
            next_step=next_step,
        )


def impairment_incidents(world: World, plan: RoutingPlan) -> Iterator[Incident]:
    """Yield an incident for each cluster that has a gray failure, with all its impaired services."""
    by_cluster: dict[str, dict[str, Impairment]] = {}
    for name, service in plan.services.items():
        for cluster, record in (service.impaired or {}).items():
            if record.state is ImpairmentState.IMPAIRED:
                by_cluster.setdefault(cluster, {})[name] = record
    for key, ledger in world.service_ledgers.items():
        for cluster, record in (ledger.impaired or {}).items():
            if record.state is ImpairmentState.COMPARING and str(key) in plan.services:
                by_cluster.setdefault(cluster, {})[str(key)] = record
    split = TrafficSplit(world, plan)
    for cluster, records in by_cluster.items():
        if cluster in plan.clusters and plan.clusters[cluster].liveness is Liveness.LOST:
            continue
        services = sorted(records)
        first = records[services[0]]
        if first.state is ImpairmentState.COMPARING:
            verb = "may be"
        elif len(services) > 1:
            verb = "are"
        else:
            verb = "is"
        subject = f"{name_some(services)} {verb} impaired in {cluster}"
        example = "" if len(services) == 1 else f"for {services[0]}, "
        failing = [record for record in records.values() if record.evidence.symptom is Symptom.ERRORS]
        next_step = f"Run `gtm explain {services[0]}`."
        if first.blocker is ShiftBlocker.ALERT_ONLY:
            next_step += f" To move the traffic, run `gtm drain {cluster}` or set the action to shift."
        yield Incident(
            id=f"impaired/{cluster}",
            kind="impaired",
            severity=IncidentSeverity.CRITICAL
            if any(record.percent == 100 for record in failing)
            else IncidentSeverity.WARNING,
            started_s=min(record.since for record in records.values()),
            summary=f"{subject}: {example}{first.evidence}",
            services=tuple(services),
            clusters=(cluster,),
            effect=f"Requests that reach {cluster} {'fail' if failing else 'are slow'}, although its health "
            "checks pass.",
            reaction=f"In {cluster}, {first.effect}. {where_traffic_goes(split, services)}",
            next_step=next_step,
        )


def client_error_incidents(world: World, previous: Collection[Incident] = ()) -> Iterator[Incident]:
    """Yield an incident for each service and cluster that answers far more 4xx than the other clusters."""
    ongoing = {incident.id for incident in previous}
    for key, service in world.global_services().items():
        samples = world.signals.get(key, {}).values()
        if not any(sum(sample.statuses.values()) > FAR_MORE * sample.attempts for sample in samples):
            continue
        detector = detector_of(service.spec)
        if detector.settings.action == "ignore":
            continue
        signals = world.current_signals(key)
        known = [cluster for cluster in signals if f"client-errors/{key}/{cluster}" in ongoing]
        for cluster, peers in client_error_outliers(detector, signals, known):
            signal = signals[cluster]
            yield Incident(
                id=f"client-errors/{key}/{cluster}",
                kind="client-errors",
                severity=IncidentSeverity.WARNING,
                summary=f"{key} answers 4xx in {cluster}: {100 * signal.client_error_ratio:.1f} % of "
                f"{signal.attempts} requests, against {100 * peers.client_error_ratio:.1f} % "
                "in the other clusters",
                services=(str(key),),
                clusters=(cluster,),
                effect=f"{cluster} rejects those requests.",
                reaction="Its traffic stays, because callers can cause this.",
                next_step=f"Run `gtm explain {key}`. If {cluster} is at fault, drain it.",
            )


def error_incidents(
    world: World, explained_service_clusters: Collection[tuple[str, str]], previous: Collection[Incident]
) -> Iterator[Incident]:
    """Yield an incident for each service whose requests fail, if no single cluster is to blame.

    `explained_service_clusters` has the (service, cluster) pairs of other incidents, and `previous` is the
    last list.
    """
    ongoing = {incident.id for incident in previous}
    reported = {
        service for incident in previous if incident.kind in _ERROR_KINDS for service in incident.services
    }
    for key, service in world.global_services().items():
        settings = detector_of(service.spec).settings
        floor = _END_AT * settings.error_rate
        samples = world.signals.get(key, {}).values()
        if not any(max(signal.errors, signal.unanswered) > floor * signal.attempts for signal in samples):
            continue
        name = str(key)
        is_ongoing, was_reported = f"service-errors/{name}" in ongoing, name in reported
        suspects = set() if was_reported else _suspects(world, key)
        signals = {
            cluster: replace(
                signal, errors=_failures(signal, is_ongoing=is_ongoing, was_reported=was_reported)
            )
            for cluster, signal in world.current_signals(key).items()
            if signal.attempts
            and (name, cluster) not in explained_service_clusters
            and cluster not in suspects
        }
        attempts = sum(signal.attempts for signal in signals.values())
        errors = sum(signal.errors for signal in signals.values())
        # A window that has just restarted is small. If most of it still fails, the incident goes on.
        still_fails = is_ongoing and any(signal.error_ratio > 0.5 for signal in signals.values())
        has_sample = attempts >= settings.min_requests and errors >= _MIN_ERRORS
        if settings.action == "ignore" or not (has_sample or still_fails):
            continue
        rate = sum(signal.requests_per_second for signal in signals.values())
        ratio = sum(signal.errors / signal.window_s for signal in signals.values()) / rate
        lower_bound = wilson_interval(ratio * attempts, attempts, LENIENT_Z)[0]
        is_starting = ratio > _START_AT * settings.error_rate and lower_bound > floor
        if not (is_starting or (is_ongoing and ratio > floor)):
            continue
        failing = [cluster for cluster, signal in signals.items() if signal.error_ratio > floor]
        is_everywhere = len(failing) > 1 and set(failing) >= set(world.services.get(key, ()))
        location = f"all {len(failing)} clusters" if is_everywhere else name_some(failing)
        yield Incident(
            id=f"service-errors/{name}",
            kind="service-errors",
            severity=IncidentSeverity.CRITICAL,
            summary=f"{name} fails {100 * ratio:.0f} % of its requests, in {location}",
            services=(name,),
            clusters=tuple(failing),
            effect=f"About {ratio * rate:.1f} of {rate:.1f} requests/s fail, although health checks pass.",
            reaction="No traffic moves for this, because no other cluster is known to do clearly better.",
            next_step=f"Check the service's last release and its dependencies. `gtm explain {name}` has each "
            "cluster's numbers.",
        )


def _failures(signal: Signal, *, is_ongoing: bool, was_reported: bool) -> int:
    """Return the attempts that failed or hang. An attempt that times out is in both counts.

    A short window cannot tell hung attempts from slow ones, so they only prolong a reported problem.
    A new subset has a shorter window than its service, so its failures are not diluted by earlier requests.
    """
    hung = signal.hung if was_reported or signal.window_s >= HANG_WINDOW_S else 0
    if is_ongoing:  # a short or slow sample is no sign of a recovery
        hung = signal.unanswered - signal.answered_late
    failures = max(signal.errors, hung)
    for subset in signal.subsets.values():
        in_subset = _failures(subset, is_ongoing=is_ongoing, was_reported=was_reported)
        if in_subset >= _MIN_ERRORS and HANG_WINDOW_S <= subset.window_s < signal.window_s:
            failures = max(failures, round(in_subset * signal.window_s / subset.window_s))
    return min(signal.attempts, failures)


def _suspects(world: World, key: ServiceKey) -> set[str]:
    ledger = world.service_ledgers.get(key)
    if ledger is None or not ledger.impaired:
        return set()
    return {
        cluster
        for cluster, record in ledger.impaired.items()
        if record.state is ImpairmentState.SUSPECT and world.clock - record.since < _SUSPECT_FOR_S
    }
