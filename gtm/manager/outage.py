# SPDX-License-Identifier: Apache-2.0
"""Checks every cluster from this process while etcd is unreachable. The results never affect routing."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence

from gtm.health.overlay import world_to_check
from gtm.health.target_quorum import INGRESS_KEY_SUFFIX
from gtm.incidents.facts import OutageChecks
from gtm.incidents.quorum import CHECKING_SITES
from gtm.manager.outputs.local_answers import LocalCheckResults, narrow_plan
from gtm.manager.planning.cycle import Cycle
from gtm.model.incident import Incident
from gtm.model.outage import ClusterChecks, MemberHealth
from gtm.model.vote import AddressVote, TargetVotes, Vantage
from gtm.model.world import World
from gtm.monitor.witness.local_gateways import LocalGatewayProbes
from gtm.monitor.witness.loop import WitnessLoop
from gtm.monitor.witness.settings import WitnessTiming
from gtm.runtime.waiting import until_tick_s

_RECONNECT_S = 60.0
"""While etcd has a leader, a process may take this long to load its state before that is an outage."""
_REST_FACTOR = 10
"""Evaluating the results takes at most a tenth of the time."""


class OutageMonitor:
    """Keeps `checks` current. It is None with etcd, and until the first probes have a result."""

    def __init__(
        self,
        name: str,
        witness: WitnessLoop,
        timing: WitnessTiming,
        *,
        get_cycle: Callable[[], Cycle],
        is_etcd_connected: Callable[[], bool],
    ) -> None:
        self.checks: OutageChecks | None = None
        self._name = name
        self._witness = witness
        self._timing = timing
        self._get_cycle = get_cycle
        self._is_etcd_connected = is_etcd_connected
        self._reconnect_by_s = time.monotonic() + _RECONNECT_S

    def incidents_to_send(
        self, incidents: Sequence[Incident], members: Sequence[MemberHealth]
    ) -> list[Incident] | None:
        """Select the incidents of an outage, or return None while it is too early to tell."""
        now_s, is_connected = time.monotonic(), self._is_etcd_connected()
        has_leader = any(member.has_leader for member in members)
        if is_connected or not has_leader:
            self._reconnect_by_s = now_s + _RECONNECT_S
        if is_connected:
            return []
        if self.checks is None or not members or (has_leader and now_s < self._reconnect_by_s):
            return None
        outage = [incident for incident in incidents if incident.kind == "etcd-unreachable"]
        closed = [incident for incident in incidents if incident.kind == "closed-without-etcd"]
        return outage + closed if outage and outage[0].next_step != CHECKING_SITES else None

    async def run(self) -> None:
        while True:
            self.checks = None
            await asyncio.sleep(until_tick_s(self._timing.probe_interval_s))
            if not self._is_etcd_connected():
                await self._check_until_connected()

    async def _check_until_connected(self) -> None:
        # The witness skips its own site, and in a large fleet most other clusters.
        probes = LocalGatewayProbes(self._name, self._timing, {}, self._witness.checker.take_probe_turn)
        rounds = 0
        while not self._is_etcd_connected():
            cycle = self._get_cycle()
            active = {name for name, verdict in cycle.plan.clusters.items() if verdict.active}
            world = self._witness.world_to_check()
            await probes.probe(world, active & set(world.profiles))
            rounds += 1
            began_s = time.monotonic()
            if rounds >= self._timing.thresholds.fall:
                results = LocalCheckResults(
                    votes={str(service): vote for service, vote in self._witness.checker.votes().items()},
                    gateways={cluster: dict(votes) for cluster, votes in probes.results.items()},
                    connected=False,
                    overlay=self._witness.overlay,
                )
                self.checks = await asyncio.to_thread(_evaluate, cycle, results, self._witness.vantages())
            rest_s = _REST_FACTOR * (time.monotonic() - began_s)
            await asyncio.sleep(max(self._timing.probe_interval_s, min(rest_s, 30.0)))


def _evaluate(cycle: Cycle, results: LocalCheckResults, vantages: Mapping[str, Vantage]) -> OutageChecks:
    world = world_to_check(cycle.world, results.overlay)
    clusters = {
        cluster: ClusterChecks(
            passed=sum(vote.healthy for vote in votes),
            failed=sum(not vote.healthy for vote in votes),
            reason=next((vote.reason for vote in votes if not vote.healthy), ""),
        )
        for cluster, votes in _votes_by_cluster(world, results, vantages).items()
        if votes
    }
    return OutageChecks(clusters=clusters, dns_plan=narrow_plan(cycle, results)[0])


def _votes_by_cluster(
    world: World, results: LocalCheckResults, vantages: Mapping[str, Vantage]
) -> Mapping[str, list[AddressVote]]:
    """Return one result for each gateway and target address. A gateway's public listener has priority."""
    by_gateway = {
        (cluster, gateway): AddressVote(reachability.ingress)
        for cluster, vantage in vantages.items()
        for gateway, reachability in vantage.gateways.items()
        if reachability.ingress is not None
    }
    for cluster, gateways in results.gateways.items():
        by_gateway |= {(cluster, gateway): vote for gateway, vote in gateways.items()}
    for key, vote in _load_balancer_votes(world, results).items():
        if by_gateway.get(key, AddressVote(True)).healthy:
            by_gateway[key] = vote
    votes = defaultdict[str, list[AddressVote]](list)
    for (cluster, _), vote in by_gateway.items():
        votes[cluster].append(vote)
    for key, service in world.global_services().items():
        checked = results.votes.get(str(key), TargetVotes()).targets
        for target in service.spec.targets or ():
            votes[target.cluster] += checked.get(target.key, {}).values()
    return votes


def _load_balancer_votes(world: World, results: LocalCheckResults) -> dict[tuple[str, str], AddressVote]:
    """Return the results of the services' checks by cluster and load balancer, which passes if any does.

    They outrank a passing TCP check, because a load balancer accepts connections for a dead cluster too.
    Likewise, the default HTTP check outranks a `healthCheck` that the load balancer may pass by itself.
    """
    by_target = defaultdict[str, list[AddressVote]](list)
    for service_votes in results.votes.values():
        for target, votes in service_votes.targets.items():
            by_target[target] += votes.values()

    def votes_at(address: str) -> list[AddressVote]:
        default, own = by_target[address + INGRESS_KEY_SUFFIX], by_target[address]
        return [*default, *(vote for vote in own if vote.is_proven or not (default and vote.healthy))]

    best = {}
    for cluster, profile in world.profiles.items():
        for gateway in profile.gateways:
            found = [vote for address in gateway.addresses for vote in votes_at(address)]
            if gateway.is_foreign and found:
                best[cluster, gateway.name] = max(found, key=lambda vote: vote.healthy)
    return best
