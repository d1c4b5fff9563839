# SPDX-License-Identifier: Apache-2.0
"""Carries the plan's decision for a single-active service from the manager to the agent (ADR 0046).

The decision is part of the service's load assignment, so it takes the fast path of a failover. A load
assignment has no metadata. The decision is in `named_endpoints`, which Envoy ignores.
"""

from collections.abc import Mapping

import msgspec
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from gtm.model.ids import ServiceKey
from gtm.model.single_active import ActiveCluster
from gtm.xds.resource import Resource, changed_resources, removed_names
from gtm.xds.resources import names

_KEY = "gtm:active"


class ActiveDecision(msgspec.Struct, frozen=True, kw_only=True):
    """The decision as one cluster receives it."""

    active: ActiveCluster
    is_local: bool
    """Whether the receiving cluster is the active cluster."""
    follows_health_check: bool = False


Decisions = Mapping[ServiceKey, ActiveDecision]


def serialise_decision(decision: ActiveDecision) -> bytes:
    """Serialise a partial load assignment that holds only the decision."""
    message = ClusterLoadAssignment()
    message.named_endpoints[_KEY].hostname = msgspec.json.encode(decision).decode()
    return bytes(message.SerializeToString())


def update_decisions(
    decisions: Decisions, before: Mapping[str, Resource], after: Mapping[str, Resource]
) -> Decisions:
    """Return the decisions in the load assignments `after`, given those in `before`."""
    changed = changed_resources(before, after)
    outdated = removed_names(before, after).union(changed) if decisions else set()
    updated = {key: value for key, value in decisions.items() if names.egress_cluster(key) not in outdated}
    marker = _KEY.encode()
    for name, resource in changed.items():
        if marker in resource.body:
            entry = ClusterLoadAssignment.FromString(resource.body).named_endpoints.get(_KEY)
            if entry is not None:
                updated[names.service_of(name)] = msgspec.json.decode(entry.hostname, type=ActiveDecision)
    return updated


def passive_services(decisions: Decisions) -> set[ServiceKey]:
    """Return the services whose local endpoints must get no traffic."""
    return {key for key, decision in decisions.items() if not decision.is_local}


def forwarded_tcp_name(name: str) -> str:
    """Return the variant of an SNI or a local Envoy cluster for connections that were forwarded once."""
    return name.replace(f".{names.TCP_DOMAIN}", f".forwarded.{names.TCP_DOMAIN}")
