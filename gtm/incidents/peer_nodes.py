# SPDX-License-Identifier: Apache-2.0
"""Incidents of a standalone node's peers: silence, and lasting differences. Also the doubts about them."""

from collections.abc import Iterator, Sequence

from gtm.incidents.wording import MAX_NAMED, abbreviate_names
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.name_servers import NodeStatus
from gtm.model.problem import Problem

_DEPENDS = "A client's answer depends on the name server that it asks."
_EFFECT_AND_NEXT_STEP = {
    "resources": (
        _DEPENDS,
        "Copy the same file to every node, and check each node's status for errors in it.",
    ),
    "overrides": (_DEPENDS, "Repeat the command that set or ended the override. It reaches every peer."),
    "keys": (
        "Validating resolvers reject some answers.",
        "Copy the key directory that matches the parent's DS record to every node.",
    ),
    "rollover": (
        "Validating resolvers reject a node's answers once the parent's DS record names a key that it lacks.",
        "Copy the newest key directory to every node, and check their clocks.",
    ),
}
_CRITICAL_KINDS = frozenset({"keys", "rollover"})


def peer_incidents(nodes: Sequence[NodeStatus]) -> Iterator[Incident]:
    """Yield one incident for each silent peer, and for each kind of difference in each peer."""
    for node in nodes:
        if node.state == "silent":
            yield Incident(
                id=f"peer-silent/{node.address}",
                kind="peer-silent",
                severity=IncidentSeverity.WARNING,
                summary=f"peer {node.name} is silent: it {node.error}",
                effect="Drains and overrides do not reach it, and drills are rejected. "
                "A single-active service that the peers answer for cannot move until the peer is fenced.",
                reaction="This node keeps serving by its own health checks.",
                next_step=f"Check that gtm runs on that node, and the path to {node.address}.",
                subject=node.name,
            )
        for kind, (effect, next_step) in _EFFECT_AND_NEXT_STEP.items():
            if texts := [difference.text for difference in node.differences if difference.kind == kind]:
                more = f" (and {len(texts) - MAX_NAMED} more)" if len(texts) > MAX_NAMED else ""
                yield Incident(
                    id=f"peer-differs/{node.address}/{kind}",
                    kind="peer-differs",
                    severity=IncidentSeverity.CRITICAL
                    if kind in _CRITICAL_KINDS
                    else IncidentSeverity.WARNING,
                    summary=f"peer {node.name} {'; it '.join(texts[:MAX_NAMED])}{more}",
                    effect=effect,
                    reaction="Each node keeps serving its own configuration.",
                    next_step=next_step,
                )


def peer_problems(nodes: Sequence[NodeStatus]) -> Iterator[Problem]:
    """Yield each reason why a peer might not answer or fail over as this node does."""
    for incident in peer_incidents(nodes):
        yield Problem(incident.summary, incident.next_step, kind="peers")
    for node in nodes:
        if node.state == "connecting":
            message = f"peer {node.name} is not responding"
            yield Problem(message, "Check that gtm runs on that node.", kind="peers")
        if names := node.notable_incidents:
            message = f"peer {node.name} has the incident{'s' if names[1:] else ''} {abbreviate_names(names)}"
            yield Problem(message, "Run `gtm status` on that node.", kind="peers")
