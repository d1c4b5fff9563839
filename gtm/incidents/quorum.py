# SPDX-License-Identifier: Apache-2.0
"""Incidents of etcd's quorum: a member that is down or orphaned, and an outage with its next step."""

import shlex
from collections.abc import Collection, Iterator, Sequence

from gtm.incidents.certificates import overdue_certificates
from gtm.incidents.facts import LocalProcessHealth, OutageChecks
from gtm.incidents.wording import abbreviate_names, as_sentence
from gtm.model.document import RecoveryPlan
from gtm.model.expiry import CertificateUse
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.plan import RoutingPlan, SourceKind
from gtm.model.world import World
from gtm.recovery.plans.readiness.standbys import active_cluster
from gtm.routing.single_active.commands import run_command

CHECKING_SITES = "gtm is checking the sites. The status shows the next step in a few seconds."
_RUNBOOK = "docs/operations/etcd-outage.md"
_REMOVAL_STEPS = "docs/start/kubernetes.md#remove-a-cluster"


def member_incidents(facts: LocalProcessHealth) -> Iterator[Incident]:
    """Yield an incident for each member that is down while the others have a quorum."""
    members = [member for member in facts.etcd_members if not member.is_learner]
    healthy = sum(member.has_leader for member in members)
    if not (facts.is_etcd_connected and healthy):
        return
    risk = " One more failure would freeze routing." if healthy <= len(members) // 2 + 1 else ""
    for member in members:
        if member.is_down:
            problem = "is not part of the quorum" if member.responds else "is unreachable"
            yield Incident(
                id=f"etcd-member-down/{member.name}",
                kind="etcd-member-down",
                severity=IncidentSeverity.WARNING,
                summary=f"etcd member {member.name} {problem}",
                effect=f"{facts.process_name} can use {healthy} of {len(members)} members.{risk}",
                reaction="gtm uses the other members.",
                next_step="Start the member, or repair its address or network. If it has lost its data, run "
                f"`gtm rejoin {shlex.quote(member.name)}`. Restart no other member until then.",
            )


def orphaned_member_incidents(world: World, facts: LocalProcessHealth) -> Iterator[Incident]:
    """Yield an incident for each voting member whose site is not part of the fleet."""
    if facts.is_on_kubernetes and not facts.has_chart_etcd:
        return  # An external etcd may have members anywhere.
    voters = facts.etcd_voters
    sites = {*world.cluster_names(), *sites_by_cluster(world).values()}
    if not (facts.is_etcd_connected and sites.intersection(voters)):
        return  # The members are not named after sites, or the fleet has no Clusters yet.
    witness_sites = {witness.site for witness in world.witnesses().values()}
    for name in sorted(set(voters) - sites):
        # A deleted Cluster leaves its reports, and often its Witnesses. Any other Witness is a tie-breaker.
        if name in world.profiles or (facts.has_chart_etcd and name not in witness_sites):
            risk = "routing freezes" if len(voters) == 2 else "etcd tolerates one failure less"
            yield Incident(
                id=f"etcd-member-orphaned/{name}",
                kind="etcd-member-orphaned",
                severity=IncidentSeverity.WARNING,
                summary=f"etcd member {name} belongs to no Cluster or tie-breaker",
                effect=f"It has 1 of {len(voters)} votes. While it is down, {risk}.",
                next_step=f"If {name} is joining the fleet, apply its Cluster or Witness. Otherwise remove "
                f"the member before you switch it off: see {_REMOVAL_STEPS}.",
            )


def outage_incident(world: World, plan: RoutingPlan, facts: LocalProcessHealth) -> Incident:
    """Describe the loss of etcd, from this process's own observations."""
    checks, observer = facts.outage_checks, facts.process_name or "this process"
    results = checks.clusters if checks else {}
    failing = sorted(name for name, result in results.items() if not result.passed)
    summary = "etcd is unreachable"
    effect = "Routing is frozen, and all stored health is out of date."
    reaction = "No failover can be recorded until etcd returns."
    stranded: list[str] = []
    if checks and failing:
        verb = "fails" if len(failing) == 1 else "fail"
        summary += f", and {_name_clusters(world, failing)} {verb} the health checks of {observer}"
        stranded = _services_routed_to(world, checks.dns_plan, failing)
        if stranded:
            verb = "sends" if len(stranded) == 1 else "send"
            effect = f"{abbreviate_names(stranded)} still {verb} clients there. {effect}"
        if moved := sorted(set(_services_routed_to(world, plan, failing)) - set(stranded)):
            reaction += f" DNS nodes that see the same failures move {abbreviate_names(moved)} by themselves."
        if single := [name for name in stranded if checks.dns_plan.services[name].active]:
            reaction += f" After a takeover, {abbreviate_names(single)} will also need a switchover."
    elif results:
        effect += f" {observer} still reaches {abbreviate_names(sorted(results))}."
    return Incident(
        id="etcd-unreachable",
        kind="etcd-unreachable",
        severity=IncidentSeverity.CRITICAL,
        started_s=world.clock if facts.has_loaded_state else None,
        summary=summary,
        services=tuple(sorted(stranded)),
        clusters=tuple(failing),
        effect=effect,
        reaction=reaction,
        next_step=_with_certificate_advice(_next_step(world, facts), facts),
    )


def sites_by_cluster(world: World) -> dict[str, str]:
    """Return each cluster's site. A cluster without a resource is its own site."""
    declared = world.clusters()
    return {name: declared[name].site if name in declared else name for name in world.cluster_names()}


def rejoin_command(site: str, facts: LocalProcessHealth) -> str:
    return "gtm fleet apply" if facts.is_on_kubernetes else f"gtm rejoin {shlex.quote(site)}"


def _name_clusters(world: World, clusters: Sequence[str]) -> str:
    sites = sites_by_cluster(world)
    return ", ".join(
        name if sites.get(name, name) == name else f"{name} (site {sites[name]})" for name in clusters
    )


def _services_routed_to(world: World, plan: RoutingPlan, clusters: Collection[str]) -> list[str]:
    """List single-active services first. They depend on their active cluster even without a DNS name."""
    follow_leader = {
        str(key)
        for key, service in world.global_services().items()
        if service.spec.routing.single_active == "leader"
    }
    names = (
        name
        for name, service in plan.services.items()
        if (service.active and service.active.cluster in clusters and name not in follow_leader)
        or any(
            target.cluster in clusters
            for route in service.routes
            if route.source.kind is SourceKind.CLIENTS
            for target in route.targets
        )
    )
    return sorted(names, key=lambda name: (plan.services[name].active is None, name))


def _with_certificate_advice(next_step: str, facts: LocalProcessHealth) -> str:
    """A process with an expired certificate reaches nobody, which is no reason for a takeover."""
    now_s = facts.unix_time_s
    identities = [dates for dates in facts.certificates if dates.use is CertificateUse.IDENTITY]
    if now_s is None or not (overdue := overdue_certificates({}, identities, now_s)):
        return next_step
    invalid = [dates for dates in overdue if not dates.is_valid(now_s)]
    advice = as_sentence((invalid or overdue)[0].message(now_s))
    if invalid and not any(member.responds for member in facts.etcd_members):
        return advice
    if next_step == CHECKING_SITES:
        return next_step
    return f"{advice} If the outage continues: {next_step}" if invalid else f"{next_step} {advice}"


def _next_step(world: World, facts: LocalProcessHealth) -> str:
    members, observer = facts.etcd_members, facts.process_name
    if replacement := facts.superseded_by:
        witness = world.witnesses().get(observer)
        advice = f"{replacement.site} has taken over. Restore the connection to its etcd member"
        if witness and witness.site in replacement.lost_sites:
            return (
                f"{advice}, then run `{rejoin_command(witness.site, facts)}`. "
                f"If {replacement.site} is lost too, see docs/recovery/lost-site.md."
            )
        return f"{advice}."
    if not members:
        return f"Restore etcd: see {_RUNBOOK}."
    if any(member.has_leader for member in members):
        return f"An etcd member still has a leader. If this lasts, check the log of {observer}."
    if facts.outage_checks is None:
        return CHECKING_SITES
    passing, failing = _passing_and_failing_sites(world, facts.outage_checks)
    survivor = _surviving_site(world, facts, passing)
    takeover = f"gtm takeover {shlex.quote(survivor or 'SITE')}"
    caution = "An unreachable site may still be running."
    has_lost_site = bool(failing - {survivor})
    regain = _advise_recoveries(world, survivor, failing - {survivor}) or (
        f"To regain control and take the lost sites out of rotation, run `{takeover}`."
    )
    if not any(member.responds for member in members):
        if has_lost_site and passing:
            return (
                f"{regain} {caution} "
                "etcd serves no reads either, which is normal for a member that restarted without a quorum. "
                "The takeover reads that member's disk."
            )
        return (
            f"{observer} reaches no etcd member. Check its network, its certificate and etcd: see {_RUNBOOK}."
        )
    if all(member.responds for member in members) and not has_lost_site:
        return f"etcd's members respond, but have no leader. Check the network between them: see {_RUNBOOK}."
    if passing - {survivor} and not has_lost_site:
        silent = abbreviate_names([member.name for member in members if not member.responds])
        return (
            f"No site fails its checks, so start or reconnect these etcd members: {silent}. "
            f"If they cannot return, `{takeover} --dry-run` shows how to continue without them."
        )
    return f"{regain} {caution}"


def _advise_recoveries(world: World, survivor: str, lost_sites: Collection[str]) -> str:
    """Return the runs that move the lost sites' plans to the survivor, or ''. The first run takes over."""
    sites = sites_by_cluster(world)
    plans_by_move: dict[tuple[str, str], list[RecoveryPlan]] = {}
    for plan in world.recovery_plans().values():
        source = active_cluster(world, plan)
        if (
            sites.get(source) in lost_sites
            and sites.get(target := plan.spec.other_cluster(source)) == survivor
        ):
            plans_by_move.setdefault((source, target), []).append(plan)
    if not plans_by_move:
        return ""
    commands = " and ".join(
        f"`{run_command(plans[0], target, [source])}`"
        if len(plans) == 1
        else f"`gtm recovery run --all --to {target} --fenced {source}`"
        for (source, target), plans in plans_by_move.items()
    )
    sources = " and ".join(sorted({source for source, _ in plans_by_move}))
    return (
        f"Make sure that the databases in {sources} take no writes, also after a reboot. Then, to regain "
        f"control at {survivor} and recover there, run {commands}."
    )


def _passing_and_failing_sites(world: World, checks: OutageChecks) -> tuple[set[str], set[str]]:
    sites = sites_by_cluster(world)
    passing = {sites.get(name, name) for name, result in checks.clusters.items() if result.passed}
    return passing, {sites.get(name, name) for name in checks.clusters} - passing


def _surviving_site(world: World, facts: LocalProcessHealth, passing_sites: set[str]) -> str:
    """Prefer a site that has a cluster, then one whose member responds, then this process's own."""
    witness = world.witnesses().get(facts.process_name)
    own = {witness.site} if witness else set()
    with_cluster = set(sites_by_cluster(world).values())
    responding = {member.name for member in facts.etcd_members if member.responds}
    return min(
        passing_sites | own,
        key=lambda site: (site not in with_cluster, site not in responding, site not in own, site),
        default="",
    )
