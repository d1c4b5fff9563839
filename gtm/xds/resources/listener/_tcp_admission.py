# SPDX-License-Identifier: Apache-2.0
"""Decides which destinations of a TCP filter chain get its connections. Pure.

Envoy's RBAC filter decides at the caller's first byte, after the proxy has connected to the server. A
destination that denies all callers of a chain is therefore replaced by the black hole. RBAC decides the rest.
"""

from collections.abc import Mapping
from typing import NamedTuple

from gtm.model.security import (
    ALWAYS,
    NEVER,
    AccessCondition,
    ServiceSecurity,
    all_of_conditions,
    any_of_conditions,
    negate_condition,
)


class Admission(NamedTuple):
    denied_clusters: frozenset[str]
    """The Envoy clusters that the black hole replaces."""
    condition: AccessCondition
    """The condition that RBAC enforces for the other clusters."""


def port_condition(security: ServiceSecurity, *, is_public_listener: bool) -> AccessCondition:
    """Return what a port's policies require at the first gateway, which ignores local callers' addresses."""
    known = security.for_clients() if is_public_listener else security.for_unknown_caller(is_tcp_proxy=True)
    denied = any_of_conditions(policy.condition for policy in known.deny)
    allowed = ALWAYS if known.allow is None else any_of_conditions(policy.condition for policy in known.allow)
    return all_of_conditions([negate_condition(denied), allowed])


def for_route(dialled_port: AccessCondition, destination: AccessCondition) -> AccessCondition:
    """Return the condition for reaching a destination. Both ports must admit the caller."""
    return all_of_conditions(dict.fromkeys((dialled_port, destination)))


def decide(condition_by_cluster: Mapping[str, AccessCondition]) -> Admission:
    """RBAC cannot see which cluster the proxy chose, so a caller must satisfy all that are not denied."""
    denied = frozenset(name for name, condition in condition_by_cluster.items() if condition == NEVER)
    remaining = dict.fromkeys(condition for condition in condition_by_cluster.values() if condition != NEVER)
    return Admission(denied, all_of_conditions(remaining) if remaining else NEVER)
