# SPDX-License-Identifier: Apache-2.0
"""The property that gtm fails no more requests than frozen routing, and its exceptions."""

from dataclasses import replace

from tests.simulation import limits
from tests.simulation.scenario import GRAY_FAILURES, OUTAGES
from tests.simulation.truth import allowed_clusters


def never_worse(run):
    """gtm fails no more requests than frozen routing. The rollouts property covers a bad canary."""
    scenario = run.scenario
    if scenario.has_faulty_version:
        return
    excess, worse_s = 0.0, []
    trial_s = {*_capacity_trials(run), *_standby_trials(run), *_repeated_standby_trials(run)}
    for now_s, tick in enumerate(run.ticks):
        difference = tick.gtm.failed - tick.frozen.failed
        if difference > 1e-6:
            if now_s in trial_s or _was_unforeseeable(run, now_s) or _only_forwards(scenario, tick):
                continue
            if _skipped_ramp(scenario, now_s) or _still_fails_open(scenario, now_s) or _only_obeys(tick):
                continue
            if _only_caches_differ(run, now_s) or _only_alerts(scenario, tick, now_s):
                continue
            worse_s.append(now_s)
        excess += difference
    margin = limits.EXCESS_REQUESTS + limits.EXCESS_SHARE * scenario.rate * len(worse_s)
    if excess > margin:
        yield worse_s[0], f"gtm failed {excess:.0f} more requests than frozen routing (margin {margin:.0f})"


def _only_obeys(tick):
    """Return whether the policy forces these failures. Frozen routing may only obey an edit later."""
    return bool(tick.conditions.forbidden) and tick.gtm.failed <= tick.ideal_failed + 1e-6


def _only_caches_differ(run, now_s):
    """Return whether both routers have the same routes during an edit, and only the caches differ."""
    scenario, tick = run.scenario, run.ticks[now_s]
    cache_s = limits.cache_s(scenario)
    if any(edit.end_s <= now_s < edit.end_s + cache_s for edit in scenario.incidents_of({"forbid"})):
        return tick.routes == tick.normal
    is_draining = any(drain.is_active(now_s) for drain in scenario.incidents_of({"drain"}))
    recent = run.ticks[max(0, now_s - scenario.ttl_s[0]) : now_s + 1]
    return is_draining and all(_without_ttls(past.routes) == _without_ttls(past.normal) for past in recent)


def _without_ttls(routes):
    return routes._replace(answers={query: answer.shares for query, answer in routes.answers.items()})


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
                hidden_s = _hidden_s(run.scenario, fault, now_s)
                # In a running trial, the first report also has the good requests from before the fault.
                report_count = 2 if run.ticks[fault.start_s - 1].gtm.load[fault.cluster] else 1
                yield from range(now_s, now_s + hidden_s + report_count * limits.STANDBY_TRIAL_S)
                break


def _repeated_standby_trials(run):
    """Yield the seconds of small, infrequent trials. Only requests can show that an idle cluster works."""
    max_rps = limits.RETRIAL_RATE + run.scenario.rate / 100  # weights are whole percentages
    for fault in run.scenario.incidents_of(GRAY_FAILURES):
        if run.usual_load[fault.cluster]:
            continue
        loads = [tick.gtm.load[fault.cluster] for tick in run.ticks[: fault.end_s]]
        starts_s = [at_s for at_s in range(fault.start_s, len(loads)) if loads[at_s] and not loads[at_s - 1]]
        for number, start_s in enumerate(starts_s):
            if start_s >= starts_s[0] + (number - 1) * limits.RETRIAL_EVERY_S:
                trial_s = range(start_s, min(len(loads), start_s + limits.RETRIAL_S))
                yield from (at_s for at_s in trial_s if loads[at_s] <= max_rps)


def _hidden_s(scenario, fault, now_s):
    """Return the time until a gateway can count a failed request. A slow cluster sends its errors late."""
    if fault.kind == "hang":
        return limits.UNANSWERED_S
    slowdowns = [
        slow.slowdown
        for slow in scenario.incidents_of({"slow", "slow-dependency"})
        if slow.is_active(now_s) and slow.cluster in {"", fault.cluster} and fault.kind == "5xx"
    ]
    latency_ms = next(site.latency_ms for site in scenario.sites if site.name == fault.cluster)
    return int(latency_ms * max(slowdowns, default=0) / 1000)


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
                end_s = since_s + limits.overload_reaction_s(scenario)
                blind_until_s = _blind_until_s(scenario, tick, since_s, end_s)
                if blind_until_s is None:
                    yield from range(since_s, end_s)
                    break
                if now_s < blind_until_s + limits.overload_reaction_s(scenario):
                    yield now_s


def _blind_until_s(scenario, tick, start_s, end_s):
    """Return the end of a loss that hides an overload: of its cluster's agent, the managers or etcd."""
    overloaded = {
        site.name for site in scenario.sites if tick.gtm.load[site.name] > site.capacity * scenario.rate
    }
    losses = scenario.incidents_of({"managers-lost", "etcd-lost"})
    losses += [loss for loss in scenario.incidents_of({"agent-lost"}) if loss.cluster in overloaded]
    return max((loss.end_s for loss in losses if loss.start_s < end_s and start_s < loss.end_s), default=None)


def _was_unforeseeable(run, now_s):
    """Return whether a justified move can explain a loss at this second.

    Either a recovered cluster may still be waiting for its share, or a second fault has just hit the cluster
    that took the traffic.
    """
    scenario = replace(run.scenario, incidents=(*run.scenario.incidents, *run.untested_bad_callers()))
    faults = [fault for fault in scenario.incidents_of(OUTAGES | GRAY_FAILURES) if fault.start_s <= now_s]
    for fault in faults:
        load = run.usual_load[fault.cluster]
        return_s = limits.return_s(scenario, fault.cluster, load) + limits.cache_s(scenario)
        recovers_s = fault.start_s + fault.period_s if fault.kind == "flapping" else fault.end_s
        returned_s = _return_start_s(scenario, fault, return_s) + return_s
        if min(recovers_s, fault.end_s) <= now_s < returned_s and fault.kind != "fast-4xx":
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
        # A shared failure starts a comparison with an idle cluster.
        follows_another |= (
            scenario.gray_action == "shift"
            and not load
            and any(
                shared.start_s <= fault.start_s < shared.end_s + limits.settling_s(scenario)
                for shared in scenario.incidents_of({"dependency", "slow-dependency", "bad-caller"})
            )
        )
        if follows_another and now_s < fault.start_s + limits.reaction_s(scenario, run.usual_load, [fault]):
            return True
    return False


def _return_start_s(scenario, fault, return_s):
    """gtm cannot see a recovery without the agent, the managers, etcd or its only checker."""
    start_s, kinds = fault.end_s, {"agent-lost", "managers-lost", "etcd-lost"}
    if scenario.mode == "standalone":
        kinds |= {"checker-network", "restart"}
    for loss in scenario.incidents_of(kinds):
        if fault.start_s < loss.start_s < start_s + return_s:
            start_s = max(start_s, loss.end_s)
    return start_s
