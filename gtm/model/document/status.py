# SPDX-License-Identifier: Apache-2.0
"""The status subresource that gtm writes to resources that come from Kubernetes."""

from typing import Literal

from pydantic import Field

from gtm.model.document_base import Part
from gtm.model.ids import EndpointCount, Rfc3339Time


class ConditionPart(Part):
    """One condition, in the form of metav1.Condition."""

    type: str
    """`Accepted` means that this version is in effect. Deployment tools read `Ready` and `Stalled`."""
    status: Literal["True", "False", "Unknown"]
    """Whether the condition is true."""
    reason: str
    """Machine-readable reason, in one word."""
    message: str
    """Human-readable explanation."""
    last_transition_time: Rfc3339Time
    """When `status` last changed (RFC 3339)."""
    observed_generation: int = 0
    """The generation of the object that this condition describes."""


class ClusterSharePart(Part):
    """One cluster's share of a service's traffic."""

    name: str
    """The cluster."""
    share: str
    """The cluster's share of traffic from all clients."""
    healthy: EndpointCount
    """Number of healthy endpoints."""
    total: EndpointCount
    """Total number of endpoints."""
    reason: str
    """Why the cluster has this share."""


class DocumentStatus(Part):
    """Observed state of the resource."""

    conditions: tuple[ConditionPart, ...] = ()
    """`Accepted`, `Ready` and `Stalled`."""
    findings: tuple[str, ...] = Field(default=(), max_length=20)
    """Findings of `gtm analyze` for the resource."""
    shares: str = ""
    """For a GlobalService: each cluster's share, on one line."""
    healthy: str = ""
    """For a GlobalService: healthy and total endpoints."""
    agent: str = ""
    """For a Cluster: whether its agent is sending heartbeats."""
    clusters: tuple[ClusterSharePart, ...] = ()
    """For a GlobalService: the status of each cluster."""
    observed_generation: int = -1
    """The generation of the object that this status describes, or -1 until gtm has seen the object."""


class _HostStatusPart(Part):
    """Whether DNS serves one host."""

    name: str
    """The host."""
    served: bool
    """Whether DNS sends the host's clients to this service."""
    reason: str
    """Machine-readable reason, in one word."""
    message: str
    """Human-readable explanation."""


class GlobalServiceStatus(DocumentStatus):
    """Observed state of the GlobalService."""

    conditions: tuple[ConditionPart, ...] = ()
    """`Accepted`, `Ready` and `Stalled`, and `HostsServed` if the service has hosts or applies to nothing."""
    summary: str = ""
    """Whether the resource is accepted and DNS serves its hosts, on one line."""
    hosts: tuple[_HostStatusPart, ...] = Field(default=(), max_length=100)
    """The hosts that the service lists or that clusters report. Those that DNS does not serve come first."""
    host_names: tuple[str, ...] = Field(default=(), max_length=100)
    """The names of `hosts`, sorted. They stay while the status is stale."""


class RolloutStatus(Part):
    """Observed state of the Rollout and its latest run."""

    conditions: tuple[ConditionPart, ...] = ()
    """`Accepted`, `Ready` and `Stalled`, and `Succeeded`, which is Unknown until the run ends."""
    findings: tuple[str, ...] = Field(default=(), max_length=20)
    """Findings of `gtm analyze` for the resource."""
    phase: str = ""
    """not-started, pending, progressing, paused, awaiting-approval, succeeded, rolled-back or aborted."""
    message: str = ""
    """The reason for the phase."""
    trigger: str = ""
    """The last value of the annotation gtm.internal/start that started a run."""
    run_id: str = ""
    """Identifies the run."""
    wave: str = ""
    """The current wave and the number of waves."""
    step: str = ""
    """The current step and the number of steps."""
    weight: str = ""
    """The share of the current wave's traffic that the rollout assigns to the new version."""
    observed_generation: int = -1
    """The generation of the object that this status describes, or -1 until gtm has seen the object."""
