# SPDX-License-Identifier: Apache-2.0
"""Predicts the heartbeats, probe results and votes of the witnesses that outlive a site.

A check is predicted to fail only if it must. A dead cluster's HTTP load balancer still accepts connections,
and a check of a load balancer that has never responded to a witness has no result.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from functools import cached_property

from msgspec.structs import replace

from gtm.health.quorum import ROUNDS_AFTER_SILENCE, electorate, probers, witnesses_isolated_by
from gtm.health.target_checks import WantedCheck, service_checks
from gtm.health.target_quorum import target_voters
from gtm.model.document.health_check import HealthCheck, is_expected_status
from gtm.model.ids import ClusterName, GatewayName, ServiceKey
from gtm.model.ledger import ClusterLedger, HeartbeatLoss
from gtm.model.persistent_map import Map
from gtm.model.report import ClusterProfile, Exposure, Gateway
from gtm.model.syntax.target_address import address_in_target_key
from gtm.model.vote import GatewayReachability, TargetVotes, Vantage
from gtm.model.world import World
from gtm.routing.inputs.fleet import FleetInputs
from gtm.routing.local_plan import ServiceLocalCheckResults
from gtm.routing.simulation._dead_ingress import LOST, ResultsByTarget, ingress_votes_after_loss

_WEB_PORTS = (80, 443)
_GATEWAY_ERRORS = (502, 503, 504)


class Survivors:
    """`world` is the state that the surviving witnesses would write, before any cluster is voted out."""

    def __init__(
        self,
        fleet: FleetInputs,
        lost_clusters: Collection[ClusterName],
        lost_sites: Collection[str],
        services: Collection[ServiceKey],
    ) -> None:
        self._fleet, self._lost = fleet, lost_clusters
        before = self._before = fleet.world
        self.isolated = witnesses_isolated_by(before, lost_sites)
        """The witnesses that would reach no other site."""
        self.dead = {name for name, witness in before.witnesses().items() if witness.site in lost_sites}
        silent = self._with_silence()
        self.voters = target_voters(silent).voting_witnesses - self.dead
        self._roster = electorate(before)
        self.dns_nodes = _dns_nodes(before, self.voters)
        self.world = silent.evolve(vantages=self._vantages(), target_votes=self._votes(silent, services))

    def gateways(self, cluster: ClusterName) -> tuple[Gateway, ...]:
        return self._before.profiles.get(cluster, ClusterProfile()).gateways

    def probers(self, cluster: ClusterName) -> set[str]:
        """Return the surviving witnesses that probe a cluster's gateways."""
        site = self._fleet.cluster_views[cluster].site
        return {witness.name for witness in probers(self._roster, cluster, site)} & self.voters

    def checkers(self, key: ServiceKey) -> set[str]:
        """Return the surviving witnesses that run a service's `healthCheck`."""
        agents = (witness.name for witness in probers(self._roster, str(key), excluded_site=""))
        return {*self._before.planners(), *agents} & self.voters

    def probe_result(self, witness: str, cluster: ClusterName, gateway: Gateway) -> bool | None:
        """Return the result of a witness's probe of a public listener, or None if it would have none."""
        known = self._stored_probe(witness, cluster, gateway.name)
        if cluster in self._lost and (cluster, gateway.name) not in self.http_balancers:
            return None if gateway.is_foreign and known is None else False
        return known

    def votes_of(self, witness: str, key: ServiceKey) -> TargetVotes:
        return self.world.target_votes.get(key, Map()).get(witness, TargetVotes())

    def local_results(self, node: str, probed: Collection[ClusterName]) -> ServiceLocalCheckResults:
        """Return a DNS node's probes of the `probed` clusters. The others keep the plan's verdict."""
        views = self._fleet.cluster_views
        passed = {name: frozenset(view.verdict.public_gateways) for name, view in views.items()}
        failed = {}
        for cluster in probed:
            results = {each.name: self._node_probe(node, cluster, each) for each in self.gateways(cluster)}
            passed[cluster] = frozenset(name for name, result in results.items() if result)
            if names := frozenset(name for name, result in results.items() if result is False):
                failed[cluster] = names
        return ServiceLocalCheckResults(failed_gateways_by_cluster=failed, passed_gateways_by_cluster=passed)

    @cached_property
    def http_balancers(self) -> set[tuple[ClusterName, GatewayName]]:
        """The lost clusters' load balancers that serve HTTP hosts, and so may outlive their cluster."""
        found = set()
        for cluster in self._lost:
            external = {each.name: each.ports.public for each in self.gateways(cluster) if each.is_foreign}
            for reports in self._before.services.values() if external else ():
                report = reports.get(cluster)
                if report and isinstance(report.exposure, Exposure) and report.exposure.hosts:
                    hosts = (*report.exposure.ready_http_hosts, *report.exposure.path_only_hosts)
                    names = {host.gateway for host in hosts}
                    names.update(name for group in report.exposure.host_groups for name in group.gateways)
                    names.update(name for name in report.served.public if external.get(name) in _WEB_PORTS)
                    found |= {(cluster, name) for name in names & external.keys()}
        return found

    def _node_probe(self, node: str, cluster: ClusterName, gateway: Gateway) -> bool | None:
        """A node stores no probe of its own site, nor of most clusters of a large fleet.

        Many load balancers are unreachable from behind. The node's heartbeat lists those at its site.
        """
        result = self.probe_result(node, cluster, gateway)
        if result is not None or cluster in self._lost:
            return result
        heartbeat = self._before.heartbeats.get(node)
        unreached = (heartbeat and heartbeat.unreached_load_balancers) or ()
        if gateway.is_foreign and (gateway.name in unreached or node in self.probers(cluster)):
            return None
        others = (self._stored_probe(name, cluster, gateway.name) for name in self._before.vantages)
        return True if not gateway.is_foreign or any(others) else None

    def _stored_probe(self, witness: str, cluster: ClusterName, gateway: GatewayName) -> bool | None:
        vantage = self._before.vantages.get(witness, Map()).get(cluster)
        return vantage.gateways[gateway].public if vantage and gateway in vantage.gateways else None

    def _with_silence(self) -> World:
        world = self._before
        heartbeats = {}
        for name, heartbeat in world.heartbeats.items():
            if name not in self.dead:
                is_connected = 0 < heartbeat.round == heartbeat.connected_round and name not in self.isolated
                last = heartbeat.round + ROUNDS_AFTER_SILENCE
                heartbeats[name] = replace(heartbeat, round=last, connected_round=last if is_connected else 0)
        ledgers = world.cluster_ledgers
        for name in self.dead:
            ledger = ledgers.get(name, ClusterLedger())
            ledgers = ledgers.set(
                name, replace(ledger, silent=ledger.silent or HeartbeatLoss(at=world.clock))
            )
        return world.evolve(heartbeats=Map(heartbeats), cluster_ledgers=ledgers)

    def _vantages(self) -> Map[str, Map[ClusterName, Vantage]]:
        vantages = self._before.vantages
        for cluster in filter(self.gateways, self._lost):
            for witness in self.probers(cluster):
                results = {
                    gateway.name: GatewayReachability(
                        ingress=False if gateway.ports.ingress else None,
                        public=self.probe_result(witness, cluster, gateway),
                    )
                    for gateway in self.gateways(cluster)
                }
                own = vantages.get(witness, Map())
                vantages = vantages.set(witness, own.set(cluster, Vantage(gateways=results)))
        return vantages

    def _votes(
        self, silent: World, services: Collection[ServiceKey]
    ) -> Map[ServiceKey, Map[str, TargetVotes]]:
        ingress_votes = ingress_votes_after_loss(silent, self._lost, self.voters)
        votes = silent.target_votes
        for key in services:
            by_witness = votes.get(key, Map())
            for witness, results in (*ingress_votes.get(key, {}).items(), *self._failed_checks(key)):
                vote = by_witness.get(witness, TargetVotes())
                by_witness = by_witness.set(witness, replace(vote, targets=vote.targets | results))
            votes = votes.set(key, by_witness) if by_witness else votes
        return votes

    def _failed_checks(self, key: ServiceKey) -> Iterator[tuple[str, ResultsByTarget]]:
        """Yield each witness's new results of a service's health checks."""
        world, lost_checks = self._before, self._lost_checks(key)
        tolerated = self._fleet.services[key].spec.tolerated_check_failures
        stored: Mapping[str, TargetVotes] = world.target_votes.get(key, Map())
        for witness in self.checkers(key) if lost_checks else ():
            vote, heartbeat = stored.get(witness, TargetVotes()), world.heartbeats.get(witness)
            results = {}
            for (_, target), checks in lost_checks.items():
                has_error = target in (vote.errors or ())
                runs_all = not (heartbeat and heartbeat.check_error) and not has_error
                failing = [
                    wanted
                    for wanted in checks
                    if (runs_all or vote.results_of(target, wanted.name))
                    and (wanted.name or not has_error)  # A named check that cannot run has no result.
                    and not self._may_outlive_cluster(wanted, vote)
                ]
                if len(failing) > tolerated:
                    addresses = vote.targets.get(target) or [_voted_address(failing[0])]
                    results[target] = dict.fromkeys(addresses, LOST)
            yield witness, results

    def _lost_checks(self, key: ServiceKey) -> dict[tuple[ClusterName, str], list[WantedCheck]]:
        """Return the checks that go to a lost cluster, by the cluster and key of their target.

        An address that a check is sent to belongs to the cluster that has it as a target. Otherwise it is
        lost only with all the clusters that send a check there.
        """
        checks = [each for each in service_checks(self._before, self._fleet.services[key]) if each.check]
        owners, users = defaultdict[str, set[ClusterName]](set), defaultdict[str, set[ClusterName]](set)
        for each in checks:
            users[each.address_or_host_name].add(each.cluster)
            owners[address_in_target_key(each.target_key)].add(each.cluster)
        lost = defaultdict[tuple[ClusterName, str], list[WantedCheck]](list)
        for each in checks:
            address = each.address_or_host_name
            clusters = (owners[address] or users[address]) if each.is_redirected else {each.cluster}
            if clusters.issubset(self._lost):
                lost[each.cluster, each.target_key].append(each)
        return dict(lost)

    def _lost_checks_of(self, key: ServiceKey, cluster: ClusterName) -> list[list[WantedCheck]]:
        return [checks for (owner, _), checks in self._lost_checks(key).items() if owner == cluster]

    def has_too_few_own_checks(self, key: ServiceKey, cluster: ClusterName) -> bool:
        """Return whether a target of a lost cluster keeps passing through addresses at other sites."""
        spec, lost = self._fleet.services[key].spec, self._lost_checks(key)
        return spec.health_checks is not None and any(
            len(lost.get((cluster, target.key), ())) <= spec.tolerated_check_failures
            for target in spec.targets or ()
            if target.cluster == cluster and target.check
        )

    def detection_s(self, key: ServiceKey, cluster: ClusterName) -> float:
        """Return how long the health checks take to fail every address of a lost cluster."""
        tolerated, longest_s = self._fleet.services[key].spec.tolerated_check_failures, 0.0
        for checks in self._lost_checks_of(key, cluster):
            # The checks that a load balancer passes by itself sort last.
            times = sorted(
                (
                    self._is_http_balancer(each) and is_weak(check),
                    check.fall * max(check.interval, check.timeout) + check.timeout,
                )
                for each in checks
                if (check := each.check)
            )
            longest_s = max(longest_s, times[: tolerated + 1][-1][1])
        return longest_s

    def unproven_check(self, witness: str, key: ServiceKey, cluster: ClusterName) -> HealthCheck | None:
        """Return a check of a witness that a dead cluster's load balancer could go on passing."""
        vote = self._before.target_votes.get(key, Map()).get(witness, TargetVotes())
        checks = (each for checks in self._lost_checks_of(key, cluster) for each in checks)
        return next((each.check for each in checks if self._may_outlive_cluster(each, vote)), None)

    def _may_outlive_cluster(self, wanted: WantedCheck, vote: TargetVotes) -> bool:
        check = wanted.check
        if not (check and self._is_http_balancer(wanted)):
            return False
        results = vote.results_of(wanted.target_key, wanted.name).values()
        is_proven = bool(results) and all(each.is_proven or not each.healthy for each in results)
        return is_weak(check) or not (is_proven or check.protocol == "GRPC")

    def _is_http_balancer(self, wanted: WantedCheck) -> bool:
        cluster, address = wanted.cluster, wanted.address_or_host_name if wanted.name else wanted.target_key
        return any(
            address in gateway.addresses and (cluster, gateway.name) in self.http_balancers
            for gateway in self.gateways(cluster)
        )


def _voted_address(wanted: WantedCheck) -> str:
    return address_in_target_key(wanted.target_key) if wanted.name else wanted.address_or_host_name


def is_weak(check: HealthCheck) -> bool:
    """Return whether a load balancer passes a check even when it has no backend to forward to."""
    if check.protocol not in ("HTTP", "HTTPS"):
        return check.protocol != "GRPC"
    return not check.expect.body and any(
        is_expected_status(each, check.expect.status) for each in _GATEWAY_ERRORS
    )


def _dns_nodes(world: World, voters: Collection[str]) -> list[str]:
    """Return the surviving DNS nodes. In a fleet without any, managers may publish the answers."""
    roles = {name: heartbeat.roles or () for name, heartbeat in world.heartbeats.items()}
    planners = [name for name in world.planners() if "witness" not in roles.get(name, ())]
    serving = [name for name in planners if "dns" in roles.get(name, ())] or planners
    return [name for name in serving if name in voters]
