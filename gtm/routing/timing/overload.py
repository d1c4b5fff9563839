# SPDX-License-Identifier: Apache-2.0
"""Ends a healthy cluster's flap damping and ramp while the clusters that replace it are overloaded. Pure."""

from msgspec.structs import replace

from gtm.health.gray_failure import STRICT_Z, wilson_interval
from gtm.model.document import GlobalServiceSpec
from gtm.model.document.gray_failure import DEFAULT_GRAY_FAILURE
from gtm.model.ids import ServiceKey
from gtm.model.ledger import ServiceLedger
from gtm.model.signals import Signal
from gtm.model.world import World
from gtm.routing.timing.flap_damping import SUPPRESS_ABOVE, reuse_at
from gtm.routing.timing.ramp import StepRamp


def overloaded_peers(world: World, key: ServiceKey, spec: GlobalServiceSpec, cluster: str) -> list[str]:
    """Return the other clusters that seem overloaded, if they serve most requests and this one is better."""
    settings = spec.routing.gray_failure or DEFAULT_GRAY_FAILURE
    peers = world.current_signals(key)
    own = peers.pop(cluster, None)
    own_ratio = 0.0
    if own is not None and not own.errors_subsided:
        own_ratio = own.with_failure_statuses(settings.failing_4xx).error_ratio
    limit = max(settings.error_rate, own_ratio)
    overloaded = [name for name, signal in peers.items() if _sheds_load(signal, limit)]
    overloaded_rps = sum(peers[name].requests_per_second for name in overloaded)
    is_most = 2 * overloaded_rps >= sum(signal.requests_per_second for signal in peers.values())
    return overloaded if is_most and settings.action != "ignore" else []


def may_be_overloaded(world: World, key: ServiceKey, spec: GlobalServiceSpec) -> bool:
    """Return False if `overloaded_peers` is certain to find none, for any cluster."""
    limit = (spec.routing.gray_failure or DEFAULT_GRAY_FAILURE).error_rate
    return any(signal.errors and _sheds_load(signal, limit) for signal in world.current_signals(key).values())


def _sheds_load(signal: Signal, limit: float) -> bool:
    """An overloaded server rejects requests, resets them or lets them time out. A 500 suggests a bug."""
    rejected = signal.errors - signal.statuses.get(500, 0)
    return not signal.errors_subsided and wilson_interval(rejected, signal.attempts, STRICT_Z)[0] > limit


def relieve_overload(
    world: World, key: ServiceKey, spec: GlobalServiceSpec, ledger: ServiceLedger
) -> tuple[ServiceLedger, list[str]]:
    """Return the ledger without the waits that prolong an overload, and a reason for each change.

    `failback` and `dwell` stay in effect, because the user chose them.
    """
    now, reasons = world.clock, []
    for path, returned_at in ledger.returned.items():
        cluster = path.partition("/")[0]
        ramp = StepRamp(returned_at, spec.routing.ramp.step, spec.routing.ramp.every)
        ends_at = reuse_at(ledger.penalty.get(path)) if path in ledger.out else ramp.ends_at
        if ends_at is None or ends_at <= now or cluster not in world.heartbeats:
            continue
        if not (peers := overloaded_peers(world, key, spec, cluster)):
            continue
        if path in ledger.out:
            ledger = replace(
                ledger, penalty=ledger.penalty | {path: (ledger.penalty[path][0], SUPPRESS_ABOVE)}
            )
        else:
            started_at = returned_at - (ends_at - now) - ramp.step_interval_s
            ledger = replace(ledger, returned=ledger.returned | {path: started_at})
        wait = "flap damping" if path in ledger.out else "ramp"
        reasons.append(f"{path} ends its {wait} early, because of an overload in {', '.join(peers)}")
    return ledger, reasons
