# SPDX-License-Identifier: Apache-2.0
"""Maps store keys to record types, and encodes and decodes records as JSON. Pure.

Machine-written records may have unknown fields, so an older reader works with a newer writer. A known field
of the wrong type rejects only that record. Resources are strict: a misspelled field is rejected.
"""

import math
import re
import weakref
from dataclasses import dataclass
from enum import StrEnum
from ipaddress import ip_address
from typing import Self

import msgspec
import pydantic

from gtm.model.agent_access import AgentAccess, OpenWatches
from gtm.model.calendar import Calendar
from gtm.model.certificate_report import CertificateReport
from gtm.model.challenge import Challenges
from gtm.model.change_samples import SHARED_HOSTS, ChangeSample
from gtm.model.document import KINDS, Document
from gtm.model.document_base import HOST, DocumentBase
from gtm.model.errors import RecordError
from gtm.model.exposed_root import ExposedRoot, JoiningVoter
from gtm.model.hook import HookInventory
from gtm.model.hosts.confirmed_removals import ConfirmedRemovals
from gtm.model.ids import ProcessInstanceId, Sentence, ServiceKey, StoreRevision
from gtm.model.ledger import ClusterLedger, HostOwner, ServiceLedger
from gtm.model.lineage import Lineage
from gtm.model.override import ClearedOverrides, Override
from gtm.model.readiness import ReadinessRecord
from gtm.model.recovery_run import RecoveryRun
from gtm.model.report import ClusterProfile, GatewayStatus, HeadlessEndpointShard, LoadReport, ServiceReport
from gtm.model.revocations import Revocations
from gtm.model.rollout import RolloutRecord
from gtm.model.signals import LATENCY_BOUNDS_MS, Signal, SignalReport, signal_shard
from gtm.model.single_active import ActiveRecord
from gtm.model.site_backup import SiteBackup
from gtm.model.syntax.ip_prefix import is_address
from gtm.model.syntax.target_address import address_in_target_key
from gtm.model.vote import UNRESOLVED, TargetVotes, Vantage, WitnessHeartbeat
from gtm.store.protocol import Entry
from gtm.store.record_location import RecordLocation


class Epoch(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`epoch`: identifies the store's current history. Incremented each time the store loses history."""

    number: int
    cluster_id: int
    lineage: Lineage = Lineage()
    """The ID and ancestors of this history, after a takeover or restore."""
    rivals: tuple[Lineage, ...] = ()
    """The histories of other stores whose takeovers conflict with this store's."""


class DeletionApproval(msgspec.Struct, frozen=True, kw_only=True):
    """`confirm`: an operator's approval of all bulk deletions at or before revision `at`."""

    owner: str
    """The user who approved the deletions."""
    reason: str
    at: StoreRevision
    """The etcd revision up to which deletions are approved."""


class LeaderRecord(msgspec.Struct, frozen=True, kw_only=True):
    """`elections/<role>`: the leader for a role. `notes` are its alerts, shared with other processes."""

    name: str
    """The name of the leading process."""
    instance: ProcessInstanceId
    """A random ID that distinguishes the leader from an earlier process with the same name."""
    notes: tuple[Sentence, ...] = ()


StoreRecord = (
    Document
    | WitnessHeartbeat
    | Vantage
    | TargetVotes
    | ClusterProfile
    | ServiceReport
    | HeadlessEndpointShard
    | LoadReport
    | SignalReport
    | GatewayStatus
    | CertificateReport
    | Override
    | ClearedOverrides
    | ClusterLedger
    | ServiceLedger
    | HostOwner
    | Revocations
    | AgentAccess
    | OpenWatches
    | ExposedRoot
    | JoiningVoter
    | SiteBackup
    | ConfirmedRemovals
    | Challenges
    | RolloutRecord
    | ActiveRecord
    | RecoveryRun
    | ReadinessRecord
    | HookInventory
    | Calendar
    | Epoch
    | DeletionApproval
    | LeaderRecord
    | float
    | str
)


class StoreKeyKind(StrEnum):
    """The table of stored records: the key, the JSON type, and the path in `World` (see `RecordLocation`).

    `_decode_record` decodes the kinds that have no type. `WorldBuilder` handles those that have no path.
    """

    DOCUMENT = "config/{kind}/{ns}/{name}", None, "documents[kind, ns, name]"
    HEARTBEAT = "witnesses/{witness}/heartbeat", WitnessHeartbeat, "heartbeats[witness]"
    VANTAGE = "witnesses/{witness}/vantage/{cluster}", Vantage, "vantages[witness][cluster]"
    TARGET_VOTES = "witnesses/{witness}/targets/{ns}/{name}", TargetVotes, "target_votes[ns, name][witness]"
    PROFILE = "clusters/{cluster}/profile", ClusterProfile, "profiles[cluster]"
    SERVICE = "clusters/{cluster}/services/{ns}/{name}", ServiceReport, "services[ns, name][cluster]"
    ENDPOINTS = (
        "clusters/{cluster}/endpoints/{ns}/{name}/{shard}",
        HeadlessEndpointShard,
        "endpoints[ns, name][cluster, shard]",
    )
    LOAD = "clusters/{cluster}/load/{shard}", LoadReport, "loads[cluster][shard]"
    SIGNALS = "clusters/{cluster}/signals/{shard}", SignalReport, "signal_reports[cluster][shard]"
    GATEWAY = "clusters/{cluster}/gateways/{node}", GatewayStatus, "gateways[cluster][node]"
    CERTIFICATES = "clusters/{cluster}/certificates", CertificateReport, "certificates[cluster]"
    BUNDLE = "clusters/{cluster}/bundle", None, "bundles[cluster]"
    OVERRIDES_REVISION = "overrides/_revision", None  # must precede OVERRIDE
    OVERRIDE = "overrides/{id}", Override, "overrides[id]"
    CLEARED = "cleared/{cluster}", ClearedOverrides, "cleared[cluster]"
    CLUSTER_LEDGER = "ledger/{witness}", ClusterLedger, "cluster_ledgers[witness]"
    SERVICE_LEDGER = "ledger/{ns}/{name}", ServiceLedger, "service_ledgers[ns, name]"
    HOST_OWNER = "ledger/_/hosts/{host}", HostOwner, "host_owners[host]"
    ROLLOUT = "rollouts/{ns}/{name}", RolloutRecord, "rollouts[ns, name]"
    ACTIVE = "active/{ns}/{name}", ActiveRecord, "active[ns, name]"
    RECOVERY = "recoveries/{ns}/{name}", RecoveryRun, "recovery_runs[ns, name]"
    READINESS = "readiness/{ns}/{name}", ReadinessRecord, "readiness[ns, name]"
    HOOKS = "clusters/{cluster}/hooks", HookInventory, "hook_inventories[cluster]"
    TRUST = "trust/{domain}", None, "trust[domain]"
    REVOCATIONS = "revocations/{name}", Revocations, "revocations[name]"
    AGENT_ACCESS = "agent-access/{cluster}", AgentAccess, "agent_access[cluster]"
    OPEN_WATCHES = "open-watches/{cluster}", OpenWatches, "open_watches[cluster]"
    SITE_BACKUP = "witnesses/{vm}/backup", SiteBackup, "site_backups[vm]"
    EXPOSED_ROOT = "exposed-root/{vm}", ExposedRoot, "exposed_roots[vm]"
    JOINING_VOTER = "joining-voter/{vm}", JoiningVoter, "joining_voters[vm]"
    CONFIRMED_REMOVALS = "confirmed-removals/{name}", ConfirmedRemovals, "confirmed_removals[name]"
    KEY_CHALLENGES = "ledger/_/challenges/{key}", Challenges, "key_challenges[key]"
    AGENT_CHALLENGES = "clusters/{cluster}/challenges", Challenges, "agent_challenges[cluster]"
    CLOCK = "clock", float
    CALENDAR = "ledger/_/clock/calendar", Calendar
    EPOCH = "epoch", Epoch
    CONFIRM = "confirm", DeletionApproval
    ELECTION = "elections/{role}", LeaderRecord

    json_type: type | None
    location: RecordLocation | None

    def __new__(cls, key_template: str, json_type: type | None, world_path: str = "") -> Self:
        kind = str.__new__(cls, key_template)
        kind._value_ = key_template
        kind.json_type = json_type
        kind.location = RecordLocation(key_template, world_path) if world_path else None
        return kind


LOCATIONS = {kind: kind.location for kind in StoreKeyKind if kind.location}
"""The kinds of record that `World` keeps in maps."""


@dataclass(frozen=True, slots=True)
class ParsedKey:
    """A parsed key: its kind and its variable segments, in key order."""

    kind: StoreKeyKind
    variable_segments: tuple[str, ...]


_DECODERS: dict[StoreKeyKind, msgspec.json.Decoder[StoreRecord]] = {
    kind: msgspec.json.Decoder(kind.json_type) for kind in StoreKeyKind if kind.json_type
}

MAX_ENDPOINTS_PER_SHARD = 500
"""Maximum endpoints per record, which keeps it far below the store's request size limit."""

MAX_BYTES_WITH_DEFAULTS = 500_000
"""Size above which a resource is stored without its default values, so that thousands of routes fit in one
store request.
"""

_LARGE_DOCUMENT_CACHE: dict[int, bytes] = {}
"""Encoded large resources by `id`, while they exist. Every save of the state encodes all resources, and
encoding a large one blocks the other threads."""

_LABEL = re.compile("[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
_HOST = re.compile(HOST)
_MAX_HOST_LENGTH = 253

_MIN_WINDOW_S = 0.001
_MAX_COUNT = 1 << 53

_KIND_BY_SEGMENT = {kind.lower(): kind for kind in KINDS}


def _index_patterns_by_shape() -> dict[tuple[str, int], tuple[tuple[tuple[str, ...], StoreKeyKind], ...]]:
    shapes: dict[tuple[str, int], tuple[tuple[tuple[str, ...], StoreKeyKind], ...]] = {}
    for kind in StoreKeyKind:
        segments = tuple("*" if segment.startswith("{") else segment for segment in kind.split("/"))
        shape = (segments[0], len(segments))
        shapes[shape] = (*shapes.get(shape, ()), (segments, kind))
    return shapes


_SHAPES = _index_patterns_by_shape()


def parse_store_key(key: str) -> ParsedKey | None:
    """Parse a relative key. Returns None for other keys (audit, drills, a newer release's keys)."""
    segments = key.split("/")
    for pattern, key_kind in _SHAPES.get((segments[0], len(segments)), ()):
        names = _match_key_pattern(pattern, segments)
        if names is None:
            continue
        if key_kind is StoreKeyKind.DOCUMENT:
            resource_kind = _KIND_BY_SEGMENT.get(names[0])
            if not resource_kind:
                return None
            namespace = "" if names[1] == "_" else names[1]
            return ParsedKey(key_kind, (resource_kind, namespace, names[2]))
        return ParsedKey(key_kind, names)
    return None


def _match_key_pattern(pattern_segments: tuple[str, ...], key_segments: list[str]) -> tuple[str, ...] | None:
    names = []
    for expected, segment in zip(pattern_segments, key_segments, strict=True):
        if expected == "*":
            if not segment:
                return None
            names.append(segment)
        elif expected != segment:
            return None
    return tuple(names)


def encode(record: StoreRecord) -> bytes:
    """Return the stored form: JSON in field order, or unchanged text for bundles and counters."""
    if isinstance(record, str):
        return record.encode()
    if isinstance(record, DocumentBase):
        return _encode_document(record)
    return msgspec.json.encode(record)


def _encode_document(document: DocumentBase) -> bytes:
    if (cached := _LARGE_DOCUMENT_CACHE.get(id(document))) is not None:
        return cached
    with_defaults = document.model_dump_json(exclude_none=True).encode()
    if len(with_defaults) <= MAX_BYTES_WITH_DEFAULTS:
        return with_defaults
    without_defaults = _LARGE_DOCUMENT_CACHE[id(document)] = document.model_dump_json(
        exclude_none=True, exclude_defaults=True, round_trip=True
    ).encode()
    weakref.finalize(document, _LARGE_DOCUMENT_CACHE.pop, id(document), None)
    return without_defaults


def decode(key: str, value: bytes) -> StoreRecord:
    """Decode the record at a relative key. Raises RecordError with the key, field and reason."""
    parsed_key = parse_store_key(key)
    if parsed_key is None:
        raise RecordError(f"{key}: unknown kind of key")
    return decode_at(parsed_key, key, value)


def decode_if_valid[T](entry: Entry | None, record_type: type[T]) -> T | None:
    try:
        record = decode(entry.key, entry.value) if entry else None
    except RecordError:
        return None
    return record if isinstance(record, record_type) else None


def decode_at(parsed_key: ParsedKey, key: str, value: bytes) -> StoreRecord:
    """Like `decode`, for a key that is already parsed."""
    try:
        record = _decode_record(parsed_key, value)
    except pydantic.ValidationError as error:
        raise RecordError(f"{key}: {_describe_errors(error)}") from error
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise RecordError(f"{key}: {error}") from error
    problem = _validate_record(parsed_key, record)
    if problem:
        raise RecordError(f"{key}: {problem}")
    return record


def _decode_record(parsed_key: ParsedKey, value: bytes) -> StoreRecord:
    match parsed_key.kind:
        case StoreKeyKind.DOCUMENT:
            return KINDS[parsed_key.variable_segments[0]].model_validate_json(value)
        case StoreKeyKind.TRUST | StoreKeyKind.OVERRIDES_REVISION:
            return value.decode("ascii" if parsed_key.kind is StoreKeyKind.OVERRIDES_REVISION else "utf-8")
        case StoreKeyKind.BUNDLE:
            # The value must be a JSON object; gtm.federation interprets it.
            msgspec.json.decode(value, type=dict[str, msgspec.Raw])
            return value.decode()
        case kind:
            return _DECODERS[kind].decode(value)


def _describe_errors(error: pydantic.ValidationError) -> str:
    return "; ".join(
        f"{'.'.join(str(segment) for segment in detail['loc']) or 'document'}: {detail['msg']}"
        for detail in error.errors(include_url=False, include_input=False, include_context=False)
    )


def _validate_record(parsed_key: ParsedKey, record: StoreRecord) -> str | None:
    """Return a validation error that types cannot catch, such as a mismatched key or impossible counts."""
    if isinstance(record, DocumentBase):
        document_key = record.key
        return (
            None
            if document_key == parsed_key.variable_segments
            else (f"metadata: names {document_key}, which does not match the key")
        )
    if isinstance(record, ServiceReport):
        return _validate_service_report(record)
    if isinstance(record, HeadlessEndpointShard):
        return _validate_endpoints(record)
    if isinstance(record, SignalReport):
        return _validate_signals(record, parsed_key.variable_segments[1])
    if isinstance(record, TargetVotes):
        return _validate_votes(record)
    if isinstance(record, LoadReport):
        for load in record.loads:
            if load.requests_per_second < 0:
                return f"loads: {load.service} from {load.source}: requests_per_second is negative"
    if parsed_key.kind is StoreKeyKind.OVERRIDES_REVISION and not (
        isinstance(record, str) and record.isdecimal()
    ):
        return "is not a change counter; the next override change repairs it"
    if isinstance(record, float) and not (math.isfinite(record) and record >= 0):
        return "is not a time in seconds"
    if isinstance(record, Epoch) and record.number < 1:
        return "number: must be at least 1"
    return None


def _validate_service_report(record: ServiceReport) -> str | None:
    """Check that the counts are consistent and that the hosts are valid DNS names."""
    for locality in record.localities:
        counts = (locality.healthy, locality.degraded, locality.draining)
        if min(counts) < 0 or sum(counts) > locality.total:
            problem = "healthy, degraded and draining are negative or exceed total"
            return f"localities: {locality.locality}: {problem}"
    for host in record.hosts:
        if len(host) > _MAX_HOST_LENGTH or not _HOST.fullmatch(host.removeprefix("*.")):
            return f"exposure: hosts: {host[:_MAX_HOST_LENGTH]!r} is not a valid host name"
    return None


def _validate_signals(record: SignalReport, shard: str) -> str | None:
    """Check that each service is in its own shard and that its counts are possible."""
    for service, signal in record.services.items():
        try:
            ServiceKey.parse(service)
        except ValueError as error:
            return f"services: {error}"
        if signal_shard(service) != shard:
            return f"services: {service} belongs in shard {signal_shard(service)}"
        if not all(map(_is_possible, (signal, *signal.subsets.values()))):
            return f"services: {service}: a count or the window is out of range"
    for sample in record.calls:
        try:
            if not (sample.to_partners or sample.from_partner) or sample.service:
                ServiceKey.parse(sample.service)
        except ValueError as error:
            return f"calls: {error}"
        if not (sample.signal.attempts and _is_possible(sample.signal)):
            return "calls: a count or the window is out of range"
    for responses in record.responses:
        try:
            ServiceKey.parse(responses.service)
        except ValueError as error:
            return f"responses: {error}"
        if responses.window_s <= 0 or min(responses.usual_per_s, responses.successes, responses.failures) < 0:
            return "responses: a count or the window is out of range"
    return next(filter(None, map(_validate_change_sample, record.changes)), None)


def _validate_change_sample(sample: ChangeSample) -> str | None:
    try:
        if sample.service != SHARED_HOSTS:
            ServiceKey.parse(sample.service)
    except ValueError as error:
        return f"changes: {error}"
    counts = [
        number for each in sample.outcomes for number in (each.count, each.expected, each.count - each.new)
    ]
    counts += [sample.successes, sample.counted_twice]
    if sample.window_s <= 0 or min(sample.baseline_s, sample.usual_per_s, *counts) < 0:
        return "changes: a count or the window is out of range"
    return None


def _is_possible(signal: Signal) -> bool:
    counts = (
        (signal.attempts, signal.errors),
        (signal.attempts, signal.abandoned or 0),
        *signal.callers.values(),
    )
    return (
        signal.window_s >= _MIN_WINDOW_S
        and all(0 <= errors <= attempts < _MAX_COUNT for attempts, errors in counts)
        and len(signal.latency) <= len(LATENCY_BOUNDS_MS) + 1
        and all(0 <= count < _MAX_COUNT for count in (*signal.latency, *signal.statuses.values()))
    )


def _validate_votes(record: TargetVotes) -> str | None:
    """Check the addresses that host names resolved to, because DNS returns them."""
    for target, results in record.targets.items():
        for address in results:
            if address not in {UNRESOLVED, target, address_in_target_key(target)} and not is_address(address):
                return f"targets: {address[:_MAX_HOST_LENGTH]!r} is not an IP address"
    return None


def _validate_endpoints(record: HeadlessEndpointShard) -> str | None:
    """Check the shard size, and that each endpoint has a valid DNS label and IP address."""
    if len(record.endpoints) > MAX_ENDPOINTS_PER_SHARD:
        return f"endpoints: has {len(record.endpoints)}, more than {MAX_ENDPOINTS_PER_SHARD}"
    for endpoint in record.endpoints:
        if not _LABEL.fullmatch(endpoint.hostname):
            return f"endpoints: {endpoint.hostname!r} is not a valid DNS label"
        try:
            ip_address(endpoint.address)
        except ValueError as error:
            return f"endpoints: {error}"
    return None


def decode_or_none[T](value: bytes | None, record_type: type[T]) -> T | None:
    """Return None for a deleted or invalid record."""
    try:
        return msgspec.json.decode(value or b"", type=record_type)
    except msgspec.MsgspecError, UnicodeDecodeError:
        return None
