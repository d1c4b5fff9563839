# SPDX-License-Identifier: Apache-2.0
"""The demo's steps, in order. Each injects or removes one fault and checks the result.

`CHAPTERS` is the full demo, and `TOUR` the short one. A step can define an undo action, so that it can be
repeated if it fails while the machine stalls.
"""

import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from gtm.lab.demo._conditions import (
    RECENT_REQUESTS,
    answered_by,
    etcd_connected,
    eu_share_matches,
    gateway_addresses,
    has_liveness,
    is_successful_web_call,
    none_served_by_us,
    served_by,
    watch_share,
    withdraws_public_listener,
)
from gtm.lab.demo.gray_failure import gray_errors, gray_latency
from gtm.lab.demo.results import StepResult
from gtm.lab.demo.runner import DemoRunner, ExpectedFaultEffects, StepFailed
from gtm.lab.faults.surge import surge
from gtm.lab.topology import RAMP_STEP, ClusterSite

StepFunction = Callable[[DemoRunner], Awaitable[StepResult]]
_DNS_CACHE_S = 4.0
"""How long a client can keep using an old DNS answer: the lab's longest TTL, and a second."""


async def _no_undo(_stage: DemoRunner) -> None:
    return None


@dataclass(frozen=True, slots=True, kw_only=True)
class DemoStep:
    """One demo step.

    If `is_etcd_healthy` is set, a slow etcd commit during the step counts as a machine stall.
    """

    name: str
    run: StepFunction
    undo: Callable[[DemoRunner], Awaitable[None]] = _no_undo
    is_etcd_healthy: bool = True
    is_repeatable: bool = True
    """False if the step has no undo action, or if flap damping would change a second run."""


def _eu(stage: DemoRunner) -> ClusterSite:
    return stage.lab.topology.cluster("eu")


async def steady_state(stage: DemoRunner) -> StepResult:
    """Local first: each caller is served by its own cluster; the weighted service splits 60/40."""
    step = await stage.begin(
        "The nearest cluster serves shop/web, and shop/checkout is split 60:40 between eu and us."
    )
    await stage.until("steady state", stage.steady)
    stage.skip_start()
    steady_at = time.monotonic()
    await stage.expect_dns_shares(step)
    await stage.expect_shares(step, steady_at)
    return stage.finish(step)


_EU_REPORT_KEYS = ("clusters/eu/services/shop/web",)


async def zone_killed(stage: DemoRunner) -> StepResult:
    """Kill half of eu's endpoints. Traffic beyond eu's capacity spills over to the next cluster."""
    step = await stage.begin("Half of eu's backends are killed, and part of its traffic spills over to us.")
    stage.mark_fault(step)
    await stage.lab.processes.kill(_eu(stage).backends[0].name)
    await stage.until("eu spills", lambda: eu_share_matches(stage, lambda share: 0 < share < 100))
    await stage.hold(4)
    return stage.finish(
        step,
        ExpectedFaultEffects(
            etcd_key_prefixes=_EU_REPORT_KEYS,
            removed_addresses=gateway_addresses(stage, "eu"),
            moves_gradually=True,
        ),
    )


async def zone_restored(stage: DemoRunner) -> None:
    """Undo `zone_killed`."""
    await stage.lab.start_backend(_eu(stage), _eu(stage).backends[0])
    await stage.until("steady state", stage.steady)


async def all_backends_killed(stage: DemoRunner) -> StepResult:
    """Kill eu's remaining backends. Its callers and clients fail over."""
    step = await stage.begin(
        "All of eu's backends are killed, and its traffic fails over without a failed request."
    )
    stage.mark_fault(step)
    await stage.lab.processes.kill(*stage.lab.names(site="eu", role="backend"))
    await stage.until("eu is out of rotation", lambda: eu_share_matches(stage, lambda share: share == 0))
    await stage.until_dns_omits("eu", gateway_addresses(stage, "eu"))
    await stage.hold(_DNS_CACHE_S)
    return stage.finish(
        step,
        ExpectedFaultEffects(
            etcd_key_prefixes=_EU_REPORT_KEYS,
            removed_addresses=gateway_addresses(stage, "eu"),
            had_partly_moved=True,
        ),
    )


async def one_zone_back(stage: DemoRunner) -> None:
    """Undo `all_backends_killed`: back to one dead zone."""
    await stage.lab.start_backend(_eu(stage), _eu(stage).backends[1])
    await stage.until(
        "eu is partly back in rotation", lambda: eu_share_matches(stage, lambda share: 60 <= share < 100)
    )


async def backends_back(stage: DemoRunner) -> StepResult:
    """Restart both zones. Traffic ramps up in steps, without a thundering herd."""
    step = await stage.begin("eu's backends restart, and its traffic returns in steps.")
    if stage.lab.names(site="eu", role="backend"):
        raise StepFailed("eu's backends are running; run backends-killed before this step")
    stage.mark_fault(step)
    for backend in _eu(stage).backends:
        await stage.lab.start_backend(_eu(stage), backend)
    shares = await watch_share(stage, "shop/web", "cluster:eu", "eu", lambda share: share == 100)
    await stage.until("steady state", stage.steady)
    result = stage.finish(step)
    first = next((share for share in shares if share > 0), 0)
    result.notes.append("eu's share rose " + " -> ".join(f"{share} %" for share in shares))
    result.expect(0 < first <= RAMP_STEP * 100 + 1, f"the first share after the return was {first} %")
    result.expect(len(shares) >= 4, f"the share rose in only {len(shares)} steps")
    return result


async def gateway_killed(stage: DemoRunner) -> StepResult:
    """Kill eu-gw-1 but not its agent. Callers use the other gateway, and DNS and peers remove it."""
    return await _run_gateway_loss_step(
        stage, "One of eu's two gateways is killed, and the other takes over.", should_freeze=False
    )


async def gateway_frozen(stage: DemoRunner) -> StepResult:
    """Freeze eu-gw-1. It must be removed even though no connection closes."""
    return await _run_gateway_loss_step(
        stage, "One of eu's two gateways freezes, and the other takes over.", should_freeze=True
    )


async def _run_gateway_loss_step(stage: DemoRunner, step_name: str, *, should_freeze: bool) -> StepResult:
    gateway = _eu(stage).gateways[0]
    step = await stage.begin(step_name)
    stage.mark_fault(step, gateway.address)
    if should_freeze:
        stage.freeze(gateway.name)
    else:
        await stage.lab.processes.kill(gateway.name)

    async def has_left_plan() -> bool:
        plan: dict[str, Any] = await stage.api_get("plan")
        cluster_plan = plan["services"]["shop/web"]["clusters"]["eu"]
        return gateway.name not in (
            *cluster_plan.get("public_gateways", ()),
            *cluster_plan.get("ingress_gateways", ()),
        )

    await stage.until("eu-gw-1 leaves the plan", has_left_plan)
    await stage.hold(3)
    await gateway_restored(stage)
    keys = ("clusters/eu/services/shop/web", "ledger/eu")
    return stage.finish(
        step,
        ExpectedFaultEffects(
            etcd_key_prefixes=keys, removed_addresses={gateway.address}, vacated_clusters=None
        ),
    )


async def gateway_restored(stage: DemoRunner) -> None:
    """Restart or resume eu-gw-1."""
    gateway = _eu(stage).gateways[0]
    if stage.lab.processes.pid(gateway.name) is None:
        await stage.lab.start_gateway(_eu(stage), gateway)
    stage.thaw(gateway.name)
    await stage.until("steady state", stage.steady)


async def agent_stopped(stage: DemoRunner) -> StepResult:
    """Kill eu's agent. Its last report stays in effect, traffic stays put, and the status explains why."""
    step = await stage.begin("eu's agent is killed, and a lost heartbeat alone moves no traffic.")
    before = await stage.weights("shop/web", "cluster:eu")
    stage.mark_fault(step)
    await stage.lab.processes.kill("agent-eu")
    await stage.until("eu is STALE", lambda: has_liveness(stage, "eu", "STALE"))
    step.result.detect_ms = round((time.monotonic() - step.fault_at) * 1000, 1)
    await stage.hold(4)
    after = await stage.weights("shop/web", "cluster:eu")
    row = next(row for row in (await stage.api_get("status"))["clusters"] if row["name"] == "eu")
    await agent_restarted(stage)
    result = stage.finish(step)
    result.notes.append(f"status: eu {row['liveness']}: {row['why']}")
    result.expect(
        before == after == {"eu": 100}, f"a lost heartbeat alone moved traffic: {before} to {after}"
    )
    result.expect(row["liveness"] == "STALE", f"eu is {row['liveness']}, not STALE")
    return result


async def agent_restarted(stage: DemoRunner) -> None:
    if stage.lab.processes.pid("agent-eu") is None:
        await stage.lab.start_agent(_eu(stage))
    await stage.until("steady state", stage.steady)


async def etcd_leader_killed(stage: DemoRunner) -> StepResult:
    """etcd elects a new leader, and routing does not change."""
    step = await stage.begin("etcd's leader is killed, and routing does not change.")
    leader = await stage.lab.etcd_leader()
    plan_digest = (await stage.api_get("status"))["digests"]["plan"]
    stage.mark_fault(step)
    await stage.lab.processes.kill(leader)
    await stage.hold(6)
    await stage.lab.start_etcd(leader)
    await stage.until("steady state", stage.steady)
    plan_digests = {
        event.value["digests"]["plan"]
        for event in stage.observations.manager_events
        if event.observed_at >= step.fault_at
    }
    result = stage.finish(step)
    result.notes.append(f"{leader} was the leader")
    result.expect(plan_digests <= {plan_digest}, f"the plan changed: {plan_digests}")
    return result


async def etcd_stopped(stage: DemoRunner) -> StepResult:
    """All of etcd is down. Meanwhile eu's backends move to new addresses and its gateways restart in turn."""
    step = await stage.begin(
        "All of etcd is killed, and eu keeps serving while its backends move and its gateways restart."
    )
    eu = _eu(stage)
    stage.mark_fault(step, *(gateway.address for gateway in eu.gateways))
    await stage.lab.processes.kill(*(member.name for member in stage.lab.topology.etcd_members))
    await stage.until("managers notice", lambda: etcd_connected(stage, expect_connected=False))
    await stage.lab.replace_backends(eu, use_replacement_backends=True)
    new_addresses = {address for backend in eu.replacement_backends for address in backend.addresses}
    await stage.until("eu serves from the new addresses", lambda: served_by(stage, new_addresses))
    await stage.lab.processes.kill(*(backend.name for backend in eu.backends))
    for gateway in eu.gateways:
        await stage.lab.processes.stop(gateway.name)
        since = time.monotonic()
        await stage.lab.start_gateway(eu, gateway)
        has_responded = partial(answered_by, stage, gateway.address, since)
        await stage.until(f"{gateway.name} serves again", has_responded)
    await stage.hold(2)
    result = stage.finish(step)
    served = {
        request.endpoint
        for request in stage.observations.between(time.monotonic() - 2, time.monotonic())
        if is_successful_web_call(request, "eu")
    }
    result.expect(
        bool(served) and served <= new_addresses, f"eu was served by {sorted(served)}, not the new addresses"
    )
    return result


async def etcd_back(stage: DemoRunner) -> StepResult:
    """Restart etcd. No data is lost, and agents report the changes made during the outage."""
    before: dict[str, Any] = await stage.api_get("documents")
    step = await stage.begin("etcd restarts, and no data is lost.")
    if stage.lab.names(role="etcd"):
        raise StepFailed("etcd is running; run etcd-stopped before this step")
    stage.mark_fault(step)
    for member in stage.lab.topology.etcd_members:
        await stage.lab.start_etcd(member.name)
    steady_s = await stage.until("steady state", stage.steady)
    await stage.hold(3)
    result = stage.finish(step)
    result.notes.append(f"steady after {steady_s:.1f} s")
    result.expect(
        before == await stage.api_get("documents"), "the resources differ from those before the outage"
    )
    result.expect(not (await stage.api_get("status"))["held"], "a bulk deletion is pending")
    return result


async def managers_killed(stage: DemoRunner) -> StepResult:
    """Kill one manager, then both. Gateways and DNS keep serving, and both restart with the same plan."""
    step = await stage.begin(
        "Both managers are killed, and the gateways and DNS keep serving until they restart."
    )
    first, second = (manager.name for manager in stage.lab.topology.managers)
    stage.mark_fault(step)
    await stage.lab.processes.kill(first)
    await stage.hold(2)
    await stage.lab.processes.kill(second)
    await stage.hold(4)
    for name in (first, second):
        await stage.lab.start_manager(name)
    await stage.until("steady state", stage.steady)
    result = stage.finish(step)
    statuses = await stage.statuses()
    plan_digests = {status["digests"]["plan"] for status in statuses}
    result.notes.append(
        f"plan digest on {len(statuses)} managers and DNS nodes: {', '.join(sorted(plan_digests))}"
    )
    result.expect(len(plan_digests) == 1 and len(statuses) == 4, f"digests differ: {plan_digests}")
    return result


async def cluster_killed(stage: DemoRunner) -> StepResult:
    """Kill every process in eu. A witness quorum removes it from DNS and the gateways."""
    step = await stage.begin("Every process in eu is killed, and the other sites vote it out of rotation.")
    stage.lab.pause_callers("eu", paused=True)  # They would die with their cluster.
    stage.mark_fault(step, *gateway_addresses(stage, "eu"))
    stage.lost_processes = await stage.lab.kill_site("eu")
    await stage.until("eu is LOST", lambda: has_liveness(stage, "eu", "LOST"))
    removed_at = time.monotonic()
    await stage.until_dns_omits("eu", gateway_addresses(stage, "eu"))
    await stage.hold(max(0.0, removed_at + _DNS_CACHE_S - time.monotonic()))
    await stage.until_recorded(
        "requests after the failover", lambda records: len(records) >= 2 * RECENT_REQUESTS
    )
    result = stage.finish(
        step,
        ExpectedFaultEffects(
            etcd_key_prefixes=("ledger/eu",),
            removed_addresses=gateway_addresses(stage, "eu"),
            vacated_clusters=None,
            reports_fault=withdraws_public_listener,
            may_lose_quorum=True,
        ),
        may_fail=lambda request: request.at < removed_at + _DNS_CACHE_S,
    )
    result.notes.append(f"removed by witness quorum after {removed_at - step.fault_at:.1f} s")
    result.notes.append(
        f"requests may fail until {_DNS_CACHE_S:.0f} s after that, when cached DNS answers have expired"
    )
    return result


async def cluster_back(stage: DemoRunner) -> StepResult:
    """Restart every process in eu and wait for its traffic to ramp up."""
    step = await stage.begin("eu restarts, passes its health checks and gets its traffic back.")
    if not stage.lost_processes:
        raise StepFailed("eu is running; run cluster-killed before this step")
    eu = _eu(stage)
    processes = stage.lab.processes
    stage.mark_fault(step, *gateway_addresses(stage, "eu"))
    lost = stage.lost_processes
    stage.lost_processes = []
    backends = [name for name in lost if processes.specs[name].role == "backend"]
    for name in backends:
        await processes.restart(name)
    # An agent that finds no backend yet would report another failure, and flap damping would count it.
    for name in backends:
        await stage.until(f"{name} listens", partial(stage.lab.backend_listens, name))
    for name in lost:
        if name not in backends:
            await processes.restart(name)
    for gateway in eu.gateways:
        await stage.until(f"{gateway.name} serves", partial(stage.lab.gateway_serves, gateway))
    stage.lab.pause_callers("eu", paused=False)
    await stage.until("steady state", stage.steady)
    steady_s = time.monotonic() - step.fault_at
    await stage.until_recorded(
        "eu serves its callers",
        lambda records: any(
            request.cluster == "eu" and is_successful_web_call(request, "eu") for request in records
        ),
    )
    # Clients that were sent to eu before its removal may still be waiting when this step begins.
    result = stage.finish(step, may_fail=lambda request: request.at < step.started_at)
    result.notes.append(f"steady after {steady_s:.1f} s")
    return result


async def drained(stage: DemoRunner) -> StepResult:
    """Drain us gradually. Requests from a client with a stale DNS answer are forwarded."""
    step = await stage.begin(
        "An operator drains us, and its traffic leaves in steps without a failed request."
    )
    stage.mark_fault(step)
    async with stage.api() as api:
        body = {"cluster": "us", "action": "drain", "reason": "demo", "step": RAMP_STEP, "every_s": 2.0}
        await api.post("overrides", body)
    shares = await watch_share(stage, "shop/web", "cluster:us", "us", lambda share: share == 0)
    await stage.until("every manager and DNS node has the plan", stage.settled)
    await stage.until_recorded("us serves no request", none_served_by_us)
    drained_at = time.monotonic()
    await stage.expect_dns_shares(step)
    await stage.expect_shares(step, drained_at)
    pinned = [
        request
        for request in stage.observations.between(drained_at, time.monotonic())
        if request.kind == "pinned"
    ]
    forwarded = [request for request in pinned if request.cluster not in ("us", "")]
    await undrained(stage)
    moves = ExpectedFaultEffects(
        etcd_key_prefixes=("overrides/",),
        removed_addresses=gateway_addresses(stage, "us"),
        source_cluster="us",
        vacated_clusters=("us",),
        moves_gradually=True,
    )
    result = stage.finish(step, moves)
    result.notes.append("us's share fell " + " -> ".join(f"{share} %" for share in shares))
    result.notes.append(
        f"client with a stale DNS answer: {len(forwarded)} of {len(pinned)} requests forwarded"
    )
    result.expect(shares == sorted(shares, reverse=True), "us's share rose during the drain")
    result.expect(any(0 < share < 100 for share in shares), "us's share fell in one step")
    result.expect(bool(pinned) and len(forwarded) == len(pinned), "the pinned client wasn't forwarded")
    return result


async def undrained(stage: DemoRunner) -> None:
    """Remove the drain and wait until us is back."""
    async with stage.api() as api:
        if any(row["cluster"] == "us" for row in await api.get("overrides")):
            await api.delete("overrides", {"cluster": "us", "reason": "demo"})
    await stage.until("steady state", stage.steady)


CHAPTERS: tuple[DemoStep, ...] = (
    DemoStep(name="steady", run=steady_state),
    DemoStep(name="surge", run=surge),
    DemoStep(name="zone-killed", run=zone_killed, undo=zone_restored),
    DemoStep(name="backends-killed", run=all_backends_killed, undo=one_zone_back),
    DemoStep(name="backends-back", run=backends_back, is_repeatable=False),
    DemoStep(name="gateway-killed", run=gateway_killed, undo=gateway_restored),
    DemoStep(name="gateway-frozen", run=gateway_frozen, undo=gateway_restored),
    DemoStep(name="agent-stopped", run=agent_stopped, undo=agent_restarted),
    DemoStep(name="etcd-leader-killed", run=etcd_leader_killed, is_etcd_healthy=False),
    DemoStep(name="etcd-stopped", run=etcd_stopped, is_etcd_healthy=False, is_repeatable=False),
    DemoStep(name="etcd-back", run=etcd_back, is_etcd_healthy=False, is_repeatable=False),
    DemoStep(name="managers-killed", run=managers_killed),
    DemoStep(name="cluster-killed", run=cluster_killed, is_etcd_healthy=False, is_repeatable=False),
    DemoStep(name="cluster-back", run=cluster_back, is_etcd_healthy=False, is_repeatable=False),
    DemoStep(name="drain", run=drained, undo=undrained),
    DemoStep(name="gray-errors", run=gray_errors, is_repeatable=False),
    DemoStep(name="gray-latency", run=gray_latency, is_repeatable=False),
)
TOUR: tuple[DemoStep, ...] = (
    DemoStep(name="steady", run=steady_state, is_repeatable=False),
    DemoStep(name="backends-killed", run=all_backends_killed, is_repeatable=False),
    DemoStep(name="backends-back", run=backends_back, is_repeatable=False),
    DemoStep(name="cluster-killed", run=cluster_killed, is_etcd_healthy=False, is_repeatable=False),
    DemoStep(name="cluster-back", run=cluster_back, is_etcd_healthy=False, is_repeatable=False),
    DemoStep(name="drain", run=drained, is_repeatable=False),
    DemoStep(name="gray-errors", run=partial(gray_errors, await_failback=False), is_repeatable=False),
)
TOUR_SLACK = 5.0
"""The tour also runs on busy machines, so traffic may take five times as long to follow a report."""
