# SPDX-License-Identifier: Apache-2.0
"""Response schemas for the OpenAPI document. Those for the fleet's state are in `gtm.api.schemas.fleet`.

Handlers build the values, and a test checks each schema against a real manager's responses.
"""

from typing import Literal

from msgspec import Struct

from gtm.control.drills.aftermath import RoutingAfterDrill
from gtm.control.writes.name_removals import HeldEdit
from gtm.drill.clients.plan import DrillClientPlan
from gtm.drill.forecast import Forecast
from gtm.drill.records import DrillScope, State
from gtm.model.forecast_verdict import ForecastVerdict
from gtm.model.forwarded_changes import PeerOutcome
from gtm.model.ids import (
    AuditSequenceNumber,
    AuthMethodName,
    DocumentName,
    DrillId,
    ErrorText,
    FailedSafetyCheck,
    OverrideId,
    Sentence,
    SpiffeBundleJson,
    UnixTime,
    UserName,
)
from gtm.routing.simulation.impact import Outlook

ReasonOrEmpty = str
"""Why the field's condition applies, or empty if it does not apply."""


class AuditRow(Struct):
    """One change in the audit log."""

    record: AuditSequenceNumber
    """The record number. Pass it to `POST rollback`."""
    at: UnixTime
    """Unix time."""
    who: UserName
    """Who made the change."""
    proof: AuthMethodName
    """The authentication method: `certificate`, `token`, `oidc` or `break-glass`."""
    why: str
    """The reason given for the change. May be empty."""
    action: str
    """What was done, such as `apply`, `delete` or `drain`."""
    forced: bool
    """Whether safety checks were overridden."""
    documents: list[DocumentName]
    """The changed resources, as `Kind/namespace/name` or `Kind/name`."""
    details: dict[str, object]
    """Further details, which depend on the action."""
    undoable: bool
    """Whether `POST rollback` can undo the change."""


class SessionState(Struct):
    """The authenticated caller."""

    name: str
    """The caller's name, as it appears in the audit log."""
    role: str
    """`viewer`, `operator` or `admin`."""
    proof: AuthMethodName
    """The authentication method: `certificate`, `token` or `oidc`."""
    namespaces: tuple[str, ...] = ()
    """The namespaces to which the role is limited. Absent if it has no limit."""


class DrillRow(Struct):
    """A running or past drill."""

    id: str
    """The drill's id."""
    title: str
    """The scenario's title."""
    owner: str
    """Who started the drill."""
    reason: str
    """The reason given for the drill."""
    wall_time_s: UnixTime
    """The start time, as Unix time."""
    plan: str
    """The name of the drill's DrillPlan, or empty if it has none."""
    clusters: list[str]
    """The clusters that the drill fails."""
    phase: str
    """`approval`, `steady`, the number of a phase, `restoring` or `over`."""
    outcome: str
    """`running`, `passed`, `failed`, `refused`, `aborted`, `interrupted`, `rollback-failed`, or `lost` if its
    runner disappeared.
    """
    moved_s: float | None
    """Seconds until 99% of the traffic had moved, or null if that was not observed."""
    restored_s: float | None
    """Seconds until all traffic had returned, or null if that was not observed."""


class Drills(Struct):
    """All drills."""

    stopped: ReasonOrEmpty
    """Why drills are stopped, or empty if they are allowed."""
    running: DrillId
    """The id of the running drill, or empty if there is none."""
    drills: list[DrillRow]
    """The drills, newest first."""
    faults: list[ErrorText]
    """Breaks in the hash chain of drill reports. Empty if the chain is intact."""


class DrillWhole(Struct):
    """One drill."""

    state: State
    """The drill's current or final state."""
    report: dict[str, object] | None
    """The report, or null until the drill ends. docs/reference/drill-report.schema.json is its schema."""
    routing: RoutingAfterDrill | None
    """Whether routing is back now. Null if the drill is running, was rejected, or has itself measured the
    return."""


class DrillForecast(Struct):
    """The expected effect of a drill, and the safety checks that it fails."""

    scenario: dict[str, object]
    """The parsed scenario, with defaults filled in. A DrillPlan's header values other than Host are redacted,
    unless the caller may run drills."""
    clusters: list[str]
    """Clusters that would fail."""
    forecast: Forecast
    verdict: ForecastVerdict
    refusals: list[FailedSafetyCheck]
    """The failed safety checks. Empty if the drill can start."""
    final: list[FailedSafetyCheck]
    """The failed checks that `force` cannot override."""
    left_out: list[str]
    """The parts of the scenario that are ignored."""
    scope: DrillScope | None = None
    """The services and clusters that the drill involves. Null if it involves the whole fleet."""
    not_tested: list[Sentence] = []
    """What the scenario cannot show, whatever its outcome."""
    clients: DrillClientPlan = DrillClientPlan()
    """The clients that repeat the scenario's `http` probes."""


class FindingSubject(Struct):
    """The severity and the resource of a finding."""

    severity: Literal["error", "warning", "info"]
    """How serious the finding is."""
    document: DocumentName
    """The resource. Empty for a finding about the fleet."""


class Written(Struct):
    """The result of a resource change or of its dry run."""

    changes: list[Sentence]
    """The changes, one sentence each."""
    findings: list[str]
    """Analysis findings for the resources."""
    refused: list[FailedSafetyCheck]
    """The failed safety checks. Empty if the change is allowed."""
    written: list[DocumentName]
    """The resources that were written. Empty with `dry_run` or if nothing changed."""
    changed_since: list[DocumentName] = []
    """For a rollback, the resources that have changed again since the record."""
    diff: list[str] = []
    """For the dry run of an apply or a rollback, the lines that `gtm diff` prints."""
    warnings: list[Sentence] = []
    """For a restore, the problems that a backup cannot repair, such as missing etcd users."""
    undone_by: int = 0
    """For a rollback, the audit record that has already undone the change. Omitted if there is none."""
    breaks: list[str] = []
    """The warnings about what the change breaks, which `findings` repeats: hosts that lose their destination
    or their DNS answers, new findings of `gtm analyze --live`, and failed safety checks of a drain."""
    only_in_file: int = 0
    """For a dry run on `gtm up`, the number of resources in its file that the manifests omit."""
    undo_accepted: bool = False
    """For a dry run with `undo_if_broken`, whether the managers could undo the change."""
    undo_request: str = ""
    """For a change with `undo_if_broken`, its ID in `GET changes`."""
    undo_warnings: list[str] = []
    """For a request with `undo_if_broken`, what the managers cannot watch."""
    undone: dict[DocumentName, FailedSafetyCheck] = {}
    """For the dry run of an apply, the synced resources whose version was rolled back, with the reason."""
    changed: list[DocumentName] = []
    """The resources that `changes` describes."""
    finding_subjects: list[FindingSubject] = []
    """The severity and resource of each of the `findings`, except `breaks`."""
    held_edit: HeldEdit | None = None
    """For the dry run of an apply, the removal of DNS names that needs a confirmation."""


class Deleted(Struct):
    """The result of a deletion or of its dry run."""

    deleted: list[DocumentName]
    """The resources that were deleted. Empty with `dry_run`."""
    changes: list[str] = []
    """With `dry_run`, the resources that would be deleted."""
    refused: list[FailedSafetyCheck] = []
    """With `dry_run`, the failed safety checks. Empty if the deletion is allowed."""
    findings: list[str] = []
    """Warnings about what the deletion breaks, and about the connections that it closes."""
    breaks: list[str] = []
    """The warnings about what the change breaks, which `findings` repeats: hosts that lose their destination
    or their DNS answers, new findings of `gtm analyze --live`, and failed safety checks of a drain."""
    undo_accepted: bool = False
    """For a dry run with `undo_if_broken`, whether the managers could undo the change."""
    undo_request: str = ""
    """For a change with `undo_if_broken`, its ID in `GET changes`."""
    undo_warnings: list[str] = []
    """For a request with `undo_if_broken`, what the managers cannot watch."""
    is_mass_deletion: bool = False
    """With `dry_run`, whether the deletion exceeds the limit on mass deletions."""


class Foreseen(Struct):
    """The result of a dry run of an override change."""

    refused: list[FailedSafetyCheck]
    """The failed safety checks. Empty if the change is allowed."""
    forecast: Outlook
    """The effect on traffic once the change is complete."""
    peers: tuple[PeerOutcome, ...] = ()
    """What each peer would do. Only a `gtm up` node with peers has this field."""


class OverrideSet(Struct):
    """The override that was set."""

    id: str
    """The id to use when removing the override."""
    bound_services: tuple[str, ...] = ()
    """The services that a drain leaves in the cluster, because they are bound to it."""
    peers: tuple[PeerOutcome, ...] = ()
    """What each peer did. Only a `gtm up` node with peers has this field."""


class Removed(Struct):
    """The overrides that were removed."""

    removed: list[OverrideId]
    """Their ids."""
    peers: tuple[PeerOutcome, ...] = ()
    """What each peer did. Only a `gtm up` node with peers has this field."""


class Switched(Struct):
    """The overrides that a switchover set and removed."""

    set: list[OverrideId]
    """The ids of the new overrides."""
    removed: list[OverrideId]
    """The ids of the removed overrides."""
    peers: tuple[PeerOutcome, ...] = ()
    """What each peer did. Only a `gtm up` node with peers has this field."""


class Locked(Struct):
    """Whether overrides are locked."""

    locked: ReasonOrEmpty
    """Who locked overrides and why, or empty if they are unlocked."""


class Confirmed(Struct):
    """The result of confirming pending deletions."""

    confirmed: int
    """The number of deleted keys."""


class TrustBundle(Struct):
    """The trust bundle of one trust domain."""

    trust_domain: str
    """The trust domain."""
    bundle: SpiffeBundleJson
    """Its SPIFFE bundle document, as text."""


class Answered(Struct):
    """The response to a drill heartbeat."""

    end: ReasonOrEmpty
    """Why the drill must end now, or empty if it can continue."""


class Fault(Struct):
    """Why a request was rejected or failed."""

    code: Literal[
        "invalid",
        "unauthenticated",
        "forbidden",
        "not-found",
        "method",
        "refused",
        "stale",
        "too-large",
        "media-type",
        "too-many",
        "internal",
        "other-side",
        "unavailable",
    ]
    """The error code. docs/reference/api.md lists each code with its HTTP status."""
    faults: list[ErrorText]
    """All error messages, each with its fix."""
    by_resource: dict[DocumentName, ErrorText] = {}
    """For a rejected deletion, why each resource blocks it."""


class Failure(Struct):
    """The body of every error response."""

    error: Fault
    """The error."""


class Entered(Struct):
    """The result of entering a drill phase."""

    overrides: list[OverrideId]
    """Ids of the overrides that were set."""
    done: list[Sentence]
    """What each agent did. Set for the first phase only."""
