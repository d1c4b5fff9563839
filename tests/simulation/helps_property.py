# SPDX-License-Identifier: Apache-2.0
"""The property that gtm gets near the ideal router in time, and when it applies."""

from tests.simulation import limits
from tests.simulation.scenario import CONTROL_FAILURES, GRAY_FAILURES, OUTAGES, SHARED_FAILURES
from tests.simulation.truth import allowed_clusters, faults_of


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
        if not faults:
            continue
        reaction_s = limits.reaction_s(scenario, run.usual_load, faults) + _hang_s(scenario, faults, now_s)
        if now_s < since_s + reaction_s + _retry_s(run, faults, now_s):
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


def _hang_s(scenario, faults, now_s):
    """Return how long requests must wait until a hang differs from another cluster's slowdown."""
    hanging = {fault.cluster for fault in faults if fault.kind == "hang"}
    latency_ms = {site.name: site.latency_ms for site in scenario.sites}
    peers_ms = [
        slow.slowdown * latency_ms[slow.cluster]
        for slow in scenario.incidents_of({"slow", "cold-cache"})
        if hanging and slow.is_active(now_s) and slow.cluster not in hanging
    ]
    return limits.HANG_FACTOR * max(peers_ms, default=0) / 1000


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
    in_rotation = set(scenario.names) - conditions.forbidden - conditions.drained
    receivers = {name for name in in_rotation - faulty if not _is_returning(run, name, now_s, faults)}
    guesses_capacity = not scenario.declares_capacity and all(fault.kind in GRAY_FAILURES for fault in faults)
    overloaded = _overloaded_by_weights(scenario, in_rotation - faulty) if guesses_capacity else set()
    # Panic mode and `maxImpaired` stop moves once most clusters are bad.
    if len(faulty | overloaded) > max(1, len(in_rotation) / 2):
        return []
    # A residency rule limits the clusters that can share the load of a region's faulty cluster.
    groups = [in_rotation] + [
        in_rotation.intersection(allowed_clusters(scenario, site.region, conditions.forbidden))
        for site in scenario.sites
        if site.name in faulty
    ]
    for sharing in groups:
        if guesses_capacity and len(sharing) > limits.LOAD_GROWTH * len(receivers & sharing):
            return []
    for region in scenario.regions:
        allowed = receivers.intersection(allowed_clusters(scenario, region, conditions.forbidden))
        if 0.8 * sum(site.capacity for site in scenario.sites if site.name in allowed) < 1:
            return []
    return faults


def _overloaded_by_weights(scenario, clusters):
    """Return the clusters to which the service's own weights give more than their capacity."""
    sites = [site for site in scenario.sites if site.name in clusters]
    total_weight = sum(site.weight for site in sites)
    return {site.name for site in sites if site.weight > site.capacity * total_weight}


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
