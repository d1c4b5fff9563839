# SPDX-License-Identifier: Apache-2.0
"""Checks the other name servers during a drain. Their answers never change this node's routing."""

import asyncio
from collections.abc import Callable, Collection, Sequence
from itertools import product
from typing import Literal, NamedTuple

from gtm.control.manager import Manager, wait_for_state
from gtm.dns.answer_table.table import AnswerTable, ZoneTable
from gtm.dns.protocol.name import name_to_text
from gtm.dns.tools.client import QueryFailed
from gtm.dns.tools.sampling import sample
from gtm.model.name_servers import NameServerCheck
from gtm.model.override import DRILL_PREFIX, Override
from gtm.model.world import World
from gtm.standalone.drain_check.questions import (
    Question,
    Subnet,
    canonical,
    command_for,
    questions_for,
    removes_from_dns,
    sample_clients,
)
from gtm.standalone.drain_check.servers import NameServer, PeerHosts, other_servers

_BATCH = 100
"""Shares are whole percentages, so one batch covers the weighted cycle of an idle server."""
_SAMPLES = 1000
"""On a busy server, this many random draws miss a 1 % share once in 23,000 checks."""
_FULLY_SAMPLED_SERVICES = 20
"""These services show how far a drain has come. Thousands of such samples would delay the health checks."""
_FAILOVER_SAMPLES = 10
_INTERVAL_S = 2.0
_ANSWERED_INTERVAL_S = 5.0
_SETTLED_INTERVAL_S = 30.0
_PROBLEMS = ("answers", "unknown")
_SECONDARY_ADVICE = "It is a secondary, so check its zone transfers: see docs/dns/name-servers.md."


class _Result(NamedTuple):
    state: Literal["answers", "gone", "unknown", "unverifiable"]
    reason: str = ""
    ttl_s: int = 0


class DrainMonitor:
    """`listeners` holds this node's DNS addresses."""

    def __init__(
        self,
        manager: Manager,
        listeners: Sequence[tuple[str, int]],
        get_table: Callable[[], AnswerTable | None],
        get_peers: Callable[[], Sequence[PeerHosts]] = tuple,
    ) -> None:
        self._get_peers = get_peers
        self._manager = manager
        self._listeners = listeners
        self._get_table = get_table
        self._checks: dict[str, list[NameServerCheck]] = {}
        self._lock = asyncio.Lock()

    @property
    def problems(self) -> list[NameServerCheck]:
        checks = (check for key in _drains(self._manager.world) for check in self._checks.get(key, ()))
        return [check for check in checks if check.state in _PROBLEMS]

    async def run(self) -> None:
        """Check at a low rate once all servers agree, because the queries count as their clients' traffic."""
        clock = asyncio.get_running_loop().time
        checked: object = None
        due_s = 0.0
        while True:
            if not _drains(self._manager.world):
                await wait_for_state(self._manager, lambda world: bool(_drains(world)))
            await asyncio.sleep(_INTERVAL_S)  # This also gives secondaries time for a transfer.
            drains, table = _drains(self._manager.world), self._get_table()
            self._checks = {key: checks for key, checks in self._checks.items() if key in drains}
            state = list(drains), table.digest if table else ""
            if state != checked or clock() >= due_s:
                for key in drains:
                    await self.check(key)
                is_answered = any(check.state == "answers" for check in self.problems)
                checked, due_s = (
                    state,
                    clock() + (_ANSWERED_INTERVAL_S if is_answered else _SETTLED_INTERVAL_S),
                )

    async def check(self, override_id: str) -> list[NameServerCheck]:
        """Ask every other server now. A service that a server has already dropped gets only one batch."""
        async with self._lock:
            world, table = self._manager.world, self._get_table()
            override = _drains(world).get(override_id)
            if override is None or table is None:
                return []
            published = {canonical(publication.spec.zone) for publication in world.dns_publications()}
            previous = self._checks.get(override_id, ())
            settled = {(check.server, check.service) for check in previous if check.state not in _PROBLEMS}
            checks = []
            for zone in table.zones.values():
                if canonical(name_to_text(zone.origin)) not in published:
                    checks += await self._check_zone(override, table, zone, settled)
            self._checks[override_id] = checks
            return checks

    async def _check_zone(
        self, override: Override, table: AnswerTable, zone: ZoneTable, settled: Collection[tuple[str, str]]
    ) -> list[NameServerCheck]:
        world, plan = self._manager.world, self._manager.plan
        questions = await asyncio.to_thread(list, questions_for(override, world, plan, table, zone))
        if not questions or not (servers := await other_servers(table, zone, self._listeners)):
            return []
        clients: Sequence[Sequence[Subnet | None]] = ()
        if zone.client_subnet and any(question.depends_on_client for question in questions):
            per_locality = _SAMPLES if any(question.has_affinity for question in questions) else 1
            clients = await asyncio.to_thread(sample_clients, table.localities, per_locality)
        command = command_for(override, world.clock)
        candidates = [server for server in servers if server.may_be_this_node]

        async def check_server(server: NameServer) -> list[NameServerCheck]:
            sampler, checks = _Sampler(server, clients), []
            advice = f"Run `{command}` on that server, or make it a peer: see docs/dns/name-servers.md."
            if any(peer.runs(server) for peer in self._get_peers()):
                advice = f"Run `{command}` again on this node, which sends it to that peer."
            elif zone.transfer:
                advice += " If it is a secondary, check its zone transfers instead."
            for number, question in enumerate(questions):
                count = _sample_size(question, number, is_settled=(str(server), question.service) in settled)
                result = await sampler.ask(question, 1 if server.is_secondary else count)
                if not (result.state == "unverifiable" and candidates == [server]):  # That is this node.
                    checks.append(_describe(server, override.cluster, question.service, result, advice))
            return checks

        return [check for checks in await asyncio.gather(*map(check_server, servers)) for check in checks]


def _sample_size(question: Question, number: int, *, is_settled: bool) -> int:
    if number < _FULLY_SAMPLED_SERVICES or not question.is_failover:
        return _BATCH if is_settled else _SAMPLES
    return 1 if is_settled else _FAILOVER_SAMPLES


class _Sampler:
    """Asks one server, and stops using an endpoint that does not respond."""

    def __init__(self, server: NameServer, clients: Sequence[Sequence[Subnet | None]]) -> None:
        self._server = server
        self._clients = clients
        self._endpoints = list(server.endpoints)
        self._failure = "its name does not resolve"

    async def ask(self, question: Question, count: int) -> _Result:
        for endpoint in list(self._endpoints):
            try:
                return await self._ask_at(endpoint, question, count)
            except QueryFailed as error:
                self._failure = str(error)
                if isinstance(error.__cause__, OSError):
                    self._endpoints.remove(endpoint)
        if self._server.may_be_this_node:
            return _Result("unverifiable", f"{self._failure}, but it may be this node behind NAT")
        return _Result("unknown", self._failure)

    async def _ask_at(self, endpoint: tuple[str, int], question: Question, count: int) -> _Result:
        # A secondary gives every client the same records.
        varies = question.depends_on_client and not self._server.is_secondary
        groups: Sequence[Sequence[Subnet | None]] = [[None] * count]
        if varies and self._clients:
            groups = (
                self._clients if question.has_affinity else [[group[0]] * count for group in self._clients]
            )
        seen, ttl_s = set[str](), 0
        for start, clients, rtype in product(range(0, count, _BATCH), groups, question.rtypes):
            replies = await sample(
                endpoint, question.name, rtype, clients[start : min(start + _BATCH, count)]
            )
            for record in (record for reply in replies for record in reply.answer):
                if record.type in (rtype, "CNAME") and record.name.lower() == question.name:
                    seen.add(canonical(record.data))
                    ttl_s = max(ttl_s, record.ttl_s)
            if seen & question.drained_values:
                return _Result("answers", ttl_s=ttl_s)
        if question.other_values is not None and seen - question.other_values:
            return _Result("unverifiable", "it gives addresses that this node cannot assign to a site", ttl_s)
        if varies and not self._clients:
            return _Result("unverifiable", "`clientSubnet: false` hides its answers to other clients", ttl_s)
        return _Result("gone", ttl_s=ttl_s)


def _describe(
    server: NameServer, drained: str, service: str, result: _Result, advice: str
) -> NameServerCheck:
    problem = {
        "answers": f"name server {server} still answers with {drained}",
        "unknown": f"name server {server} may still answer with {drained}: {result.reason}",
        "unverifiable": f"name server {server} cannot be checked for {drained}: {result.reason}",
        "gone": "",
    }[result.state]
    return NameServerCheck(
        server=str(server),
        drained=drained,
        service=service,
        state=result.state,
        problem=problem,
        next_step=problem and (_SECONDARY_ADVICE if server.is_secondary else advice),
        ttl_s=result.ttl_s,
    )


def _drains(world: World) -> dict[str, Override]:
    return {
        key: override
        for key, override in sorted(world.overrides.items())
        if removes_from_dns(override, world.clock) and not key.startswith(DRILL_PREFIX)
    }
