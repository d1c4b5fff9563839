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
    DNS_CACHE_S,
    RECENT_REQUESTS,
    answered_by,
    etcd_connected,
    eu_share_matches,
    gateway_addresses,
    has_liveness,
    is_successful_web_call,
    is_us_cluster_idle,
    served_by,
    watch_share,
    withdraws_public_listener,
)
from gtm.lab.demo._recovery import recovery
from gtm.lab.demo._takeover import takeover
from gtm.lab.demo.gray_failure import gray_errors, gray_latency
from gtm.lab.demo.results import StepResult
from gtm.lab.demo.runner import DemoRunner, ExpectedFaultEffects, StepFailed
from gtm.lab.faults.surge import surge
from gtm.lab.topology import RAMP_STEP, ClusterLayout

DemoStepFunction = Callable[[DemoRunner], Awaitable[StepResult]]


async def _no_undo(_runner: DemoRunner) -> None:
    return None


@dataclass(frozen=True, slots=True, kw_only=True)
class DemoStep:
    """One demo step.

    If `is_etcd_healthy` is set, a slow etcd commit during the step counts as a machine stall.
    """

    name: str
    run: DemoStepFunction
    undo: Callable[[DemoRunner], Awaitable[None]] = _no_undo
    is_etcd_healthy: bool = True
    is_repeatable: bool = True
    """False if the step has no undo action, or if flap damping would change a second run."""


def _eu(runner: DemoRunner) -> ClusterLayout:
    return runner.lab.topology.cluster("eu")


async def steady_state(runner: DemoRunner) -> StepResult:
    """Local first: each caller is served by its own cluster; the weighted service splits 60/40."""
    step = await runner.begin(
        "The nearest cluster serves shop/web, and shop/checkout is split 60:40 between eu and us."
    )
    await runner.until("steady state", runner.steady)
    runner.skip_start()
    steady_at = time.monotonic()
    await runner.expect_dns_shares(step)
    await runner.expect_shares(step, steady_at)
    return runner.finish(step)


_EU_REPORT_KEYS = ("clusters/eu/services/shop/web",)


async def zone_killed(runner: DemoRunner) -> StepResult:
    """Kill half of eu's endpoints. Traffic beyond eu's capacity spills over to the next cluster."""
    step = await runner.begin("Half of eu's backends are killed, and part of its traffic spills over to us.")
    runner.mark_fault(step)
    await runner.lab.processes.kill(_eu(runner).backends[0].name)
    await runner.until("eu spills", lambda: eu_share_matches(runner, lambda share: 0 < share < 100))
    await runner.collect_samples(4)
    return runner.finish(
        step,
        ExpectedFaultEffects(
            etcd_key_prefixes=_EU_REPORT_KEYS,
            removed_addresses=gateway_addresses(runner, "eu"),
            moves_gradually=True,
        ),
    )


async def zone_restored(runner: DemoRunner) -> None:
    """Undo `zone_killed`."""
    await runner.lab.start_backend(_eu(runner), _eu(runner).backends[0])
    await runner.until("steady state", runner.steady)


async def all_backends_killed(runner: DemoRunner) -> StepResult:
    """Kill eu's remaining backends. Its callers and clients fail over."""
    step = await runner.begin(
        "All of eu's backends are killed, and its traffic fails over without a failed request."
    )
    runner.mark_fault(step)
    await runner.lab.processes.kill(*runner.lab.names(site="eu", role="backend"))
    await runner.until("eu is out of rotation", lambda: eu_share_matches(runner, lambda share: share == 0))
    await runner.until_dns_omits("eu", gateway_addresses(runner, "eu"))
    await runner.collect_samples(DNS_CACHE_S)
    return runner.finish(
        step,
        ExpectedFaultEffects(
            etcd_key_prefixes=_EU_REPORT_KEYS,
            removed_addresses=gateway_addresses(runner, "eu"),
            had_partly_moved=True,
        ),
    )


async def one_zone_back(runner: DemoRunner) -> None:
    """Undo `all_backends_killed`: back to one dead zone."""
    await runner.lab.start_backend(_eu(runner), _eu(runner).backends[1])
    await runner.until(
        "eu is partly back in rotation", lambda: eu_share_matches(runner, lambda share: 60 <= share < 100)
    )


async def backends_back(runner: DemoRunner) -> StepResult:
    """Restart both zones. Traffic ramps up in steps, without a thundering herd."""
    step = await runner.begin("eu's backends restart, and its traffic returns in steps.")
    if runner.lab.names(site="eu", role="backend"):
        raise StepFailed("eu's backends are running; run backends-killed before this step")
    runner.mark_fault(step)
    for backend in _eu(runner).backends:
        await runner.lab.start_backend(_eu(runner), backend)
    shares = await watch_share(runner, "shop/web", "cluster:eu", "eu", lambda share: share == 100)
    await runner.until("steady state", runner.steady)
    result = runner.finish(step)
    first = next((share for share in shares if share > 0), 0)
    result.notes.append("eu's share rose " + " -> ".join(f"{share} %" for share in shares))
    result.expect(0 < first <= RAMP_STEP * 100 + 1, f"the first share after the return was {first} %")
    result.expect(len(shares) >= 4, f"the share rose in only {len(shares)} steps")
    return result


async def gateway_killed(runner: DemoRunner) -> StepResult:
    """Kill eu-gw-1 but not its agent. Callers use the other gateway, and DNS and peers remove it."""
    return await _run_gateway_loss_step(
        runner, "One of eu's two gateways is killed, and the other takes over.", should_freeze=False
    )


async def gateway_frozen(runner: DemoRunner) -> StepResult:
    """Freeze eu-gw-1. It must be removed even though no connection closes."""
    return await _run_gateway_loss_step(
        runner, "One of eu's two gateways freezes, and the other takes over.", should_freeze=True
    )


async def _run_gateway_loss_step(
    runner: DemoRunner, step_description: str, *, should_freeze: bool
) -> StepResult:
    gateway = _eu(runner).gateways[0]
    step = await runner.begin(step_description)
    runner.mark_fault(step, gateway.address)
    if should_freeze:
        runner.freeze(gateway.name)
    else:
        await runner.lab.processes.kill(gateway.name)

    async def has_left_plan() -> bool:
        plan: dict[str, Any] = await runner.api_get("plan")
        cluster_plan = plan["services"]["shop/web"]["clusters"]["eu"]
        return gateway.name not in (
            *cluster_plan.get("public_gateways", ()),
            *cluster_plan.get("ingress_gateways", ()),
        )

    await runner.until("eu-gw-1 leaves the plan", has_left_plan)
    await runner.collect_samples(3)
    await gateway_restored(runner)
    keys = ("clusters/eu/services/shop/web", "ledger/eu")
    return runner.finish(
        step,
        ExpectedFaultEffects(
            etcd_key_prefixes=keys, removed_addresses={gateway.address}, vacated_clusters=None
        ),
    )


async def gateway_restored(runner: DemoRunner) -> None:
    """Restart or resume eu-gw-1."""
    gateway = _eu(runner).gateways[0]
    if runner.lab.processes.pid(gateway.name) is None:
        await runner.lab.start_gateway(_eu(runner), gateway)
    runner.thaw(gateway.name)
    await runner.until("steady state", runner.steady)


async def agent_stopped(runner: DemoRunner) -> StepResult:
    """Kill eu's agent. Its last report stays in effect, traffic stays put, and the status explains why."""
    step = await runner.begin("eu's agent is killed, and a lost heartbeat alone moves no traffic.")
    before = await runner.weights("shop/web", "cluster:eu")
    runner.mark_fault(step)
    await runner.lab.processes.kill("agent-eu")
    await runner.until("eu is STALE", lambda: has_liveness(runner, "eu", "STALE"))
    step.result.detect_ms = round((time.monotonic() - step.fault_at) * 1000, 1)
    await runner.collect_samples(4)
    after = await runner.weights("shop/web", "cluster:eu")
    row = next(row for row in (await runner.api_get("status"))["clusters"] if row["name"] == "eu")
    await agent_restarted(runner)
    result = runner.finish(step)
    result.notes.append(f"status: eu {row['liveness']}: {row['why']}")
    result.expect(
        before == after == {"eu": 100}, f"a lost heartbeat alone moved traffic: {before} to {after}"
    )
    result.expect(row["liveness"] == "STALE", f"eu is {row['liveness']}, not STALE")
    return result


async def agent_restarted(runner: DemoRunner) -> None:
    if runner.lab.processes.pid("agent-eu") is None:
        await runner.lab.start_agent(_eu(runner))
    await runner.until("steady state", runner.steady)


async def etcd_leader_killed(runner: DemoRunner) -> StepResult:
    """etcd elects a new leader, and routing does not change."""
    step = await runner.begin("etcd's leader is killed, and routing does not change.")
    leader = await runner.lab.etcd_leader()
    plan_digest = (await runner.api_get("status"))["digests"]["plan"]
    runner.mark_fault(step)
    await runner.lab.processes.kill(leader)
    await runner.collect_samples(6)
    await runner.lab.start_etcd(leader)
    await runner.until("steady state", runner.steady)
    plan_digests = {
        event.payload["digests"]["plan"]
        for event in runner.observations.manager_events
        if event.observed_at >= step.fault_at
    }
    result = runner.finish(step)
    result.notes.append(f"{leader} was the leader")
    result.expect(plan_digests <= {plan_digest}, f"the plan changed: {plan_digests}")
    return result


async def etcd_stopped(runner: DemoRunner) -> StepResult:
    """All of etcd is down. Meanwhile eu's backends move to new addresses and its gateways restart in turn."""
    step = await runner.begin(
        "All of etcd is killed, and eu keeps serving while its backends move and its gateways restart."
    )
    eu = _eu(runner)
    runner.mark_fault(step, *(gateway.address for gateway in eu.gateways))
    await runner.lab.processes.kill(*(member.name for member in runner.lab.topology.etcd_members))
    await runner.until("managers notice", lambda: etcd_connected(runner, expect_connected=False))
    await runner.lab.replace_backends(eu, use_replacement_backends=True)
    new_addresses = {address for backend in eu.replacement_backends for address in backend.addresses}
    await runner.until("eu serves from the new addresses", lambda: served_by(runner, new_addresses))
    await runner.lab.processes.kill(*(backend.name for backend in eu.backends))
    for gateway in eu.gateways:
        await runner.lab.processes.stop(gateway.name)
        since = time.monotonic()
        await runner.lab.start_gateway(eu, gateway)
        has_responded = partial(answered_by, runner, gateway.address, since)
        await runner.until(f"{gateway.name} serves again", has_responded)
    await runner.collect_samples(2)
    result = runner.finish(step)
    served = {
        request.endpoint
        for request in runner.observations.between(time.monotonic() - 2, time.monotonic())
        if is_successful_web_call(request, "eu")
    }
    result.expect(
        bool(served) and served <= new_addresses, f"eu was served by {sorted(served)}, not the new addresses"
    )
    return result


async def etcd_back(runner: DemoRunner) -> StepResult:
    """Restart etcd. No data is lost, and agents report the changes made during the outage."""
    before: dict[str, Any] = await runner.api_get("documents")
    step = await runner.begin("etcd restarts, and no data is lost.")
    if runner.lab.names(role="etcd"):
        raise StepFailed("etcd is running; run etcd-stopped before this step")
    runner.mark_fault(step)
    for member in runner.lab.topology.etcd_members:
        await runner.lab.start_etcd(member.name)
    steady_s = await runner.until("steady state", runner.steady)
    await runner.collect_samples(3)
    result = runner.finish(step)
    result.notes.append(f"steady after {steady_s:.1f} s")
    result.expect(
        before == await runner.api_get("documents"), "the resources differ from those before the outage"
    )
    result.expect(not (await runner.api_get("status"))["held"], "a bulk deletion is pending")
    return result


async def managers_killed(runner: DemoRunner) -> StepResult:
    """Kill one manager, then both. Gateways and DNS keep serving, and both restart with the same plan."""
    step = await runner.begin(
        "Both managers are killed, and the gateways and DNS keep serving until they restart."
    )
    first, second = (manager.name for manager in runner.lab.topology.managers)
    runner.mark_fault(step)
    await runner.lab.processes.kill(first)
    await runner.collect_samples(2)
    await runner.lab.processes.kill(second)
    await runner.collect_samples(4)
    for name in (first, second):
        await runner.lab.start_manager(name)
    await runner.until("steady state", runner.steady)
    result = runner.finish(step)
    statuses = await runner.statuses()
    plan_digests = {status["digests"]["plan"] for status in statuses}
    result.notes.append(
        f"plan digest on {len(statuses)} managers and DNS nodes: {', '.join(sorted(plan_digests))}"
    )
    result.expect(len(plan_digests) == 1 and len(statuses) == 4, f"digests differ: {plan_digests}")
    return result


async def cluster_killed(runner: DemoRunner) -> StepResult:
    """Kill every process in eu. A witness quorum removes it from DNS and the gateways."""
    step = await runner.begin("Every process in eu is killed, and the other sites vote it out of rotation.")
    runner.lab.pause_callers("eu", paused=True)  # They would die with their cluster.
    runner.mark_fault(step, *gateway_addresses(runner, "eu"))
    runner.lost_processes = await runner.lab.kill_site("eu")
    await runner.until("eu is LOST", lambda: has_liveness(runner, "eu", "LOST"))
    removed_at = time.monotonic()
    await runner.until_dns_omits("eu", gateway_addresses(runner, "eu"))
    await runner.collect_samples(max(0.0, removed_at + DNS_CACHE_S - time.monotonic()))
    await runner.until_recorded(
        "requests after the failover", lambda records: len(records) >= 2 * RECENT_REQUESTS
    )
    result = runner.finish(
        step,
        ExpectedFaultEffects(
            etcd_key_prefixes=("ledger/eu",),
            removed_addresses=gateway_addresses(runner, "eu"),
            vacated_clusters=None,
            is_fault_report=withdraws_public_listener,
            dns_may_act_first=True,
        ),
        may_fail=lambda request: request.at < removed_at + DNS_CACHE_S,
    )
    result.notes.append(f"removed by witness quorum after {removed_at - step.fault_at:.1f} s")
    result.notes.append(
        f"requests may fail until {DNS_CACHE_S:.0f} s after that, when cached DNS answers have expired"
    )
    return result


async def cluster_back(runner: DemoRunner) -> StepResult:
    """Restart every process in eu and wait for its traffic to ramp up."""
    step = await runner.begin("eu restarts, passes its health checks and gets its traffic back.")
    if not runner.lost_processes:
        raise StepFailed("eu is running; run cluster-killed before this step")
    eu = _eu(runner)
    processes = runner.lab.processes
    runner.mark_fault(step, *gateway_addresses(runner, "eu"))
    lost = runner.lost_processes
    runner.lost_processes = []
    backends = [name for name in lost if processes.specs[name].role == "backend"]
    for name in backends:
        await processes.restart(name)
    # An agent that finds no backend yet would report another failure, and flap damping would count it.
    for name in backends:
        await runner.until(f"{name} listens", partial(runner.lab.backend_listens, name))
    for name in lost:
        if name not in backends:
            await processes.restart(name)
    for gateway in eu.gateways:
        await runner.until(f"{gateway.name} serves", partial(runner.lab.gateway_serves, gateway))
    runner.lab.pause_callers("eu", paused=False)
    await runner.until("steady state", runner.steady)
    steady_s = time.monotonic() - step.fault_at
    await runner.until_recorded(
        "eu serves its callers",
        lambda records: any(
            request.cluster == "eu" and is_successful_web_call(request, "eu") for request in records
        ),
    )
    # Clients that were sent to eu before its removal may still be waiting when this step begins.
    result = runner.finish(step, may_fail=lambda request: request.at < step.started_at)
    result.notes.append(f"steady after {steady_s:.1f} s")
    return result


async def drained(runner: DemoRunner) -> StepResult:
    """Drain us gradually. Requests from a client with a stale DNS answer are forwarded."""
    step = await runner.begin(
        "An operator drains us, and its traffic leaves in steps without a failed request."
    )
    runner.mark_fault(step)
    async with runner.api() as api:
        body = {"cluster": "us", "action": "drain", "reason": "demo", "step": RAMP_STEP, "every_s": 2.0}
        await api.post("overrides", body)
    shares = await watch_share(runner, "shop/web", "cluster:us", "us", lambda share: share == 0)
    await runner.until("every manager and DNS node has the plan", runner.settled)
    await runner.until_recorded("us serves no request", is_us_cluster_idle)
    drained_at = time.monotonic()
    await runner.expect_dns_shares(step)
    await runner.expect_shares(step, drained_at)
    pinned = [
        request
        for request in runner.observations.between(drained_at, time.monotonic())
        if request.kind == "pinned"
    ]
    forwarded = [request for request in pinned if request.cluster not in ("us", "")]
    await undrained(runner)
    expected_effects = ExpectedFaultEffects(
        etcd_key_prefixes=("overrides/",),
        removed_addresses=gateway_addresses(runner, "us"),
        source_cluster="us",
        vacated_clusters=("us",),
        moves_gradually=True,
    )
    result = runner.finish(step, expected_effects)
    result.notes.append("us's share fell " + " -> ".join(f"{share} %" for share in shares))
    result.notes.append(
        f"client with a stale DNS answer: {len(forwarded)} of {len(pinned)} requests forwarded"
    )
    result.expect(shares == sorted(shares, reverse=True), "us's share rose during the drain")
    result.expect(any(0 < share < 100 for share in shares), "us's share fell in one step")
    result.expect(bool(pinned) and len(forwarded) == len(pinned), "the pinned client wasn't forwarded")
    return result


async def undrained(runner: DemoRunner) -> None:
    """Remove the drain and wait until us is back."""
    async with runner.api() as api:
        if any(row["cluster"] == "us" for row in await api.get("overrides")):
            await api.delete("overrides", {"cluster": "us", "reason": "demo"})
    await runner.until("steady state", runner.steady)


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
    DemoStep(name="takeover", run=takeover, is_etcd_healthy=False, is_repeatable=False),
    DemoStep(name="recovery", run=recovery, is_etcd_healthy=False, is_repeatable=False),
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
