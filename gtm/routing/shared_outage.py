# SPDX-License-Identifier: Apache-2.0
"""Recognizes an outage that all clusters of a service share, such as the loss of the checker's network.

Such an outage is no failover, whichever cluster failed or recovered first. Its clusters therefore return
without a failback delay, damping or a ramp.
"""

from gtm.model.document import GlobalServiceSpec
from gtm.model.ledger import OutOfRotation

AGENT_WINDOW_S = 15.0
MIN_WINDOW_S = 3.0
"""Plan time advances about once a second, so a shorter window would be unreliable."""
MIN_RECOVERY_WINDOW_S = 30.0


def failure_window_s(spec: GlobalServiceSpec) -> float:
    """Return how long before the last cluster another one can fail and still share its outage.

    This is the time that detection takes: the last cluster was already failing when the other one left.
    """
    if not spec.has_checks or not spec.targets:
        return AGENT_WINDOW_S
    times_s = sorted(check.fall * check.interval + check.timeout for check in spec.checks.values())
    return max(MIN_WINDOW_S, times_s[spec.tolerated_check_failures])


def is_in_shared_outage(absence: OutOfRotation, spec: GlobalServiceSpec, now: float) -> bool:
    """Return whether an absence is part of a shared outage, and no other cluster has taken over since."""
    if not absence.shared:
        return False
    window_s = max(MIN_RECOVERY_WINDOW_S, failure_window_s(spec))
    return not isinstance(absence.replaced_at, float | int) or now - absence.replaced_at <= window_s
