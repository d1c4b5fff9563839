# SPDX-License-Identifier: Apache-2.0
"""The margins and times of the properties. They follow from a service's settings and from gtm's manual.

No number here is read from gtm's code, so a change in gtm cannot move a limit.
"""

import math
from statistics import median_low

from tests.simulation.scenario import GRAY_FAILURES, SHARED_FAILURES
from tests.simulation.truth import faults_of

EXCESS_SHARE, EXCESS_REQUESTS = 0.02, 10
"""Never worse: the margin is this share of the requests while gtm is worse, plus this many requests."""
RESIDUAL_SHARE = 0.15
"""Helps: gtm may keep this share of the avoidable failures, which covers a trickle."""
TRICKLE_SHARE, TRICKLE_RATE = 0.05, 0.5
SHARE_TOLERANCE = 0.03
"""Heals: the part of the traffic that may still go elsewhere. Weights are rounded to whole percentages."""
LASTING_S = 10
"""A late reaction is a violation once it has lasted this long."""
STANDBY_TRIAL_S = 5
"""Never worse: the time for one report from an idle cluster that has just got its first requests."""
RETRIAL_RATE, RETRIAL_S, RETRIAL_EVERY_S = 2, 25, 40
"""Never worse: the rate, the duration and the period of repeated trials of an idle cluster."""
UNANSWERED_S = 4
"""A gateway counts a hung request after this time."""
SECOND_UNDO_WAIT_S = 40
OVERLOAD_WINDOW_S, OVERLOAD_WAIT_S = 60, 600
"""Helps: a receiver that turns slow and failing this soon after a shift may delay the next one this long."""
PROPAGATION_S = 2
CHECK_TIMEOUT_S = 2
DRAIN_S = 50
MEASURABLE_RATE, MEASURABLE_FRACTION = 2, 0.2
"""A gray failure must be detected from this many requests per second and this failing fraction on."""
QUIET_RATE = 5
HANG_MS = 15_000
"""Helps: responses that typically take this long look like hung requests."""
HANG_FACTOR = 3
"""Helps: a request hangs once it has waited this many times as long as a slow peer's typical response."""
LOAD_GROWTH = 2.7
"""Without a declared capacity, a shift may multiply the load of the other clusters by at most this."""
ALERT_SHARE, ALERT_S = 0.05, 60
"""Incidents: one must name a service once more than this share of its requests has failed for this long."""
LONGEST_SAMPLE_S = 330
"""A quiet service's sample covers five minutes, and is reported every 30 s."""
BAD_VERSION_FRACTION = 0.1
_REPORT_S, _GRAY_HOLD_S, _TRIAL_S, _DAMPING_S, _QUEUE_FILL_S = 5, 30, 70, 300, 20


def detection_s(scenario):
    """Three failed checks and one in progress. A dead agent's silence takes 15 s and two more rounds."""
    if scenario.has_agents:
        return 15 + 3 * 2 + PROPAGATION_S
    return 4 * scenario.check_interval_s + CHECK_TIMEOUT_S + PROPAGATION_S


def rise_s(scenario):
    """Five passed gateway checks and a heartbeat, or two passed target checks and one in progress."""
    return (6 * 2 + 5 if scenario.has_agents else 3 * scenario.check_interval_s) + PROPAGATION_S


def ramp_s(scenario):
    step, every_s = scenario.ramp
    return math.ceil(1 / step) * every_s


def cache_s(scenario):
    """The longest TTL, which may be the zone's negative TTL of 30 s."""
    return max(scenario.ttl_s[1], 30) if scenario.public_share else 0


def gray_detection_s(scenario, load, peer_loads):
    """Three reports, a wait of 10 s or 150 requests, and three steps. Idle peers need a trial first.

    The wait lets the peers report the same problem, so it also follows the request rate of a typical peer.
    """
    used = [peer_load for peer_load in peer_loads if peer_load]
    slowest = min(max(load, MEASURABLE_RATE), median_low(used or [math.inf]))
    trial_s = 0 if max(used, default=0) >= MEASURABLE_RATE else _TRIAL_S + cache_s(scenario)
    return 3 * _REPORT_S + max(10, 150 / slowest) + 15 + trial_s


def reaction_s(scenario, usual_load, faults):
    """Return the time from the start of these faults until their traffic has moved."""
    times = [detection_s(scenario)]
    faulty = {fault.cluster for fault in faults}
    peer_loads = [load for name, load in usual_load.items() if name not in faulty]
    loads = [usual_load[fault.cluster] for fault in faults if fault.kind in GRAY_FAILURES]
    times += [gray_detection_s(scenario, load, peer_loads) for load in loads]
    return max(times) + cache_s(scenario)


def caller_test_s(scenario, usual_load, fault):
    """The time to detect a cluster's errors and shift, and then to move 50 of its requests."""
    peer_loads = [load for name, load in usual_load.items() if name != fault.cluster]
    return gray_detection_s(scenario, usual_load[fault.cluster], peer_loads) + 50 / usual_load[fault.cluster]


def gray_return_s(load, *, is_mild=False):
    """The time in which the trickle carries 50 requests, but at least 50 s, and the 30 s hold.

    The end of a mild failure shows only after 100 requests, which a quiet cluster cannot collect sooner.
    """
    requests = 100 if is_mild and load < QUIET_RATE else 50
    trickle = min(max(TRICKLE_SHARE * load, TRICKLE_RATE), load / 2)
    return max(50, requests / trickle if trickle else 0) + _GRAY_HOLD_S


def return_s(scenario, cluster, load):
    """The time from the end of a cluster's last fault to its whole share. `load` is its usual load."""
    faults = faults_of(scenario, cluster)
    if not faults:
        return 0
    if scenario.failback == "manual":
        return math.inf
    wait_s = rise_s(scenario)
    if scenario.gray_action == "shift" and any(fault.kind in GRAY_FAILURES for fault in faults):
        # Each relapse doubles the hold.
        is_mild = any(fault.fraction < MEASURABLE_FRACTION for fault in faults)
        wait_s = gray_return_s(load, is_mild=is_mild) + _GRAY_HOLD_S * (2 ** (len(faults) - 1) - 1)
    if len(faults) > 2 or any(fault.kind == "flapping" for fault in faults):
        wait_s += _DAMPING_S
    return wait_s + ramp_s(scenario) + (0 if scenario.failback == "auto" else scenario.failback)


def settling_s(scenario):
    """The return time if no cluster has a fault of its own. A shared failure may start a standby's trial."""
    may_compare = scenario.gray_action == "shift" and scenario.incidents_of(SHARED_FAILURES)
    return (_TRIAL_S if may_compare else rise_s(scenario)) + ramp_s(scenario)


def overload_s(scenario, usual_load):
    """The extra return time if incidents can overload a cluster, which is then a gray failure of its own."""
    if scenario.gray_action != "shift" or not scenario.incidents or not scenario.can_overload:
        return 0
    delay_s = {"auto": 0, "manual": math.inf}.get(scenario.failback, scenario.failback)
    return gray_return_s(min(usual_load.values())) + delay_s + ramp_s(scenario)


def overload_reaction_s(scenario):
    """The time for a queue to fill, three reports, and the time for 50 requests, but at least 10 s."""
    return math.ceil(_QUEUE_FILL_S + 3 * _REPORT_S + max(10, 50 / scenario.rate) + cache_s(scenario))


def rollout_s(scenario):
    """Twice the time in which each step bakes, gets 100 requests and is reported."""
    steps = (max(scenario.bake_s, 100 / (share * scenario.rate)) + 4 * _REPORT_S for share in (0.1, 0.5, 1))
    return 2 * sum(steps)


def alert_share(scenario):
    """The share of failed requests that a minute's sample can tell from 5 %: two standard errors more."""
    return ALERT_SHARE + 2 * math.sqrt(ALERT_SHARE * (1 - ALERT_SHARE) / (ALERT_S * scenario.rate))
