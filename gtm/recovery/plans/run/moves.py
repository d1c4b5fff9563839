# SPDX-License-Identifier: Apache-2.0
"""The `move` step: drains services in the source once the target can serve them, and checks the effect."""

from collections.abc import Iterable
from math import ceil

from msgspec.structs import replace

from gtm.health.failing_gateways import has_failed_listener
from gtm.health.overrides import is_unexpired
from gtm.model.ids import ServiceKey, Side
from gtm.model.override import Action, Override
from gtm.model.plan import Route, SourceKind
from gtm.model.recovery_run import RecoveryRun, RecoveryStep, move_override_id
from gtm.model.world import World
from gtm.recovery.plans.readiness.capacity import FleetCapacity
from gtm.recovery.plans.run.transition import (
    Evidence,
    Transition,
    has_dns_expired,
    succeed,
    wait,
    wait_for_dns,
    with_step,
)

_SETTLE_S = 5.0
"""How long to wait for a pending gateway. Weights apply at once, but unrelated changes can take a minute."""


def move(run: RecoveryRun, step: RecoveryStep, evidence: Evidence) -> Transition:
    world, now = evidence.world, evidence.now
    for service in step.services:
        if reason := obstacle(world, run, service) or unavailable(evidence, run, service):
            return Transition(wait(run, now, reason))
    if step.applied_at is None:
        if not (run.is_fenced or run.is_forced) and (reason := shortfall(world, run, step.services)):
            return Transition(wait(run, now, f"{reason}; scale it up, or resume with --force"))
        drains, ended = override_changes(world, run, step)
        run = with_step(run, replace(step, applied_at=now, message=""))
        return Transition(run, drains=drains, ended_drains=ended)
    for service in step.services:
        if reason := _unmoved(evidence, run, service):
            return Transition(wait(run, now, reason))
    pending = evidence.pending_gateways if now < step.applied_at + min(_SETTLE_S, run.timeout_s) else ()
    if gateways := evidence.stuck_gateways or pending:
        return Transition(wait(run, now, f"gateway {gateways[0]} has not applied the change"))
    if (ttl_s := _direct_clients_ttl_s(evidence, run, step)) and not has_dns_expired(step, now):
        return wait_for_dns(run, evidence, ttl_s)
    return Transition(succeed(run, now))


def override_changes(
    world: World, run: RecoveryRun, step: RecoveryStep
) -> tuple[dict[str, Override], list[str]]:
    """Return the source's missing drains, and the IDs of the drains that the opposite run left."""
    drains = {
        override_id: Override(
            cluster=run.source,
            action=Action.DRAIN,
            service=service,
            # The identity of a site's operator has the site's name, which would read as "drained by us".
            owner=f"the recovery plan {run.plan}",
            reason=f"moved to {run.target}",
            created_at=world.clock,
            step=1.0,
        )
        for service in step.services
        if (override_id := move_override_id(service, run.source)) not in world.overrides
    }
    opposite = (move_override_id(service, run.target) for service in step.services)
    return drains, [override_id for override_id in opposite if override_id in world.overrides]


def is_in_place(evidence: Evidence, run: RecoveryRun, step: RecoveryStep) -> bool:
    return not any(override_changes(evidence.world, run, step)) and not any(
        unavailable(evidence, run, service) or _unmoved(evidence, run, service) for service in step.services
    )


def obstacle(world: World, run: RecoveryRun, service: str) -> str:
    """Return why the service cannot move, whatever the plan's hooks do, or ""."""
    resource = world.global_services().get(ServiceKey.parse(service))
    if resource is None:
        return f"there is no service {service}"
    if resource.spec.routing.single_active:
        return f"{service} has routing.singleActive, so only a switchover can move it"
    policy, cluster = resource.spec.routing.policy, world.clusters().get(run.target)
    if policy and cluster and policy.forbids(run.target, cluster.spec.locality.region):
        return f"the routing policy of {service} forbids {run.target}"
    for override_id, override in sorted(world.overrides.items()):
        if (
            override.cluster == run.target
            and override.service in ("", service)
            # A drained target is still the last resort, and takes over from a lost source.
            and (
                override.action is Action.FORCE_DOWN
                or (override.action is Action.DRAIN and not run.is_fenced)
            )
            and is_unexpired(override, world.clock)
            and override_id != move_override_id(service, run.target)
        ):
            return f"the override {override_id} keeps {service} out of {run.target}; see `gtm override list`"
    return ""


def unavailable(evidence: Evidence, run: RecoveryRun, service: str) -> str:
    """Return why the target cannot serve the service at present, or ""."""
    plan = evidence.routing.services.get(service)
    cluster = plan.clusters.get(run.target) if plan else None
    if cluster is None or not (cluster.healthy or cluster.degraded):
        return f"{run.target} has no healthy endpoint for {service}"
    reports = evidence.world.services.get(ServiceKey.parse(service))
    report = reports.get(run.target) if reports else None
    for route in _routes(evidence, run, service):
        usable = {*route.weights, *(fallback.cluster for fallback in route.fallbacks)}
        side = Side.PUBLIC if route.source.kind is SourceKind.CLIENTS else Side.INGRESS
        is_local = side is Side.INGRESS and route.source.name == run.target
        is_cut_off = route.outcome and not is_local and has_failed_listener(report, side)
        if usable == {run.source} or is_cut_off:
            return f"{route.source} cannot use {run.target} for {service}; see `gtm explain {service}`"
    return ""


def shortfall(world: World, run: RecoveryRun, services: Iterable[str]) -> str:
    """Return the demand that would exceed the declared capacity without the source, or ""."""
    capacity = FleetCapacity(world)
    for name in services:
        if service := capacity.service(ServiceKey.parse(name)):
            spare_rps = capacity.at_standby(service, run.source, run.target, is_scalable=False).spare_rps
            if spare_rps is not None and spare_rps < 0:
                return f"{run.target} lacks capacity for {ceil(-spare_rps)} requests/s of {name}"
    return ""


def _routes(evidence: Evidence, run: RecoveryRun, service: str) -> list[Route]:
    return [
        route
        for route in evidence.routing.services[service].routes
        if route.source.kind is SourceKind.CLIENTS or route.source.name not in run.fenced
    ]


def _unmoved(evidence: Evidence, run: RecoveryRun, service: str) -> str:
    for route in _routes(evidence, run, service):
        if run.source in route.weights:
            return f"{route.source} still uses {run.source} for {service}; see `gtm explain {service}`"
    return ""


def _direct_clients_ttl_s(evidence: Evidence, run: RecoveryRun, step: RecoveryStep) -> float:
    """The source's gateways forward clients that have a cached answer. Other addresses do not."""
    resources, ttls = evidence.world.global_services(), [0.0]
    for service in () if run.is_fenced else step.services:
        cluster = evidence.routing.services[service].clusters.get(run.source)
        if cluster and (cluster.addresses or cluster.cnames):
            ttls.append(resources[ServiceKey.parse(service)].spec.dns.ttl.max)
    return max(ttls)
