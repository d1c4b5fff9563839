# SPDX-License-Identifier: Apache-2.0
"""The properties of a run. They compare what clients saw with the scenario's truth, and ask gtm nothing.

Each check yields the second and a description of its violations. `tests.simulation.limits` has the numbers.
"""

from typing import NamedTuple

from tests.simulation import limits
from tests.simulation.incident_property import incidents
from tests.simulation.scenario import CONTROL_FAILURES, GRAY_FAILURES, OUTAGES, SHARED_FAILURES
from tests.simulation.truth import allowed_clusters, faults_of


class Violation(NamedTuple):
    name: str
    at_s: int
    message: str

    def __str__(self):
        return f"{self.name} at {self.at_s} s: {self.message}"


def violations(run):
    """Return the first violation of each property."""
    firsts = ((name, next(check(run), None)) for name, check in PROPERTIES.items())
    return [Violation(name, *first) for name, first in firsts if first]


def never_worse(run):
    """gtm fails no more requests than frozen routing. The rollouts property covers a bad canary."""
    scenario = run.scenario
    if scenario.has_faulty_version:
        return
    excess, worse_s, trial_s = 0.0, [], {*_capacity_trials(run), *_standby_trials(run)}
    for now_s, tick in enumerate(run.ticks):
        difference = tick.gtm.failed - tick.frozen.failed
        if difference > 1e-6:
            if now_s in trial_s or _was_unforeseeable(run, now_s) or _only_forwards(scenario, tick):
                continue
            if _skipped_ramp(scenario, now_s) or _still_fails_open(scenario, now_s) or _only_obeys(tick):
                continue
            if _only_caches_differ(scenario, tick, now_s) or _only_alerts(scenario, tick, now_s):
                continue
            worse_s.append(now_s)
        excess += difference
    margin = limits.EXCESS_REQUESTS + limits.EXCESS_SHARE * scenario.rate * len(worse_s)
    if excess > margin:
        yield worse_s[0], f"gtm failed {excess:.0f} more requests than frozen routing (margin {margin:.0f})"


def _only_obeys(tick):
    """Return whether the policy forces these failures. Frozen routing may only obey an edit later."""
    return bool(tick.conditions.forbidden) and tick.gtm.failed <= tick.ideal_failed + 1e-6


def _only_caches_differ(scenario, tick, now_s):
    """Return whether both routers have the same routes after an edit, and resolvers cache older ones."""
    return tick.routes == tick.normal and any(
        edit.end_s <= now_s < edit.end_s + limits.cache_s(scenario)
        for edit in scenario.incidents_of({"forbid"})
    )


def _only_alerts(scenario, tick, now_s):
    """Return whether an outage moves traffic to a cluster whose gray failure gtm may only report."""
    outages, gray_failures = (
        {fault.cluster for fault in scenario.incidents_of(kinds) if fault.is_active(now_s)}
        for kinds in (OUTAGES, GRAY_FAILURES)
    )
    has_moved = any(tick.gtm.load[name] > tick.frozen.load[name] for name in gray_failures - outages)
    return scenario.gray_action == "alert" and bool(outages) and has_moved


def _only_forwards(scenario, tick):
    """Return whether DNS clients reach a gateway whose region's residency rule excludes its own cluster."""
    return scenario.has_agents and any(
        site.name not in allowed_clusters(scenario, site.region, frozenset())
        and any(tick.gtm.offered.get(site.name, {}).get(region, 0) > 1e-6 for region in scenario.regions)
        for site in scenario.sites
    )


def _skipped_ramp(scenario, now_s):
    """Return whether an operator has just returned a cluster while all checks failed, so it had no ramp."""
    return any(
        outage.is_active(drain.end_s)
        and drain.end_s <= now_s < drain.end_s + limits.ramp_s(scenario) + limits.cache_s(scenario)
        for drain in scenario.incidents_of({"drain", "forbid"})
        for outage in scenario.incidents_of({"checker-network", "all-down"})
    )


def _still_fails_open(scenario, now_s):
    """Return whether all backends have just recovered, and clients still follow the routes of the outage."""
    cached_s = scenario.ttl_s[0] if scenario.public_share else 0
    return any(
        outage.end_s <= now_s < outage.end_s + limits.PROPAGATION_S + cached_s
        for outage in scenario.incidents_of({"all-down"})
    )


def _standby_trials(run):
    """Yield the seconds in which an idle cluster's gray failure first shows, in the requests of a trial."""
    for fault in run.scenario.incidents_of(GRAY_FAILURES):
        if run.usual_load[fault.cluster]:
            continue
        for now_s, tick in enumerate(run.ticks[fault.start_s : fault.end_s], start=fault.start_s):
            if tick.gtm.load[fault.cluster] and tick.gtm.failed > tick.frozen.failed + 1e-6:
                hidden_s = limits.UNANSWERED_S if fault.kind == "hang" else 0
                yield from range(now_s, now_s + hidden_s + limits.STANDBY_TRIAL_S)
                break


def _capacity_trials(run):
    """Yield the seconds in which gtm learns an undeclared capacity, from a shift's first overload on.

    An overload that ends before its queue is full looks like a brief slowdown, and shows no capacity.
    """
    scenario = run.scenario
    if scenario.declares_capacity or not scenario.can_overload:
        return
    for fault in scenario.incidents_of(GRAY_FAILURES):
        since_s = None
        for now_s, tick in enumerate(run.ticks[fault.start_s : fault.end_s], start=fault.start_s):
            if not any(tick.gtm.load[site.name] > site.capacity * scenario.rate for site in scenario.sites):
                since_s = None
                continue
            since_s = since_s or now_s
            if tick.gtm.failed > tick.frozen.failed + 1e-6:
                yield from range(since_s, since_s + limits.overload_reaction_s(scenario))
                break


def _was_unforeseeable(run, now_s):
    """Return whether a justified move can explain a loss at this second.

    Either a recovered cluster may still be waiting for its share, or a second fault has just hit the cluster
    that took the traffic.
    """
    scenario = run.scenario
    faults = [fault for fault in scenario.incidents_of(OUTAGES | GRAY_FAILURES) if fault.start_s <= now_s]
    for fault in faults:
        load = run.usual_load[fault.cluster]
        return_s = limits.return_s(scenario, fault.cluster, load) + limits.cache_s(scenario)
        recovers_s = fault.start_s + fault.period_s if fault.kind == "flapping" else fault.end_s
        if min(recovers_s, fault.end_s) <= now_s < fault.end_s + return_s and fault.kind != "fast-4xx":
            return True
        follows_another = any(
            other.cluster != fault.cluster and other.start_s <= fault.start_s for other in faults
        )
        # Checks can see a short outage of all clusters in only some of them.
        follows_another |= any(
            outage.start_s <= fault.start_s < outage.end_s + limits.rise_s(scenario)
            for outage in scenario.incidents_of({"all-down"})
            if outage.duration_s < limits.detection_s(scenario)
        )
        if follows_another and now_s < fault.start_s + _reaction_s(run, [fault]):
            return True
    return False


def _reaction_s(run, faults):
    """Return the time from the start of these faults until their traffic has moved."""
    scenario, times = run.scenario, [limits.detection_s(run.scenario)]
    faulty = {fault.cluster for fault in faults}
    peer_loads = [load for name, load in run.usual_load.items() if name not in faulty]
    loads = [run.usual_load[fault.cluster] for fault in faults if fault.kind in GRAY_FAILURES]
    times += [limits.gray_detection_s(scenario, load, peer_loads) for load in loads]
    return max(times) + limits.cache_s(scenario)


def helps(run):
    """While a move is permitted and there is room, gtm gets near the ideal router in time."""
    scenario, previous, since_s, late_s = run.scenario, None, 0, 0
    if scenario.has_faulty_version:
        return
    for now_s, tick in enumerate(run.ticks):
        faults = _faults_to_avoid(run, now_s)
        # A cluster that has been taken out gets no requests, so gtm must see its fault again.
        removed = tick.conditions.drained | tick.conditions.forbidden | _out_after_outage(run, faults, now_s)
        situation = faults, removed.intersection(fault.cluster for fault in faults)
        if situation != previous:
            previous, since_s, late_s = situation, now_s, 0
        if not faults or now_s < since_s + _reaction_s(run, faults) + _retry_s(run, faults, now_s):
            continue
        if faults[0].kind == "slow":
            what, remaining, avoidable = "slow", tick.gtm.slow, tick.frozen.slow
        else:
            remaining, avoidable = tick.gtm.failed - tick.ideal_failed, tick.frozen.failed - tick.ideal_failed
            what = "failed"
        trickles = sum(2 * limits.TRICKLE_RATE for fault in faults if fault.kind in GRAY_FAILURES)
        margin = limits.RESIDUAL_SHARE * max(0.0, avoidable) + limits.EXCESS_SHARE * scenario.rate + trickles
        late_s += remaining > margin
        if late_s >= limits.LASTING_S:
            rates = f"{remaining:.1f} {what} requests/s (frozen {avoidable:.1f}, margin {margin:.1f})"
            yield now_s, f"{rates}, {now_s - since_s} s after a move became possible"


def _out_after_outage(run, faults, now_s):
    """Return the clusters with a gray failure that have had no requests since an outage of their own."""
    impaired = {fault.cluster for fault in faults if fault.kind in GRAY_FAILURES}
    outages = run.scenario.incidents_of(OUTAGES) if impaired else ()
    failed = impaired.intersection(outage.cluster for outage in outages if outage.start_s <= now_s)
    return {cluster for cluster in failed if not run.ticks[now_s].gtm.load[cluster]}


def _retry_s(run, faults, now_s):
    """Return the wait of a shift that passing failures of its receivers may have undone."""
    if any(_receiver_seemed_overloaded(run, fault, now_s) for fault in faults):
        return limits.OVERLOAD_WAIT_S
    scenario = run.scenario
    for fault in faults:
        interruptions = [
            other
            for other in scenario.incidents_of(GRAY_FAILURES | SHARED_FAILURES)
            if other.cluster != fault.cluster and fault.start_s < other.start_s and other.end_s <= now_s
        ]
        if fault.kind in GRAY_FAILURES and len(interruptions) > 1:
            return limits.SECOND_UNDO_WAIT_S
    return 0


def _receiver_seemed_overloaded(run, fault, now_s):
    """Return whether all receivers of this fault's shift turned slow and failing, and so undid it."""
    scenario = run.scenario
    for at_s in {other.start_s for other in scenario.incidents_of(GRAY_FAILURES | {"dependency"})}:
        if fault.kind not in GRAY_FAILURES or not fault.start_s < at_s <= now_s:
            continue
        tick = run.ticks[at_s]
        recent = run.ticks[max(fault.start_s, at_s - limits.OVERLOAD_WINDOW_S) : at_s]
        has_stepped = any(
            past.gtm.load[fault.cluster] > 1.1 * tick.gtm.load[fault.cluster] for past in recent
        )
        receivers = [name for name in scenario.names if tick.gtm.load[name] > 1.1 * tick.frozen.load[name]]
        following = run.ticks[at_s : at_s + limits.OVERLOAD_WINDOW_S]
        was_undone = any(
            later.gtm.load[fault.cluster] > 1.1 * tick.gtm.load[fault.cluster] for later in following
        )
        if (
            has_stepped
            and was_undone
            and receivers
            and all(_is_slow_and_failing(scenario, name, at_s) for name in receivers)
        ):
            return True
    return False


def _is_slow_and_failing(scenario, cluster, now_s):
    """A hang is both, if its requests time out."""
    faults = [*faults_of(scenario, cluster), *scenario.incidents_of({"dependency"})]
    active = [fault for fault in faults if fault.is_active(now_s)]
    kinds = {fault.kind for fault in active if fault.fraction >= limits.MEASURABLE_FRACTION}
    is_slow = not kinds.isdisjoint({"slow", "cold-cache", "hang"})
    times_out = "hang" in kinds and scenario.request_timeout_s is not None
    return is_slow and (times_out or not kinds.isdisjoint({"5xx", "fast-5xx", "one-url", "dependency"}))


def _faults_to_avoid(run, now_s):
    """Return the active faults if gtm must move traffic away from all of them. Failures outrank slowness."""
    scenario = run.scenario
    active = [incident for incident in scenario.incidents if incident.is_active(now_s)]
    if any(incident.kind in SHARED_FAILURES | CONTROL_FAILURES for incident in active):
        return []
    faults = [incident for incident in active if incident.kind in OUTAGES | GRAY_FAILURES]
    if _peer_seems_to_hang(scenario, faults):
        return []
    faults = [fault for fault in faults if fault.kind not in {"slow", "cold-cache"}] or faults
    if not faults or not all(_permits_move(run, fault) for fault in faults):
        return []
    faulty, conditions = {fault.cluster for fault in faults}, run.ticks[now_s].conditions
    # Panic mode and `maxImpaired` stop moves once most clusters are bad.
    in_rotation = set(scenario.names) - conditions.forbidden - conditions.drained
    if len(faulty) > max(1, len(in_rotation) / 2):
        return []
    receivers = {name for name in in_rotation - faulty if not _is_returning(run, name, now_s, faults)}
    guesses_capacity = not scenario.declares_capacity and all(fault.kind in GRAY_FAILURES for fault in faults)
    if guesses_capacity and len(in_rotation) > limits.LOAD_GROWTH * len(receivers):
        return []
    for region in scenario.regions:
        allowed = receivers.intersection(allowed_clusters(scenario, region, conditions.forbidden))
        if 0.8 * sum(site.capacity for site in scenario.sites if site.name in allowed) < 1:
            return []
    return faults


def _peer_seems_to_hang(scenario, faults):
    """Return whether one cluster has a gray failure while another is too slow to be told from a hang."""
    latency_ms = {site.name: site.latency_ms for site in scenario.sites}
    return any(
        other.kind in GRAY_FAILURES and other.cluster != slow.cluster
        for slow in faults
        if slow.kind in {"slow", "cold-cache"} and slow.slowdown * latency_ms[slow.cluster] >= limits.HANG_MS
        for other in faults
    )


def _permits_move(run, fault):
    """Callers can cause a 4xx, so it needs no move. Flapping and cold caches have no steady state."""
    scenario = run.scenario
    if fault.kind in {"flapping", "fast-4xx", "cold-cache"}:
        return False
    if fault.kind in OUTAGES:
        return True
    if scenario.gray_action != "shift" or run.usual_load[fault.cluster] < limits.MEASURABLE_RATE:
        return False
    if fault.kind == "slow":
        latency_ms = {site.name: site.latency_ms for site in scenario.sites}
        # Twice the default limits: three times the others' latency, and 50 ms.
        return fault.slowdown * latency_ms[fault.cluster] >= 2 * max(3 * max(latency_ms.values()), 50)
    return fault.fraction >= limits.MEASURABLE_FRACTION


def _is_returning(run, cluster, now_s, faults_to_avoid):
    scenario = run.scenario
    return_s = limits.return_s(scenario, cluster, run.usual_load[cluster])
    # A slow cluster still serves its requests, so it can relieve one that fails them.
    harmless_kinds = set() if faults_to_avoid[0].kind == "slow" else {"slow", "cold-cache"}
    faults = [fault for fault in faults_of(scenario, cluster) if fault.kind not in harmless_kinds]
    drains = [item for item in scenario.incidents_of({"drain", "forbid"}) if item.cluster == cluster]
    return any(fault.start_s <= now_s < fault.end_s + return_s for fault in faults) or any(
        drain.start_s <= now_s < drain.end_s + limits.ramp_s(scenario) for drain in drains
    )


def _had_control_failure(scenario, from_s, to_s):
    return any(
        item.start_s <= to_s and from_s <= item.end_s for item in scenario.incidents_of(CONTROL_FAILURES)
    )


def _changes(run):
    """Yield the seconds at which the routes or the conditions changed, and those 5 s apart."""
    for now_s, tick in enumerate(run.ticks):
        previous = run.ticks[now_s - 1]
        if now_s % 5 == 0 or tick.routes is not previous.routes or tick.conditions is not previous.conditions:
            yield now_s, tick


def policy(run):
    """A forbidden cluster is in no answer and at no priority. An edit needs the control plane."""
    scenario = run.scenario
    regions = {site.name: site.region for site in scenario.sites}
    for now_s, tick in _changes(run):
        forbidden = frozenset(scenario.forbidden) | {
            edit.cluster
            for edit in scenario.incidents_of({"forbid"})
            if edit.start_s + limits.PROPAGATION_S <= now_s < edit.end_s
            and not _had_control_failure(scenario, edit.start_s, now_s)
        }
        for (region, family), answer in tick.routes.answers.items():
            for cluster, _ in answer.shares:
                if cluster not in allowed_clusters(scenario, region, forbidden):
                    yield now_s, f"IPv{family} clients in {region} are sent to the forbidden {cluster}"
        for (gateway, _), levels in tick.routes.priorities.items():
            allowed = allowed_clusters(scenario, regions[gateway], forbidden)
            for cluster in (cluster for level in levels for cluster, _ in level):
                if cluster not in allowed and gateway not in tick.conditions.stopped:
                    yield now_s, f"the gateway in {gateway} has the forbidden {cluster} at a priority"


def fallbacks(run):
    """A gateway that omits a healthy, allowed peer keeps no drained peer, and no unlisted one instead."""
    scenario = run.scenario
    regions = {site.name: site.region for site in scenario.sites}
    for now_s, tick in _changes(run):
        if _had_control_failure(scenario, 0, now_s):
            return
        started = [item for item in scenario.incidents if item.start_s <= now_s and item.kind != "rollout"]
        untouched = [
            name for name in scenario.names if all(item.cluster not in {name, ""} for item in started)
        ]
        drains = scenario.incidents_of({"drain"})
        drained = {item.cluster for item in drains if item.start_s + limits.DRAIN_S < now_s < item.end_s}
        for gateway in untouched if scenario.has_agents else ():
            levels = tick.routes.priorities[gateway, ""]
            kept = [cluster for level in levels[1:] for cluster, _ in level if cluster != gateway]
            present = {gateway, *(cluster for level in levels for cluster, _ in level)}
            allowed = allowed_clusters(scenario, regions[gateway], tick.conditions.forbidden)
            for omitted in (name for name in untouched if name in allowed and name not in present):
                for name in kept:
                    if name in drained or (omitted in scenario.order and name not in scenario.order):
                        state = "drained" if name in drained else "unlisted"
                        yield now_s, f"the gateway in {gateway} keeps the {state} {name} and omits {omitted}"


def answers(run):
    """Each family is answered while an allowed, healthy cluster has it."""
    scenario = run.scenario
    owners = {4: scenario.names, 6: [site.name for site in scenario.sites if site.ipv6]}
    for now_s, tick in _changes(run):
        from_s = max(0, now_s - limits.rise_s(scenario))
        if _had_control_failure(scenario, from_s, now_s):
            continue
        for (region, family), answer in tick.routes.answers.items():
            if answer.shares or (family == 6 and not _needs_ipv6(scenario, tick, region, owners[6])):
                continue
            for name in owners[family]:
                if all(
                    _is_usable(scenario, past, region, name, family) for past in run.ticks[from_s : now_s + 1]
                ):
                    yield now_s, f"IPv{family} clients in {region} get no address, although {name} is healthy"


def _needs_ipv6(scenario, tick, region, owners):
    """If some clusters lack IPv6, only `partialFamily: answer` needs it, and only from clusters in use."""
    serving = {name for name, _ in tick.routes.answers[region, 4].shares}
    return owners == scenario.names or (
        scenario.partial_family == "answer" and not serving.isdisjoint(owners)
    )


def _is_usable(scenario, tick, region, cluster, family):
    conditions = tick.conditions
    is_allowed = cluster in allowed_clusters(scenario, region, conditions.forbidden)
    return is_allowed and cluster not in conditions.drained and conditions.serves(cluster, family)


def starts(run):
    """After `gtm up` starts, a dead address has the shortest TTL, and goes with its first failed check."""
    scenario = run.scenario
    for restart in scenario.incidents_of({"restart"}) if scenario.mode == "standalone" else ():
        for now_s in range(restart.end_s, min(len(run.ticks), restart.end_s + limits.detection_s(scenario))):
            since_start = run.ticks[restart.end_s : now_s + 1]
            if (
                since_start[-1].conditions.stopped - set(scenario.names)
                or since_start[-1].conditions.isolated
            ):
                break
            is_checked = now_s > restart.end_s + limits.CHECK_TIMEOUT_S
            for (region, family), answer in since_start[-1].routes.answers.items():
                has_choice = any(
                    all(_is_usable(scenario, tick, region, name, family) for tick in run.ticks[: now_s + 1])
                    for name in scenario.names
                    if family == 4 or all(site.ipv6 for site in scenario.sites)
                )
                for cluster, _ in answer.shares if has_choice else ():
                    is_dead = not any(tick.conditions.serves(cluster, family) for tick in since_start)
                    if is_dead and (is_checked or answer.ttl_s > scenario.ttl_s[0]):
                        age_s = now_s - restart.end_s
                        yield (
                            now_s,
                            f"the dead {cluster} is answered {age_s} s after a start, TTL {answer.ttl_s} s",
                        )


def heals(run):
    """Routing is normal again in time, and stays so. A failure of all sites together is no failover."""
    deadline_s, since_s = run.heal_deadline_s(), run.normal_since_s()
    if deadline_s < (len(run.ticks) if since_s is None else since_s):
        end_s = run.scenario.last_incident_end_s
        took = f"more than {len(run.ticks) - end_s}" if since_s is None else since_s - end_s
        yield round(deadline_s), f"the return took {took} s (limit {deadline_s - end_s:.0f} s)"


def rollouts(run):
    """A worse version is never promoted, a version that is no worse is never rolled back, and both end."""
    scenario, rollout = run.scenario, run.scenario.rollout
    if rollout is None:
        return
    # Other failures of requests can hide a bad version, or look like one once v1 has no traffic.
    if scenario.incidents_of(GRAY_FAILURES | SHARED_FAILURES) or _has_overload_from_outage(run):
        return
    is_bad = rollout.old == "ok" and rollout.new != "ok"
    if is_bad and rollout.fraction < limits.BAD_VERSION_FRACTION:
        return
    phase = run.ticks[-1].rollout_phase
    at_s = next(now_s for now_s, tick in enumerate(run.ticks) if tick.rollout_phase == phase)
    if phase == ("succeeded" if is_bad else "rolled-back"):
        yield at_s, f"the rollout from v1 ({rollout.old}) to v2 ({rollout.new}) ended as {phase}"
    deadline_s = scenario.last_incident_end_s + limits.rollout_s(scenario)
    # A cluster that waits for its failback may pause a rollout for good.
    must_end = not scenario.incidents_of(OUTAGES)
    if must_end and phase not in {"succeeded", "rolled-back"} and deadline_s < len(run.ticks):
        yield round(deadline_s), f"the rollout from v1 ({rollout.old}) to v2 ({rollout.new}) is still {phase}"


def _has_overload_from_outage(run):
    scenario = run.scenario
    return bool(scenario.incidents_of(OUTAGES)) and any(
        tick.gtm.load[site.name] > site.capacity * scenario.rate
        for tick in run.ticks
        for site in scenario.sites
    )


PROPERTIES = {
    "never-worse": never_worse,
    "helps": helps,
    "policy": policy,
    "fallbacks": fallbacks,
    "answers": answers,
    "starts": starts,
    "heals": heals,
    "rollouts": rollouts,
    "incidents": incidents,
}
