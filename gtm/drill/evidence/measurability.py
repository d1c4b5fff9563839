# SPDX-License-Identifier: Apache-2.0
"""Rejects the expectations that a drill could not measure, before its fault begins."""

from collections.abc import Mapping, Sequence
from math import ceil, inf
from typing import TYPE_CHECKING

from gtm.drill.clients.probed_services import probed_services, steered_probes
from gtm.drill.evidence.clients import FaultWindow
from gtm.drill.evidence.moves import (
    CALLERS,
    CLIENTS,
    LAB_SOURCES,
    ServiceMove,
    list_names,
    misses_moved_services,
    moves_by_plan,
    request_expectations,
)
from gtm.drill.evidence.verdict import gather_evidence
from gtm.drill.records import State
from gtm.drill.report.measurements import SERVED_KINDS, UNKNOWN_SERVICE, SampledRequest, service_and_source
from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import (
    DrainFault,
    HttpProvider,
    LoadFault,
    SwitchoverFault,
    WithdrawFault,
)
from gtm.model.plan import RoutingPlan

if TYPE_CHECKING:  # The runner imports this module, and must not load the planner.
    from gtm.drill.expected_effect import Forecast

_SPARE_HOLD_S = 10
"""The hold to suggest beyond the TTL, which leaves time to see that clients stay away."""


def check_expectations(
    plan: RoutingPlan, spec: DrillPlanSpec, forecast: Forecast, *, is_lab: bool
) -> list[str]:
    """Return a rejection for each expectation that the scenario and its forecast rule out."""
    rejections = []
    faults = [action.provider for action in spec.method]
    if spec.expect.pause is not None and not any(isinstance(fault, SwitchoverFault) for fault in faults):
        rejections.append("expect: pause is measured only in a switchover; add that fault, or remove pause")
    if not request_expectations(spec):
        return rejections
    if not is_lab and not _http_probe_names(spec):
        moved = [service for service, move in forecast.moves.items() if move.needs_evidence]
        advice = _add_probe(plan, moved or forecast.moved_services)
        return [*rejections, _rejection(spec, "the scenario sends no request", advice)]
    requested = _requested_sources(plan, spec, is_lab=is_lab)
    has_unknown_probe = bool(_http_probe_names(spec) - probed_services(plan, spec).keys())
    # Only its first responses show what a probe of an unknown service reaches.
    rejections += [] if has_unknown_probe else _check_probes(plan, spec, forecast, requested)
    measured = {
        service: move
        for service, move in forecast.moves.items()
        if any(source.startswith(requested.get(service, ())) for source in move.sources)
    }
    if not rejections:
        rejections += _check_move_expectations(spec, forecast, measured, has_unknown_probe=has_unknown_probe)
    cached = {*steered_probes(plan, spec).values(), *(LAB_SOURCES if is_lab else ())}
    ttls = {
        service: move.ttl_s
        for service, move in measured.items()
        if move.waits_for_ttl and service in cached and CLIENTS in requested[service]
    }
    return rejections + _check_ttl(spec, ttls)


def _rejection(spec: DrillPlanSpec, problem: str, advice: str) -> str:
    return f"expect: {', '.join(request_expectations(spec))} cannot be measured, because {problem}; {advice}"


def _http_probe_names(spec: DrillPlanSpec) -> set[str]:
    probes = spec.steady_state_hypothesis.probes
    return {probe.name for probe in probes if isinstance(probe.provider, HttpProvider)}


def _add_probe(plan: RoutingPlan, services: Sequence[str]) -> str:
    hosts = (host for name in services if name in plan.services for host in plan.services[name].hosts)
    host = next(hosts, "HOST").replace("*", "www")
    return f"add a probe such as {{name: page, provider: {{type: http, url: 'https://{host}/'}}}}"


def _requested_sources(plan: RoutingPlan, spec: DrillPlanSpec, *, is_lab: bool) -> dict[str, tuple[str, ...]]:
    """Return the prefixes of the sources that the drill sends requests from, by service."""
    requested: dict[str, tuple[str, ...]] = dict(LAB_SOURCES) if is_lab else {}
    steered = steered_probes(plan, spec)
    # A probe that dials a fixed address may reach any listener of a gateway.
    added = [
        (service, (CLIENTS,) if name in steered else (CLIENTS, CALLERS))
        for name, service in probed_services(plan, spec).items()
    ]
    loads = (action.provider for action in spec.method if isinstance(action.provider, LoadFault))
    added += [(load.service, (f"{CALLERS}{load.source or ''}",)) for load in loads]
    for service, prefixes in added:
        requested[service] = (*requested.get(service, ()), *prefixes)
    return requested


def _check_probes(
    plan: RoutingPlan, spec: DrillPlanSpec, forecast: Forecast, requested: Mapping[str, tuple[str, ...]]
) -> list[str]:
    probes = spec.steady_state_hypothesis.probes
    probed = {
        *probed_services(plan, spec).values(),
        *(getattr(each.provider, "service", "") for each in probes),
    }
    watched = {service: move for service, move in forecast.moves.items() if move.needs_evidence}
    if misses_moved_services(spec, forecast.moves, forecast.moved_services):
        problem = (
            f"the probes are for {list_names(probed - {''})}, "
            f"but the fault moves only {list_names(forecast.moved_services)}"
        )
        return [_rejection(spec, problem, _add_probe(plan, forecast.moved_services))]
    rejections = []
    for service, move in sorted(watched.items()):
        prefixes = requested.get(service, ())
        if not move.sources or any(source.startswith(prefixes) for source in move.sources):
            continue
        has_hosts = service in plan.services and plan.services[service].hosts
        if has_hosts and any(source.startswith(CLIENTS) for source in move.sources):
            advice = _add_probe(plan, [service])
        else:
            namespace, _, name = service.partition("/")
            advice = (
                f"add an http probe of a gateway's egress listener with `Host: {name}.{namespace}.global`"
            )
        origin = f" from {list_names(move.sources)}" if prefixes else ""
        rejections.append(
            _rejection(spec, f"the fault moves {service}, but nothing requests it{origin}", advice)
        )
    return rejections


def _check_move_expectations(
    spec: DrillPlanSpec, forecast: Forecast, measured: Mapping[str, ServiceMove], *, has_unknown_probe: bool
) -> list[str]:
    """Reject `moved` and `shifted` if too little traffic will leave."""
    needed = {"moved": 0.99, "shifted": 0.9, "failedShareAfterShift": 0.9}
    rejections = []
    for name in (name for name in request_expectations(spec) if name in needed):
        may_move = forecast.moved_services if has_unknown_probe else measured
        # The forecast does not predict every reaction to other faults, such as a gateway's own failover.
        if not spec.clusters or (moves_by_plan(spec) and not may_move):
            rejections.append(
                f"expect: {name} cannot be measured, because the fault moves none of the drill's requests; "
                f"name a site that serves them, or remove {name}"
            )
            continue
        leaving = min((_leaving_fraction(move) for move in measured.values()), default=1.0)
        if any(isinstance(action.provider, DrainFault) for action in spec.method):
            leaving = min(leaving, spec.phases[-1].share)
        if leaving < needed[name]:
            advice = "use shifted instead" if leaving >= needed["shifted"] else f"remove {name}"
            if spec.phases[-1].share < 1:
                advice = f"add a last phase with a share of 100%, or {advice}"
            rejections.append(
                f"expect: {name} waits for {100 * needed[name]:g} % of the traffic to leave, "
                f"but only {100 * leaving:.0f} % will; {advice}"
            )
    return rejections


def _leaving_fraction(move: ServiceMove) -> float:
    before = sum(len(shift.sources) * sum(shift.before.values()) for shift in move.requests)
    after = sum(len(shift.sources) * sum(shift.after.values()) for shift in move.requests)
    return round(1 - after / before, 4)


def _check_ttl(spec: DrillPlanSpec, ttls: Mapping[str, float]) -> list[str]:
    """Reject a hold or a time limit that ends while clients may still cache the old answer."""
    names = [name for name in request_expectations(spec) if name != "failedShare"]
    if not ttls or not names:
        return []
    service, ttl_s = max(sorted(ttls.items()), key=lambda item: item[1])
    reason = f"the DNS answers of {service} have a TTL of {ttl_s:g} s"
    faults = [action.provider for action in spec.method]
    is_stepped = any(isinstance(fault, DrainFault) for fault in faults)
    held_s = sum(
        phase.hold for phase in spec.phases if not is_stepped or phase.share == spec.phases[-1].share
    )
    has_overrides = any(isinstance(fault, DrainFault | WithdrawFault) for fault in faults)
    # The times of overrides count from the last phase, even if an earlier one had the full effect.
    head_start_s = held_s - spec.phases[-1].hold if has_overrides else 0.0
    rejections = []
    if held_s <= ttl_s:
        rejections.append(
            f"phases: the hold of {held_s:g} s is too short to measure {', '.join(names)}, because {reason}; "
            f"hold the last phase for {ceil(ttl_s) + _SPARE_HOLD_S}s, or lower dns.ttl"
        )
    for name, limit_s in (("moved", spec.expect.moved), ("shifted", spec.expect.shifted)):
        if limit_s is not None and head_start_s + limit_s < ttl_s:
            rejections.append(
                f"expect: {name}: {limit_s:g} s cannot be met, because {reason}; "
                f"allow {ceil(ttl_s) + _SPARE_HOLD_S // 2}s, or lower dns.ttl"
            )
    return rejections


def unmeasurable_expectations(
    spec: DrillPlanSpec, state: State, samples: Sequence[SampledRequest]
) -> list[str]:
    """Return the rejections that only the `samples` from before the fault can show."""
    if not request_expectations(spec):
        return []
    requests = [sample for sample in samples if sample.kind in SERVED_KINDS]
    if not requests:
        return [_rejection(spec, "no request was sent", "add an http probe that succeeds from this machine")]
    window = FaultWindow(began_at=inf, fault_at=inf, ended_at=inf)
    evidence = gather_evidence(spec, state, {}, samples, window)
    moving = {client.service for client in evidence.clients}
    # A load fault sends its first request when the fault begins.
    moving |= {action.provider.service for action in spec.method if isinstance(action.provider, LoadFault)}
    sampled = {service_and_source(sample)[0] for sample in requests}
    unseen = [
        service
        for service in evidence.required_services
        if service not in moving and (service in sampled or UNKNOWN_SERVICE not in moving)
    ]
    if evidence.probes_only_other_services():
        unseen = list(evidence.expected.moved_services)
    if not unseen:
        return []
    if not any(sample.clusters for sample in requests):
        advice = "probe a name that gtm steers, or let the responses keep the header x-gtm-cluster"
        return [_rejection(spec, "no response shows which site served it", advice)]
    problem = f"no tested client of {list_names(unseen)} is served by {list_names(spec.clusters)}"
    advice = "probe a name that gtm steers, from a machine that can reach that site"
    return [_rejection(spec, problem, advice)]
