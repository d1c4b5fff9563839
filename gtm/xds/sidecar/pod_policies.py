# SPDX-License-Identifier: Apache-2.0
"""Decides who may connect to the ports of an injected pod that no service lists. Pure.

The manager sends the policies with their selectors, because only the agent knows a pod's labels. They depend
on no service, so they also hold for a pod without one.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache

import msgspec
from xds.type.matcher.v3.matcher_pb2 import Matcher

from gtm.model.ids import ServiceKey
from gtm.model.security import (
    ALWAYS,
    AccessCondition,
    AccessPolicy,
    ServiceSecurity,
    all_of_conditions,
    any_of_conditions,
    negate_condition,
)
from gtm.model.sidecar import OTHER_PORTS, PodPolicy
from gtm.xds.resource import SIDECAR, Resource, XdsSnapshot
from gtm.xds.resources.http_filters.jwt_authn_rbac import build_network_rbac
from gtm.xds.resources.listener._source_blocks import read_admission
from gtm.xds.sidecar.inbound import pack_json, unpack_json

_NAME = "pod-policies"
_MAX_PORT = 65535
CallersByPort = tuple[tuple[int, AccessCondition], ...]
"""Container ports, or OTHER_PORTS, each with the callers that may connect."""


@dataclass(frozen=True, slots=True)
class PodPolicies:
    """The callers of each policy are a serialised RBAC matcher."""

    policies: tuple[PodPolicy[bytes], ...] = ()
    observed_services: tuple[ServiceKey, ...] = ()


def build_pod_policies(
    policies: Sequence[PodPolicy[AccessCondition]], observed_services: Collection[ServiceKey]
) -> Resource:
    def serialise(callers: AccessCondition) -> bytes:
        rbac = build_network_rbac(admitting(callers))
        return rbac.matcher.SerializeToString(deterministic=True)

    def serialise_policy(policy: PodPolicy[AccessCondition]) -> PodPolicy[bytes]:
        fields = msgspec.structs.asdict(policy)
        fields["callers_by_port"] = {port: serialise(each) for port, each in policy.callers_by_port.items()}
        return PodPolicy(**fields)

    serialised = tuple(map(serialise_policy, policies))
    return pack_json(_NAME, PodPolicies(serialised, tuple(sorted(observed_services))))


def admitting(callers: AccessCondition) -> ServiceSecurity:
    return ServiceSecurity(allow=(AccessPolicy("unlisted port", callers),))


def read_pod_policies(assignment: XdsSnapshot) -> PodPolicies:
    return _decode(assignment.of(SIDECAR).get(_NAME))


@lru_cache(maxsize=1)
def _decode(packed: Resource | None) -> PodPolicies:
    return PodPolicies() if packed is None else unpack_json(packed, PodPolicies)


def unlisted_port_callers(
    policies: Iterable[PodPolicy[bytes]],
    namespace: str,
    labels: frozenset[tuple[str, str]],
    services: Collection[ServiceKey],
    open_ports: Iterable[int],
) -> CallersByPort:
    """Return who may connect to a pod's unlisted ports. The result is empty if they are all open."""
    selecting = [policy for policy in policies if policy.selects(namespace, labels, services)]
    if not any(policy.closes_ports for policy in selecting):
        return ()

    def admitted(port: int) -> AccessCondition:
        allowed, denied = (
            any_of_conditions(
                _read_callers(policy.callers_by_port.get(port, policy.callers_by_port[OTHER_PORTS]))
                for policy in selecting
                if policy.allows == allows
            )
            for allows in (True, False)
        )
        return all_of_conditions([allowed, negate_condition(denied)])

    callers = {
        port: admitted(port) for policy in selecting for port in policy.callers_by_port if port <= _MAX_PORT
    }
    callers |= dict.fromkeys(open_ports, ALWAYS)
    return () if set(callers.values()) == {ALWAYS} else tuple(sorted(callers.items()))


@lru_cache(maxsize=1 << 10)
def _read_callers(matcher: bytes) -> AccessCondition:
    return read_admission(Matcher.FromString(matcher))
