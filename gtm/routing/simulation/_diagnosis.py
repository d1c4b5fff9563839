# SPDX-License-Identifier: Apache-2.0
"""Finds out why the planner or a DNS node would keep a lost cluster."""

from collections.abc import Collection, Iterator
from dataclasses import replace

from gtm.health.ingress_evidence import newly_rejecting_clusters, stored_ports
from gtm.health.ingress_rule import Grade
from gtm.health.quorum import WitnessRoster, counted_witnesses, electorate, tally
from gtm.health.target_checks import undetected_loss_reason
from gtm.health.target_quorum import INGRESS_KEY_SUFFIX, QUORUM_SITES
from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.plan import ServicePlan
from gtm.model.reason import BY_ORDER
from gtm.model.report import Exposure, Gateway
from gtm.model.syntax.humanize import join_names
from gtm.model.syntax.ip_prefix import is_address
from gtm.model.vote import TargetVotes
from gtm.routing.inputs.fleet import FleetInputs
from gtm.routing.simulation._survivors import Survivors, is_weak
from gtm.routing.simulation.loss_verdict import Cause, Diagnosis

_TARGETS_FIX = "check every target, and run witnesses at two other sites or set withoutQuorum: localChecks"
_HTTP_FIX = "let witnesses at other sites request the hosts over HTTP, or add a healthCheck"
_QUORUM_FIX = "run witnesses at two more sites, in two more regions"
_NO_QUORUM = "too few witnesses would be left for a quorum"
_MAX_DETECTION_S = 55.0
"""Votes and plans need the rest of the minute that a plain yes promises."""


def immovable(plan: ServicePlan, cluster: ClusterName, lost: Collection[ClusterName]) -> Diagnosis | None:
    """Return why no other cluster could take a service's clients from this one, or None if one could."""
    routes = [route for route in plan.client_routes() if cluster in route.weights]
    if routes and plan.active:
        return Diagnosis(Cause.SINGLE_ACTIVE, f"it is active only in {cluster}", "add a recovery plan")
    fix = "run the service in another cluster too"
    if routes and plan.bound_to:
        return Diagnosis(Cause.BOUND, f"it is bound to {cluster}", fix)
    for route in routes:
        usable = {*route.weights, *(fallback.cluster for fallback in route.fallbacks)}
        if usable.issubset(lost):
            if any(BY_ORDER in entry.because.values for entry in route.excluded):
                reason = f"orderByLocality leaves {route.source} no other site in rotation"
                return Diagnosis(Cause.NO_OTHER_CLUSTER, reason, "list another site for those clients")
            return Diagnosis(Cause.NO_OTHER_CLUSTER, "no other cluster can serve it", fix)
    return None


class Diagnoser:
    """Explains the results of the survivors' checks. It does not decide what DNS returns."""

    def __init__(self, fleet: FleetInputs, survivors: Survivors) -> None:
        self._fleet, self._survivors, self._world = fleet, survivors, fleet.world
        self._roster = electorate(survivors.world)
        self._newly_rejecting = newly_rejecting_clusters(fleet.world)

    def of_cluster(self, cluster: ClusterName) -> Iterator[Diagnosis]:
        """Yield the reasons why the witnesses could not vote out a cluster that has an agent."""
        before = electorate(self._world)
        if not self._has_quorum(self._roster, cluster):
            rounds = before.completed_round_by_voter
            connected = {name: rounds[name] for name in rounds.keys() - self._survivors.dead}
            if self._has_quorum(replace(self._roster, completed_round_by_voter=connected), cluster):
                isolated = join_names(sorted(self._survivors.isolated))
                reason = f"{isolated} would reach no other site, and so could not vote"
                yield Diagnosis(Cause.ISOLATED_WITNESS, reason, "set spec.ready in each Witness")
            else:
                absent = ", ".join(sorted(before.surviving_witness_by_name.keys() - rounds.keys()))
                start = (
                    f"{absent} can't vote now: start them or fix their connectivity, or " if absent else ""
                )
                reason = "too few witnesses at other sites can vote"
                yield Diagnosis(Cause.WITNESS_QUORUM, reason, start + _QUORUM_FIX)
        gateways = self._survivors.gateways(cluster)
        if gateways and not any(self._is_reached(cluster, gateway) for gateway in gateways):
            fix = f"allow witnesses at other sites to connect to {gateways[0].name}"
            yield Diagnosis(Cause.UNREACHED_LOAD_BALANCER, "no witness reaches its load balancers", fix)

    def of_service(self, key: ServiceKey, cluster: ClusterName, outage: Diagnosis | None) -> Diagnosis | None:
        """Return why a loss would go unnoticed, or None if every DNS node would notice it.

        `outage` says why etcd would be unavailable, and is None if it would not.
        """
        spec, survivors = self._fleet.services[key].spec, self._survivors
        has_targets = any(target.cluster == cluster for target in spec.targets or ())
        witnesses = survivors.checkers(key) if spec.has_checks else survivors.probers(cluster)
        witnesses.update(survivors.dns_nodes)
        blind = {name for name in witnesses if not self._notices(name, key, cluster, has_targets=has_targets)}
        if has_targets and (unchecked := self._unchecked_targets(key, cluster)):
            return unchecked
        if spec.without_quorum != "hold":
            if not survivors.dns_nodes:
                quorum = "etcd may have no quorum" if outage else _NO_QUORUM
                reason = f"{quorum}, and no surviving DNS node is a Witness"
                return Diagnosis(Cause.NO_DNS_NODE, reason, "run a DNS node at another site, as a Witness")
            if blind.isdisjoint(survivors.dns_nodes):
                return None
        elif outage and blind != witnesses:
            return outage
        elif not blind:
            return self._without_witness_quorum(key, cluster, witnesses, has_targets=has_targets)
        if has_targets or spec.has_checks:
            return self._failing_check(key, cluster, blind)
        return self._failing_default_check(key, cluster, blind, is_everyone=blind == witnesses)

    def of_delay(self, key: ServiceKey, cluster: ClusterName) -> Diagnosis | None:
        """Return why a loss that only the service's `healthCheck` reveals could last over a minute."""
        spec = self._fleet.services[key].spec
        detection_s = self._survivors.detection_s(key, cluster)
        depends_on_check = any(target.cluster == cluster for target in spec.targets or ()) or any(
            (cluster, gateway.name) in self._survivors.http_balancers
            for gateway in self._gateways_of(key, cluster)
        )
        if detection_s <= _MAX_DETECTION_S or not depends_on_check:
            return None
        reason = f"its healthCheck takes up to {detection_s:.0f} s to fail"
        return Diagnosis(Cause.SLOW_HEALTH_CHECK, reason, "lower the check's interval, timeout or fall")

    def _has_quorum(self, roster: WitnessRoster, cluster: ClusterName) -> bool:
        view = self._fleet.cluster_views[cluster]
        counted = counted_witnesses(roster, cluster, view.site, view.region)
        votes = tally(roster, counted, lambda _: False, is_agent_silent=False, heartbeat_loss=None)
        return votes.has_unreachable_quorum

    def _is_reached(self, cluster: ClusterName, gateway: Gateway) -> bool:
        survivors, keys = self._survivors, {address + INGRESS_KEY_SUFFIX for address in gateway.addresses}
        others = set(self._world.vantages) - survivors.dead
        return (
            not gateway.is_foreign
            or any(survivors.probe_result(name, cluster, gateway) is not None for name in others)
            or any(
                name in survivors.voters and not keys.isdisjoint(vote.targets)
                for votes in self._world.target_votes.values()
                for name, vote in votes.items()
            )
        )

    def _gateways_of(self, key: ServiceKey, cluster: ClusterName) -> list[Gateway]:
        reports = self._world.services.get(key)
        served = reports[cluster].served.public if reports and cluster in reports else ()
        return [gateway for gateway in self._survivors.gateways(cluster) if gateway.name in served]

    def _notices(self, witness: str, key: ServiceKey, cluster: ClusterName, *, has_targets: bool) -> bool:
        """Return whether a witness would fail every address of a service in a cluster."""
        vote, spec = self._survivors.votes_of(witness, key), self._fleet.services[key].spec
        if has_targets:
            return all(_fails(vote, each.key) for each in spec.targets or () if each.cluster == cluster)
        suffix = "" if spec.has_checks else INGRESS_KEY_SUFFIX
        return all(
            self._survivors.probe_result(witness, cluster, gateway) is False
            or all(_fails(vote, address + suffix) for address in filter(is_address, gateway.addresses))
            for gateway in self._gateways_of(key, cluster)
        )

    def _unchecked_targets(self, key: ServiceKey, cluster: ClusterName) -> Diagnosis | None:
        spec, count = self._fleet.services[key].spec, len(self._fleet.health_check_voters.voting_witnesses)
        reason = undetected_loss_reason(spec, cluster, QUORUM_SITES, count)
        if reason is None:
            return None
        if not spec.has_checks:
            return Diagnosis(Cause.NO_HEALTH_CHECK, reason, _TARGETS_FIX)
        is_checked = all(target.check for target in spec.targets or () if target.cluster == cluster)
        return Diagnosis(Cause.NO_WITNESS if is_checked else Cause.UNCHECKED_TARGET, reason, _TARGETS_FIX)

    def _without_witness_quorum(
        self, key: ServiceKey, cluster: ClusterName, witnesses: Collection[str], *, has_targets: bool
    ) -> Diagnosis:
        sites = {self._fleet.health_check_voters.site_by_witness[name] for name in witnesses}
        spec = self._fleet.services[key].spec
        if has_targets and (reason := undetected_loss_reason(spec, cluster, len(sites), 1)):
            return Diagnosis(Cause.WITNESS_QUORUM, reason, _TARGETS_FIX)
        fix = f"{_QUORUM_FIX}, or set withoutQuorum: localChecks"
        return Diagnosis(Cause.WITNESS_QUORUM, f"{_NO_QUORUM}, and withoutQuorum is hold", fix)

    def _failing_check(self, key: ServiceKey, cluster: ClusterName, blind: Collection[str]) -> Diagnosis:
        unproven = (self._survivors.unproven_check(name, key, cluster) for name in sorted(blind))
        if check := next(filter(None, unproven), None):
            reason = f"its load balancer can pass the {check.protocol} healthCheck by itself"
            fix = "use an HTTP or HTTPS healthCheck whose expect.status has no 502 to 504"
            if not is_weak(check):
                reason = "its healthCheck has not proved that the response comes from the cluster"
                fix = "check a port and path on which the application gives an uncached 2xx response"
            return Diagnosis(Cause.WEAK_HEALTH_CHECK, reason, fix)
        if self._survivors.has_too_few_own_checks(key, cluster):
            reason = "the checks that it shares with other sites are enough for minimumChecks"
            return Diagnosis(Cause.WEAK_HEALTH_CHECK, reason, "raise minimumChecks")
        reason = f"{', '.join(sorted(blind))} cannot check its targets (see `gtm status`)"
        return Diagnosis(Cause.WITNESS_CANNOT_CHECK, reason, _TARGETS_FIX)

    def _failing_default_check(
        self, key: ServiceKey, cluster: ClusterName, blind: Collection[str], *, is_everyone: bool
    ) -> Diagnosis:
        gateways, names = self._gateways_of(key, cluster), join_names(sorted(blind))
        if not any((cluster, gateway.name) in self._survivors.http_balancers for gateway in gateways):
            fix = f"allow {names} to connect to the load balancers of {cluster}"
            return Diagnosis(
                Cause.UNREACHED_LOAD_BALANCER, f"its load balancer has not responded to {names}", fix
            )
        exposure = self._world.services[key][cluster].exposure
        keys = {address + INGRESS_KEY_SUFFIX for gateway in gateways for address in gateway.addresses}
        votes = [self._survivors.votes_of(name, key) for name in blind]
        if self._world.clusters()[cluster].spec.ingress_check == "TCP":
            cause = "its ingressCheck is TCP"
        elif not (isinstance(exposure, Exposure) and (exposure.ready_http_hosts or exposure.path_only_hosts)):
            cause = (
                "gtm can request no host there, as with an ExternalName backend "
                "or the annotation gtm.internal/ingress-check"
            )
        elif cluster in self._newly_rejecting or any(
            each.cluster == cluster and each.reply and each.reply.grade is Grade.REJECTED
            for each in stored_ports({}, votes)
        ):
            cause = "it rejects gtm's requests with 403, 429 or a demand for a client certificate"
        else:
            cause = f"no HTTP check has passed from {'another site' if is_everyone else names}"
            if any(not keys.isdisjoint(vote.targets) for vote in votes):
                kept = (each for each in sorted(keys) if not all(_fails(vote, each) for vote in votes))
                cause += f" at {join_names([each.removesuffix(INGRESS_KEY_SUFFIX) for each in kept])}"
        reason = f"the ingress of {cluster} has only a TCP check, because {cause}"
        return Diagnosis(Cause.TCP_ONLY, reason, _HTTP_FIX)


def _fails(vote: TargetVotes, target_key: str) -> bool:
    results = vote.targets.get(target_key, {})
    return bool(results) and not any(result.healthy for result in results.values())
