# SPDX-License-Identifier: Apache-2.0
"""Response schemas for the fleet's current state. `gtm.control.views.fleet` and others build the values."""

from msgspec import Struct

from gtm.control.diagnostics.accepted_risks import AcceptedRisk
from gtm.control.views.cluster_health import ClusterHealth
from gtm.model.expiry import RootOutlook
from gtm.model.ids import (
    BundleUrlOrOrigin,
    ClusterName,
    Digest,
    DocumentName,
    EndpointCount,
    ErrorText,
    FractionOfOne,
    GatewayName,
    Percent,
    PlanTime,
    PositionText,
    ProbeRound,
    Rfc3339Time,
    RuleId,
    Sentence,
    ServiceName,
    SideName,
    SourceName,
    StoreKey,
    StoreRevision,
    UnixTime,
    WholePercent,
)
from gtm.model.incident import Activity, Incident
from gtm.model.ledger import ClusterAndSideText, SourceClusterName
from gtm.model.name_servers import NodeStatus
from gtm.model.outage import ClusterChecks
from gtm.model.override import Override
from gtm.model.plan import ServicePlan
from gtm.model.readiness import BoundService
from gtm.model.report import GatewayTrafficByListener, ServiceReport, SideTraffic
from gtm.recovery.switchover.messages import SingleActiveRow
from gtm.routing.target_status import TargetStatus
from gtm.store.etcd.space import Database

FlapPenalty = int
"""A flap damping penalty, which decays exponentially."""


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
    stale: bool = False
    """True while etcd is unreachable. All fields but `own_checks` then show the last known state."""
    own_checks: ClusterChecks | None = None
    """While `stale` is true, the responding process's current checks, or null if it has no result."""
    passive_replicas: EndpointCount = 0
    """The unhealthy endpoints of the single-active services for which the cluster is a reachable standby."""
    unknown: EndpointCount = 0
    """The targets that stay in rotation, but have no current check result. `healthy` omits them."""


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
    stale: bool = False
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


class ServiceWhole(Struct):
    """One service in detail."""

    service: ServiceName
    """The service, as `namespace/name`."""
    reports: dict[ClusterName, ServiceReport]
    """The agents' reports for the service, by cluster."""
    standing: list[ReturnRow]
    """The failback state of the service's clusters."""
    plan: ServicePlan
    targets: list[TargetStatus] = []
    """The health of each address of the service's targets and checked external gateways."""


class ExplainRow(Struct):
    """One line of the explanation of a service's shares."""

    step: str
    """What the line is about, such as `eligibility`, `share` or `outcome`."""
    subject: str
    """The cluster, host or gateway that the line is about. May be empty."""
    text: str
    """The observation or decision."""
    source: SourceName = ""
    """The source that the line applies to, or empty for all sources."""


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


class Digests(Struct):
    """Digests of the served state. They are equal on all settled replicas at the same position."""

    plan: Digest
    """The digest of the plan."""
    table: Digest | None
    """The digest of the DNS answer table, or null without the DNS role."""
    assignments: dict[ClusterName, Digest]
    """The digests of the assignments that this manager builds, by cluster. Empty without the xDS role."""


class Status(Struct):
    """An overview of the fleet."""

    name: str
    """The name of the responding process."""
    version: str
    """The gtm version of the responding process."""
    position: PositionText
    """The etcd position of this response, as `epoch.revision`."""
    plan_time: PlanTime
    """The Unix time at which plan time last advanced."""
    ready: bool
    """Whether any state has been loaded, however old."""
    etcd_connected: bool
    """Whether etcd is reachable."""
    state_age_s: float
    """Seconds since the state was last known to be current. About 0 while etcd is reachable."""
    settled: bool
    """Whether the state is fully planned and distributed, with no ledger write pending."""
    digests: Digests
    """Digests of the served state."""
    alarms: list[Sentence]
    """One line for each of `incidents`, with its fix."""
    findings: list[str]
    """Settings in resources that cannot be honoured."""
    clusters: list[ClusterRow]
    """The same rows as `GET clusters`."""
    witnesses: list[WitnessRow]
    """The same rows as `GET witnesses`."""
    gateways: list[GatewayRow]
    """The same rows as `GET gateways`."""
    overrides: list[OverrideRow]
    """The same rows as `GET overrides`."""
    services: int
    """The number of services in the plan."""
    held: dict[StoreKey, StoreRevision]
    """Keys pending deletion, each with the revision of its bulk deletion. They stay in effect until the
    deletion is confirmed.
    """
    rejected: dict[StoreKey, ErrorText]
    """Keys with invalid values, each with the reason. Their last known good values stay in effect."""
    next_change_at: PlanTime | None
    """The Unix time of the next scheduled change, or null if none is scheduled."""
    etcd_database: Database | None = None
    """How full etcd is; null while that is unknown."""
    standalone: dict[str, str] | None = None
    """Only from `gtm up`: the paths of its `file` and its `state_dir`."""
    incidents: list[Incident] = []
    """The active incidents: the most severe first, then the oldest."""
    activity: list[Activity] = []
    """The rollouts, drains and drills that run as planned. They raise no alert."""
    single_active: list[SingleActiveRow] = []
    """The active cluster and any unfinished switchover of the services with `routing.singleActive`."""
    nodes: list[NodeStatus] = []
    """Only from `gtm up`: the responding node, and then its peers."""


class Risk(Struct):
    """A failure that the fleet would not survive."""

    rule: RuleId
    """The id of the rule that found it."""
    what: Sentence
    """What would happen."""
    remedy: Sentence
    """How to fix it."""
    name: str = ""
    """The name by which an operator can accept it."""


class Examination(Struct):
    """The result of `gtm doctor`."""

    name: str
    """The name of the responding process."""
    position: PositionText
    """The etcd position of this response, as `epoch.revision`."""
    checked: list[RuleId]
    """The ids of the rules that ran."""
    risks: list[Risk]
    """The findings of those rules."""
    etcd_database: Database | None = None
    """How full etcd is; null while that is unknown."""
    accepted: list[AcceptedRisk] = []
    """The findings that operators have accepted. They are not in `risks`."""
    bound_services: list[BoundService] = []
    """The services that are declared to be lost with one cluster. That loss is not in `risks`."""
    assumptions: dict[str, str] = {}
    """By cluster, the condition on which its loss would be detected."""
    root_outlook: RootOutlook | None = None
    """How long an etcd outage the current roots would survive; null without two clusters with gateways."""
    nodes: list[NodeStatus] = []
    """Only from `gtm up`: the responding node, and then its peers."""
    suggestions: list[Risk] = []
    """Tuning advice. It is not in `risks`."""


class TrustRow(Struct):
    """The status of one trust domain's bundle."""

    trust_domain: str
    """The trust domain."""
    state: str
    """`good`, `stale` (not refreshed recently), `expiring`, `failing` (calls or handshakes), `expired`,
    `revoked` or `missing`."""
    federation: str
    """The name of the Federation resource, or empty for the local trust domain."""
    source: BundleUrlOrOrigin
    """Where the bundle comes from: a URL, `document`, or `published here`."""
    age_s: float | None
    """Seconds since the bundle was last confirmed, or null for the local trust domain."""
    authorities: int
    """The number of CAs in the bundle."""
    sequence: int | None
    """The bundle's sequence number, which grows with each change, or null if it has none."""
    refresh_s: int
    """The refresh interval, in seconds."""
    first_end: Rfc3339Time | None
    """When the first CA expires (ISO 8601)."""
    last_end: Rfc3339Time | None
    """When the last CA expires (ISO 8601)."""
    alarm: Sentence
    """The active alert for this bundle, or empty if there is none."""
    unchecked_clusters: list[str] = []
    """The clusters whose gateways do not count this partner's failed TLS handshakes."""
