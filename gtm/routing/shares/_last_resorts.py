# SPDX-License-Identifier: Apache-2.0
"""Selects the clusters that DNS answers with although their load balancers or gateways fail a check."""

from collections.abc import Sequence

from gtm.routing.eligibility import RoutingCandidate


def _best_failing_ingresses(candidates: Sequence[RoutingCandidate]) -> list[RoutingCandidate]:
    """Return the clusters that only the default HTTP check keeps out, preferring undrained and live ones.

    They have ready pods, and the failing hosts may belong to other services.
    """
    failing = [candidate for candidate in candidates if candidate.rotation_status.fails_ingress_check]
    undrained = [candidate for candidate in failing if candidate.undrained_percent > 0] or failing
    return [each for each in undrained if not each.rotation_status.is_agent_silent] or undrained


def _dns_last_resort(candidates: Sequence[RoutingCandidate]) -> list[RoutingCandidate]:
    """Return the last resort of DNS. The checks may be wrong, and an empty answer fails every client."""
    unreachable = [
        candidate
        for candidate in candidates
        if candidate.rotation_status.is_dns_last_resort and candidate.undrained_percent > 0
    ]
    return [candidate for candidate in unreachable if candidate.was_last_in_rotation] or unreachable
