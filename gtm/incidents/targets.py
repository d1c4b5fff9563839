# SPDX-License-Identifier: Apache-2.0
"""Incidents of targets: unknown addresses, weak checks, and intermittent or unconfirmed failures."""

from collections import Counter
from collections.abc import Iterator

from gtm.health.fleet import view_fleet
from gtm.health.target_quorum import (
    INGRESS_KEY_SUFFIX,
    DnsDestination,
    ServiceVotes,
    service_votes,
    target_voters,
)
from gtm.incidents.wording import abbreviate_names
from gtm.model.address_health import TargetStatus
from gtm.model.ids import ServiceKey
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.persistent_map import Map
from gtm.model.plan import HostResolutionState, RoutingPlan, ServicePlan
from gtm.model.report import Exposure
from gtm.model.vote import AddressVote
from gtm.model.world import World
from gtm.routing.failing_checks import unconfirmed_failures
from gtm.routing.inputs.service import overrides_by_cluster, service_inputs_of
from gtm.routing.target_status import target_statuses


def target_incidents(world: World, plan: RoutingPlan) -> Iterator[Incident]:
    """Yield at most one incident of each kind for each service."""
    voters, views = target_voters(world), None
    for key in world.target_votes:
        name, votes = str(key), service_votes(world, key, voters)
        if votes is None or name not in plan.services:
            continue
        if any(cluster.resolution for cluster in plan.services[name].clusters.values()):
            yield from _unresolved(name, plan.services[name], votes)
        if votes.spec.without_quorum == "hold":
            yield from _held_failover(name, plan, votes)
        yield from _failing_everywhere(world, key, votes)
        if votes.has_high_failure_rate:
            views, resource = views or view_fleet(world), world.global_services()[key]
            service = service_inputs_of(world, views, overrides_by_cluster(world), key, resource, voters)
            yield from _intermittent(name, target_statuses(world, service), votes)
        yield from _unproven_checks(name, votes)


def failed_target_reason(world: World, key: ServiceKey, cluster: str) -> str:
    """Return the most common reason why the witnesses' checks of a cluster's targets fail, or ''."""
    targets = world.global_services()[key].spec.targets or ()
    reasons = Counter(
        vote.reason
        for votes in world.target_votes.get(key, {}).values()
        for target in targets
        if target.cluster == cluster
        for vote in votes.targets.get(target.key, {}).values()
        if not vote.healthy and vote.reason
    )
    return min(reasons, key=lambda reason: (-reasons[reason], reason), default="")


def failed_ingress_votes(world: World, key: ServiceKey, cluster: str) -> dict[str, list[AddressVote]]:
    """Return the witnesses' votes on each address of a cluster that has left by the default HTTP check."""
    ledger, profile = world.service_ledgers.get(key), world.profiles.get(cluster)
    if not (ledger and ledger.failed and profile):
        return {}
    failed = {}
    for address in sorted({address for gateway in profile.gateways for address in gateway.addresses}):
        target = address + INGRESS_KEY_SUFFIX
        if DnsDestination(target_key=target, address_or_cname=address).id in ledger.failed:
            results = (votes.targets.get(target, {}) for votes in world.target_votes.get(key, {}).values())
            if votes := [vote for each in results for vote in each.values()]:
                failed[address] = votes
    return failed


def _unresolved(name: str, service: ServicePlan, votes: ServiceVotes) -> Iterator[Incident]:
    if HostResolutionState.FAILED not in map(service.resolution_of, service.client_routes()):
        return
    unresolved = [
        (cluster, target.target_key)
        for cluster, targets in votes.target_destinations().items()
        for target in targets.all
        if not target.address_or_cname
    ]
    hosts = abbreviate_names(sorted({host for _, host in unresolved}))
    yield Incident(
        id=f"target-unresolved/{name}",
        kind="target-unresolved",
        severity=IncidentSeverity.CRITICAL,
        summary=f"{name} has no usable target: gtm cannot resolve {hosts}",
        services=(name,),
        clusters=tuple(sorted({cluster for cluster, _ in unresolved})),
        effect="The service cannot fail over.",
        reaction="DNS keeps the last known addresses, if there are any, without health checks.",
        next_step=f"Check the host names and the witnesses' resolver: `gtm explain {name}`.",
    )


def _intermittent(name: str, statuses: list[TargetStatus], votes: ServiceVotes) -> Iterator[Incident]:
    failing = [
        (each, rate)
        for each in statuses
        if (rate := each.failure_rate) and (rate.is_lasting or rate.is_intermittent) and not each.drained
    ]
    if not failing:
        return
    has_left = not any(each.healthy for each, _ in failing)
    if has_left:
        reaction = "Each address stays out of rotation while it fails, if another cluster is clean."
    elif votes.spec.routing.single_active:
        reaction = "Intermittent failures never move a single-active service."
    else:
        reaction = "An address leaves if most of its checks fail, and another cluster is clean and has room."
    addresses = abbreviate_names([each.address or each.target for each, _ in failing])
    yield Incident(
        id=f"address-intermittent/{name}",
        kind="address-intermittent",
        severity=IncidentSeverity.WARNING,
        summary=f"{name}: health checks fail intermittently for {addresses}",
        services=(name,),
        clusters=tuple(sorted({each.cluster for each, _ in failing})),
        effect=f"Requests that go there probably fail too: {max(rate for _, rate in failing)}.",
        reaction=reaction,
        next_step=f"Run `gtm explain {name}`. Check the site's load, and each server behind the address.",
    )


def _failing_everywhere(world: World, key: ServiceKey, votes: ServiceVotes) -> Iterator[Incident]:
    """Witnesses vote against no cluster for such a host, so no other incident reports it."""
    results = [
        vote
        for witness, own in votes.votes_by_witness.items()
        if witness in votes.voters.voting_witnesses
        for by_address in own.targets.values()
        for vote in by_address.values()
    ]
    failures, clusters = [], set()
    for host, reason in sorted(dict(each for vote in results for each in vote.failing_everywhere).items()):
        serving = [
            cluster
            for cluster, report in world.services.get(key, Map()).items()
            if isinstance(report.exposure, Exposure) and host in report.exposure.hosts
        ]
        # An agent does not check its own site, so it may not see the one cluster that works.
        margins = Counter[str]()
        for vote in results:
            fails = not vote.healthy or host in dict(vote.failing_everywhere)
            margins.update(dict.fromkeys(vote.clusters, 1 if fails else -1))
        if (checked := margins.keys() & serving) and all(margins[cluster] > 0 for cluster in checked):
            failures.append(f"{host} ({reason})")
            clusters |= checked
    if failures:
        yield Incident(
            id=f"host-failing/{key}",
            kind="host-failing",
            severity=IncidentSeverity.CRITICAL,
            summary=f"{key}: the HTTP check fails in every cluster for {abbreviate_names(failures)}",
            services=(str(key),),
            clusters=tuple(sorted(clusters)),
            effect="Requests to the host probably fail.",
            reaction="The host moves no traffic, because no cluster responds better.",
            next_step="Check the host's latest release, its certificate and its shared dependencies.",
        )


def _unproven_checks(name: str, votes: ServiceVotes) -> Iterator[Incident]:
    unproven = sorted(
        (address, vote.unproven_reason, witness, target)
        for witness, own in votes.votes_by_witness.items()
        if witness in votes.voters.voting_witnesses
        for target in own.targets
        for check_name in votes.spec.checks
        for address, vote in own.results_of(target, check_name).items()
        if vote.healthy and vote.unproven_reason
    )
    if not unproven:
        return
    addresses, _, _, targets = (list(dict.fromkeys(column)) for column in zip(*unproven, strict=True))
    address, reason, witness, _ = unproven[0]
    yield Incident(
        id=f"check-proves-little/{name}",
        kind="check-proves-little",
        severity=IncidentSeverity.WARNING,
        summary=f"{name}: the health check proves little for {abbreviate_names(addresses)}. "
        f"When {witness} checks {address}, {reason}",
        services=(name,),
        clusters=tuple(sorted({each.cluster for each in votes.spec.targets or () if each.key in targets})),
        effect="The check can go on passing after the application has failed.",
        reaction="The redirect counts as a pass.",
        next_step="Let the witnesses reach HTTPS, and check a `host` and `path` that the application serves. "
        "If the redirect is all that you want to check, set `expect.status: [3xx]`.",
    )


def _held_failover(name: str, plan: RoutingPlan, votes: ServiceVotes) -> Iterator[Incident]:
    if not (failing := unconfirmed_failures(plan, name, votes)):
        return
    service, targets = plan.services[name], votes.target_destinations()
    drains = [each for cluster in failing for each in (failing[cluster] if cluster in targets else [cluster])]
    commands = ", ".join(
        f'`gtm drain {subject} --service {name} --reason "failed health check"`'
        for subject in dict.fromkeys(drains)
    )
    has_traffic = any(cluster in failing for route in service.client_routes() for cluster in route.weights)
    addresses = abbreviate_names([address for addresses in failing.values() for address in addresses])
    yield Incident(
        id=f"failover-held/{name}",
        kind="failover-held",
        severity=IncidentSeverity.CRITICAL if has_traffic else IncidentSeverity.WARNING,
        summary=f"{name}: health checks fail for {addresses}, but no quorum can confirm the failure",
        services=(name,),
        clusters=tuple(failing),
        effect="Requests that go there probably fail." if has_traffic else "A failover would probably fail.",
        reaction="DNS answers do not change, because routing.withoutQuorum is hold.",
        next_step=f"Run `gtm explain {name}`. If the failure is real, "
        + ("drain the address with --service, or switch over." if service.active else f"run {commands}."),
    )
