# SPDX-License-Identifier: Apache-2.0
"""A DNS node's own probes of the public gateways on which too few witnesses can vote, at any site."""

from collections.abc import Collection, Mapping

from gtm.health.fleet import gateways_with_listener, reachable
from gtm.health.hysteresis import ProbeState, ProbeTable
from gtm.health.quorum import counted_witnesses, electorate, tally
from gtm.model.ids import Side
from gtm.model.vote import AddressVote
from gtm.model.world import World
from gtm.monitor.witness.prober import ListenerOrWitnessTarget, Prober, TakeTurn, results_by_cluster
from gtm.monitor.witness.settings import WitnessTiming
from gtm.monitor.witness.targets import ListenerTarget, public_target
from gtm.monitor.witness.votes import WitnessProbeResult

GatewayHealthByCluster = Mapping[str, Mapping[str, AddressVote]]
"""The health of gateways after rise and fall, by cluster and gateway name.

A cluster is missing until its probes have decided something, and the plan's verdict applies meanwhile.
"""


def clusters_without_quorum(world: World) -> set[str]:
    """Return the active clusters that too few witnesses can vote out, unless most of them reach it."""
    all_witnesses = electorate(world)
    clusters = set()
    for name, cluster in world.clusters().items():
        if cluster.spec.state != "active" or name not in world.profiles:
            continue
        counted = counted_witnesses(all_witnesses, name, cluster.site, cluster.spec.locality.region)
        if tally(
            all_witnesses, counted, lambda _: False, is_agent_silent=False, heartbeat_loss=None
        ).has_unreachable_quorum:
            continue
        public = gateways_with_listener(world.profiles[name].gateways, Side.PUBLIC)
        voters = [witness for witness in counted if witness.name in all_witnesses.completed_round_by_voter]
        passing = [
            witness
            for witness in voters
            if all(_witness_reaches_gateway(world, witness.name, name, gateway) for gateway in public)
        ]
        if 2 * len(passing) <= len(counted) or len({witness.site for witness in passing}) < 2:
            clusters.add(name)
    return clusters


def clusters_with_load_balancers_at_site(world: World, witness: str) -> set[str]:
    """Return the clusters at a witness's own site that have an external load balancer."""
    own, clusters = world.witnesses().get(witness), world.clusters()
    return {
        name
        for name, profile in world.profiles.items()
        if own and name in clusters and clusters[name].site == own.site
        if any(gateway.is_foreign for gateway in profile.gateways)
    }


def _witness_reaches_gateway(world: World, witness: str, cluster: str, gateway: str) -> bool | None:
    vantage = world.vantages[witness].get(cluster) if witness in world.vantages else None
    return reachable(vantage, (gateway,), Side.PUBLIC)


class LocalGatewayProbes:
    """Probes public listeners for the DNS node `witness_name`, starting from `saved_results`."""

    def __init__(
        self,
        witness_name: str,
        settings: WitnessTiming,
        saved_results: GatewayHealthByCluster,
        take_turn: TakeTurn | None = None,
    ) -> None:
        self._name = witness_name
        self._thresholds = settings.thresholds
        self._prober = Prober(None, settings.probe_timeout_s, take_turn)
        self._states = ProbeTable[str, bool](
            ((cluster, gateway), ProbeState(health.healthy))
            for cluster, gateways in saved_results.items()
            for gateway, health in gateways.items()
        )
        self.results = saved_results
        self.passing_addresses = frozenset[str]()
        """The addresses that responded in the last round."""
        self.are_votes_current = False
        """Whether the node reaches etcd, so that the state shows what other witnesses reach."""
        self._without_hairpin: set[tuple[str, str]] = set()

    async def probe(self, world: World, clusters_to_probe: Collection[str]) -> None:
        """Run one round, and forget all other clusters."""
        targets: list[ListenerTarget] = []
        for cluster in clusters_to_probe:
            for gateway in world.profiles[cluster].gateways if cluster in world.profiles else ():
                if gateway.ports.public:
                    targets += [public_target(cluster, gateway, address) for address in gateway.addresses]
        self.apply_round(world, await self._prober.probe(targets))

    def apply_round(
        self, world: World, outcomes: Mapping[ListenerOrWitnessTarget, WitnessProbeResult]
    ) -> None:
        """Update `results`. A gateway passes if any of its addresses does. A local error changes nothing."""
        best = {
            (cluster, gateway): outcome
            for cluster, by_listener in results_by_cluster(outcomes).items()
            for (gateway, _), outcome in by_listener.items()
        }
        states = ProbeTable[str, bool]()
        results = dict[str, dict[str, AddressVote]]()
        for target in self._prober.local_errors:
            if isinstance(target, ListenerTarget) and target.gateway in self.results.get(target.cluster, ()):
                key = target.cluster, target.gateway
                cluster, gateway = key
                states[key] = self._states[key]
                results.setdefault(cluster, {})[gateway] = self.results[cluster][gateway]
        for key, outcome in best.items():
            cluster, gateway = key
            before = self._states[key]
            if (
                not outcome.ok
                and outcome.is_ignored_until_first_reply
                and before.up is None
                and not self._has_route(world, key)
            ):
                results.setdefault(cluster, {})  # it neither fails nor passes
                continue
            states[key] = state = self._states.record(key, outcome.ok, self._thresholds)
            if state.up is not None:
                last = self.results.get(cluster, {}).get(gateway, AddressVote(True))
                reason = "" if state.up else outcome.failure_reason or last.reason
                results.setdefault(cluster, {})[gateway] = AddressVote(state.up, reason)
        self._states = states
        self._without_hairpin &= best.keys()
        self.passing_addresses = frozenset(
            target.address for target, outcome in outcomes.items() if outcome.ok
        )
        self.results = results

    def unreached_load_balancers(self, world: World, clusters: Collection[str]) -> tuple[str, ...]:
        """Return the external load balancers of these probed clusters that do not pass."""
        return tuple(
            gateway.name
            for cluster in sorted(clusters)
            for gateway in world.profiles[cluster].gateways
            if gateway.is_foreign
            and self.passing_addresses.isdisjoint(gateway.addresses)
            and not self.results.get(cluster, {}).get(gateway.name, AddressVote(False)).healthy
        )

    def _has_route(self, world: World, cluster_and_gateway: tuple[str, str]) -> bool:
        """Return whether the silence of an external load balancer that has not replied yet is a failure.

        Many are unreachable from behind. One at this node's site therefore fails only once it fails for other
        witnesses. Without their votes it does, unless it was already silent while they had no failure.
        """
        witnesses = world.witnesses()
        own_witness = witnesses.get(self._name)
        cluster_witness = witnesses.get(cluster_and_gateway[0])
        is_same_site = (
            own_witness is not None
            and cluster_witness is not None
            and own_witness.site == cluster_witness.site
        )
        if _witness_reaches_gateway(world, self._name, *cluster_and_gateway) is not None:
            return True
        if is_same_site and self.are_votes_current:
            votes = {_witness_reaches_gateway(world, name, *cluster_and_gateway) for name in world.vantages}
            if False in votes and True not in votes:
                self._without_hairpin.discard(cluster_and_gateway)
            else:
                self._without_hairpin.add(cluster_and_gateway)
        if cluster_and_gateway in self._without_hairpin:
            return False
        return is_same_site and not _may_listen_only_for_https(world, *cluster_and_gateway)


def _may_listen_only_for_https(world: World, cluster: str, gateway: str) -> bool:
    """An Ingress without `tls` is reported on port 80, which stays closed if the cloud terminates TLS."""
    gateways = world.profiles[cluster].gateways if cluster in world.profiles else ()
    return any(each.name == gateway and each.ports.public == 80 for each in gateways) and all(
        _witness_reaches_gateway(world, witness, cluster, gateway) is None for witness in world.vantages
    )
