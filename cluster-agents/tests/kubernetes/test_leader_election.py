# SPDX-License-Identifier: Apache-2.0
"""Leader election through outages of the API server, in virtual time."""

import asyncio
import math

import msgspec
import pytest
from prometheus_client import CollectorRegistry

from gtm.kubernetes.client import CONFLICT, NOT_FOUND, KubernetesApi, KubernetesApiError
from gtm.model.ids import ServiceKey
from gtm.monitor.witness.heartbeat_lease import TakenOver
from gtm_agent.kubernetes.leader_election import (
    LEADER_LABEL,
    LEASE_DURATION_S,
    POLL_INTERVAL_S,
    RENEW_INTERVAL_S,
    LeaseElection,
)
from tests.support.virtual_time import run_in_virtual_time

PHASES = [step * 0.13 for step in range(12)]


def now():
    return asyncio.get_running_loop().time()


class Server:
    def __init__(self):
        self.spec, self.version = None, 0

    def handle(self, method, body):
        if method == "POST" and self.spec:
            raise KubernetesApiError(CONFLICT, "exists")
        if method != "POST" and not self.spec:
            raise KubernetesApiError(NOT_FOUND, "not found")
        if method != "GET":
            if body["metadata"].get("resourceVersion", str(self.version)) != str(self.version):
                raise KubernetesApiError(CONFLICT, "changed")
            self.spec, self.version = body.get("spec", self.spec), self.version + 1
        return {"metadata": {"resourceVersion": str(self.version)}, "spec": self.spec}


class Api(KubernetesApi):
    """One agent's connection, which has a fault until `ends`."""

    def __init__(self, server):
        super().__init__(None)
        self.server, self.fault, self.ends, self.label, self.requests = server, "", 0.0, "stale", 0

    def fail(self, fault, seconds):
        self.fault, self.ends = fault, now() + seconds

    async def send(self, method, path, response_type, body=None, **_):
        self.requests += 1
        match self.fault if now() < self.ends else "":
            case "refused":
                raise ConnectionRefusedError
            case "dropped":
                await asyncio.sleep(30)
                raise TimeoutError
            case "frozen":
                await asyncio.sleep(self.ends - now())
            case "slow":
                await asyncio.sleep(3)
            case "sluggish":
                await asyncio.sleep(1.2)
            case "throttled":
                raise KubernetesApiError(429, "too many requests", 10.0)
            case "read-only" if method != "GET":
                raise KubernetesApiError(500, "database space exceeded")
        if "/pods/" in path:
            self.label = body["metadata"]["labels"][LEADER_LABEL]
            return response_type()
        return msgspec.convert(self.server.handle(method, body), response_type)


class Pair:
    async def start(self, phase):
        self.server = Server()
        self.apis = self.active, self.standby = Api(self.server), Api(self.server)
        first, second = (turn(api, name) for api, name in zip(self.apis, "ab", strict=True))
        await first.wait()
        self.keeping = asyncio.create_task(first.keep_renewing())
        await asyncio.sleep(phase / 2)
        self.waiting = asyncio.create_task(second.wait())
        await asyncio.sleep(3 + phase)
        return self

    async def time_takeover(self):
        began = now()
        await asyncio.wait_for(self.waiting, 120)
        return now() - began


def turn(api, name):
    return LeaseElection(api, ServiceKey("gtm", "agent"), name, name, CollectorRegistry())


@pytest.mark.parametrize(
    "fault", ["refused", "dropped", "frozen", "slow", "sluggish", "throttled", "read-only"]
)
@pytest.mark.parametrize("seconds", [1.9, 3, 4, 8, 21, 300])
def test_the_active_agent_keeps_the_lease_through_an_outage(fault, seconds):
    async def scenario(phase):
        pair = await Pair().start(phase)
        for api in pair.apis:
            api.fail(fault, seconds + phase)
        await asyncio.sleep(seconds + 25)
        assert not pair.keeping.done()
        assert not pair.waiting.done()
        pair.active.fail("refused", math.inf)
        assert await pair.time_takeover() <= LEASE_DURATION_S + 2 * POLL_INTERVAL_S + 0.01, (
            "the outage leaves no delay"
        )

    for phase in PHASES[:1] if seconds > 100 else PHASES[::2]:
        run_in_virtual_time(scenario(phase))


@pytest.mark.parametrize(
    ("fault", "seconds", "limit_s"), [("refused", 60, 67), ("read-only", 60, 68), ("slow", math.inf, 35)]
)
def test_an_agent_that_dies_in_an_outage_is_replaced(fault, seconds, limit_s):
    async def scenario():
        pair = await Pair().start(0)
        pair.active.fail("refused", math.inf)
        pair.standby.fail(fault, seconds)
        assert await pair.time_takeover() < limit_s

    run_in_virtual_time(scenario())


@pytest.mark.parametrize("fault", ["refused", "dropped"])
def test_a_partitioned_agent_stops_as_soon_as_it_reconnects(fault):
    async def scenario():
        pair = await Pair().start(0)
        pair.active.fail(fault, 20)
        await pair.waiting
        await asyncio.sleep(pair.active.ends - now() + 2 * RENEW_INTERVAL_S)
        assert isinstance(pair.keeping.exception(), TakenOver)

    run_in_virtual_time(scenario())


def test_a_deleted_lease_or_one_throttled_renewal_causes_no_failover():
    async def scenario(phase):
        pair = await Pair().start(phase)
        pair.server.spec = None
        await asyncio.sleep(20)
        pair.active.fail("throttled", RENEW_INTERVAL_S)
        await asyncio.sleep(20)
        assert not pair.waiting.done()

    for phase in PHASES:
        run_in_virtual_time(scenario(phase))


def test_both_agents_honour_retry_after():
    async def scenario():
        pair = await Pair().start(0)
        for api in pair.apis:
            api.fail("throttled", 100)
            api.requests = 0
        await asyncio.sleep(100)
        assert max(api.requests for api in pair.apis) <= 11

    run_in_virtual_time(scenario())


def test_a_standby_that_starts_in_an_outage_removes_its_old_label():
    async def scenario():
        pair = await Pair().start(0)
        api = Api(pair.server)
        api.fail("refused", 8)
        waiting = asyncio.create_task(turn(api, "c").wait())
        await asyncio.sleep(20)
        assert (pair.active.label, api.label, waiting.done()) == ("true", None, False)

    run_in_virtual_time(scenario())
