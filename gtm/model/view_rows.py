# SPDX-License-Identifier: Apache-2.0
"""The rows that views return, the API publishes and commands decode."""

from typing import Annotated, Literal

from msgspec import UNSET, Struct, UnsetType

from gtm.model.ids import (
    ClusterName,
    Digest,
    DocumentName,
    EndpointCount,
    FractionOfOne,
    GatewayName,
    Percent,
    PlanTime,
    ProbeRound,
    Sentence,
    ServiceName,
    SideName,
    SourceName,
    UnixTime,
    WholePercent,
)
from gtm.model.json_fields import absent_means
from gtm.model.ledger import ClusterAndSideText, SourceClusterName
from gtm.model.outage import ClusterChecks
from gtm.model.override import Override
from gtm.model.report import GatewayTrafficByListener, SideTraffic

HealthLevel = Literal["ok", "warning", "critical", "neutral"]
FlapPenalty = int
"""A flap damping penalty, which decays exponentially."""


class ClusterHealth(Struct, frozen=True, kw_only=True):
    """A cluster's overall health."""

    level: HealthLevel
    """`neutral` means that an operator set the state, or that the health is unknown."""
    label: str
    """The state in one or two words, such as `healthy`, `draining` or `LOST`."""
    summary: Sentence
    """The cause, and what it means for traffic."""
    services: tuple[ServiceName, ...] = ()
    """Up to three services whose requests fail or recover here, the worst first."""


class ClusterRow(Struct):
    """A cluster."""

    name: str
    """The name of the Cluster resource."""
    region: str
    """The declared region."""
    trust_domain: str
    """The SPIFFE trust domain of the cluster's workloads and agent."""
    state: str
    """The declared state: `joining`, `active` or `leaving`."""
    liveness: str | None
    """`FRESH`, `STALE` (the agent is silent and its last report stays in effect) or `LOST` (silent, and a
    quorum cannot reach the cluster). Null until the cluster is in the plan.
    """
    silent_since: PlanTime | None
    """The Unix time at which the agent went silent, or null if it is reporting."""
    sides_out: list[SideName]
    """The listeners that a witness quorum took out of rotation: `ingress`, `public`."""
    links_down: list[SourceClusterName]
    """The clusters that cannot reach this cluster."""
    gateways: list[GatewayName]
    """The names of the cluster's gateways."""
    gateways_in: list[GatewayName]
    """The gateways that are in rotation on at least one listener."""
    services: int
    """The number of services that the cluster reports."""
    endpoints: int
    """The total number of endpoints of those services."""
    healthy: EndpointCount
    """The number of healthy endpoints."""
    why: str
    """What the liveness means for traffic."""
    health: ClusterHealth | None = None
    """The cluster's overall health, as the dashboard shows it."""
    has_agent: bool = True
    """False if the cluster has only targets. `liveness` then says nothing about its health."""
    services_out: list[ServiceName] = []
    """The services for which the cluster is out of rotation, because of a failure or an override."""
    data_age_s: float | None = None
    """Seconds since the agent was found silent or etcd was lost, or null if the data is current. While it is
    not null, the counts are from the last report and belong in no total.
    """
    stale: Annotated[bool | UnsetType, absent_means(False)] = UNSET
    """True while etcd is unreachable. All fields but `own_checks` then show the last known state."""
    own_checks: Annotated[ClusterChecks | UnsetType | None, absent_means(None)] = UNSET
    """While `stale` is true, the responding process's current checks, or null if it has no result."""
    passive_replicas: EndpointCount = 0
    """The unhealthy endpoints of the single-active services for which the cluster is a reachable standby."""
    unknown: EndpointCount = 0
    """The targets that stay in rotation, but have no current check result. `healthy` omits them."""
    site: Annotated[str | UnsetType, absent_means("")] = UNSET
    """The declared site, which other clusters can share. Absent if the site has the cluster's name."""


class WitnessRow(Struct):
    """A witness."""

    name: str
    """The name of the cluster, manager or DNS node."""
    site: str
    """The witness's site. Processes at one site can fail together."""
    region: str
    """The region that the witness probes from."""
    heartbeat: bool
    """Whether etcd has a live heartbeat from the witness."""
    silent: bool
    """Whether the witness has been silent for too long."""
    round: ProbeRound | None
    """The latest probe round, or null before the first."""
    may_vote: bool
    """Whether the witness reached another site in that round. Its votes count only if it did."""
    version: str
    """The gtm version, or empty if unknown."""
    unreachable: list[ClusterAndSideText]
    """The listeners that the witness cannot reach, as `cluster/side`."""
    stale: Annotated[bool | UnsetType, absent_means(False)] = UNSET
    """True while etcd is unreachable. The other fields then show the last known state."""


class Refusal(Struct):
    """A NACK from a gateway, and the resources that caused it."""

    type: str
    """The xDS resource type, such as `Listener`."""
    message: str
    """The gateway's error message."""
    documents: list[DocumentName]
    """The resources that caused the NACK, such as EnvoyFilters. Empty if none did."""


class GatewayRow(Struct):
    """A gateway."""

    cluster: str
    """The gateway's cluster."""
    gateway: str
    """The gateway's name within the cluster."""
    state: str
    """`SYNCED`, `PENDING` (not up to date), `NACK` (it rejected configuration), `DISCONNECTED`, or `UNKNOWN`
    (synced at its last report, which is out of date).
    """
    why: str
    """Why the state is not `SYNCED` although the agent last reported it so, or why it is out of date."""
    applied: Digest
    """The digest of the configuration that the gateway applied."""
    wanted: Digest
    """The digest of the configuration that its agent wants applied."""
    assignment: Digest
    """The digest of this manager's assignment for the cluster, or empty if this manager builds none."""
    since_s: UnixTime
    """The Unix time at which this state began, by the agent's clock, or 0 if unknown."""
    remaining: GatewayTrafficByListener
    """The remaining traffic by listener. Reported only while the cluster is drained."""
    nacks: list[Refusal]
    """The configuration that the gateway rejected."""
    backend_traffic: dict[ServiceName, SideTraffic] = {}
    """The traffic that still reaches the cluster's endpoints, for each service that is drained there. The key
    '' has the total during a drain of the cluster. Only connections of TCP and TLS services are counted."""
    denied_ports: list[int] = []
    """The egress and private TCP ports that keep closing connections from outside the private ranges."""
    old_bootstrap: bool = False
    """Whether a replica's Envoy bootstrap is older than the minimum version."""


class ServiceRow(Struct):
    """The traffic split of one service for one source."""

    service: ServiceName
    """The service, as `namespace/name`."""
    hosts: list[str]
    """The service's DNS host names."""
    source: SourceName
    """The traffic source: `clients:<locality>` or `cluster:<name>`."""
    targets: dict[ClusterName, WholePercent]
    """The percentage of the source's traffic, by cluster."""
    fallbacks: list[ClusterName]
    """Clusters that get the traffic when all targets fail, in order."""
    because: str
    """The reason for this split."""
    ttl_s: int
    """The DNS TTL, in seconds."""
    unresolved: tuple[ClusterName, ...] = ()
    """Clusters with unresolved host names, whose last known addresses DNS may still return."""
    bound_to: ClusterName = ""
    """The cluster that the service is bound to, if any. A drain of that cluster does not move it."""
    withheld: Annotated[bool | UnsetType, absent_means(False)] = UNSET
    """True while this `gtm up` node answers SERVFAIL for the service, until its peers agree."""


class Part(Struct):
    """One cluster's share of a service."""

    share: FractionOfOne
    """The planned share of the service's demand, from 0 to 1."""
    reason: str
    """The reason for this share."""
    healthy: EndpointCount
    """The number of healthy endpoints."""
    total: EndpointCount
    """The total number of endpoints."""
    unweighted_share: FractionOfOne = 0.0
    """The share with all client localities counted equally. A change of demand alone does not move it."""


class HostRow(Struct):
    """Whether DNS serves one of a service's hosts."""

    name: str
    """The host."""
    served: bool
    """Whether DNS sends the host's clients to this service."""
    reason: str
    """`Served`, or why it is not, in one word."""
    message: str
    """The reason as a sentence."""
    cause: str | UnsetType = UNSET
    """`message` without the advice at its end. Omitted if it has no advice."""


class ShareRow(Struct):
    """A service's planned traffic split, with each source weighted by its demand."""

    service: ServiceName
    """The service, as `namespace/name`."""
    clusters: dict[ClusterName, Part]
    """The shares by cluster name."""
    hosts: tuple[HostRow, ...] = ()
    """The hosts that the service lists or that clusters report."""
    unmatched: str = ""
    """If the GlobalService applies to nothing, a message with the services that it may be meant for."""


class ReturnRow(Struct):
    """The failback state of one cluster's listener."""

    cluster: str
    """The cluster."""
    side: SideName
    """The listener: `ingress` or `public`."""
    out_s: float | None
    """Seconds since it left rotation, or null if it is in rotation."""
    reason: str
    """Why it is out of rotation, or empty if it is in rotation."""
    returned_s: float | None
    """Seconds since it returned to rotation, or null if it has not returned recently."""
    penalty: FlapPenalty
    """The flap damping penalty, which decays exponentially."""
    out_above: float
    """The penalty above which it stays out of rotation."""
    reuse_in_s: float | None
    """Seconds until the penalty allows failback, or null if the penalty does not block it."""


class Series(Struct):
    """One cluster's share of one source's traffic, with one value for each time in `at_s`."""

    source: SourceName
    """The traffic source: `clients:<locality>` or `cluster:<name>`."""
    cluster: str
    """The destination cluster."""
    planned: list[Percent | None]
    """The planned percentages. Null means unknown at that time."""
    measured: list[Percent | None]
    """The measured percentages. Null means unknown at that time."""


class Past(Struct):
    """The traffic shares of the last hour."""

    at_s: list[UnixTime]
    """Unix times of this process's samples."""
    series: list[Series]
    """One entry for each source and cluster."""


class OverrideRow(Override, frozen=True, kw_only=True):
    """A stored override."""

    id: str
    """The id to use when removing the override."""
    remaining_s: float | None
    """Seconds until it expires: 0 if it has expired, null if it never does."""
