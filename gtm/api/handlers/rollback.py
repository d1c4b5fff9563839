# SPDX-License-Identifier: Apache-2.0
"""`GET audit` and `POST rollback`: lists past changes, and undoes a change of resources.

A rollback is an ordinary change. It is validated, checked, atomic and audited, and can itself be undone.
"""

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

import msgspec
from aiohttp import web

from gtm.api.handlers.changes import DryRunRequest, actor_of, require_role
from gtm.api.http.pagination import page_headers, page_limit, unknown_cursor_error
from gtm.api.http.responses import json_response, read_body
from gtm.api.roles import role_for_documents
from gtm.control.errors import NotFound
from gtm.control.manager_protocol import Manager, wait_for_revision
from gtm.control.writes import audit_log, audit_store, transactions
from gtm.control.writes.file_ownership import check_file_owned
from gtm.control.writes.plan_change import prepare
from gtm.model.document import Document
from gtm.model.errors import ConfigError, RecordError, StaleWrite
from gtm.model.ids import (
    AuditSequenceNumber,
    AuthMethodName,
    DocumentKey,
    DocumentName,
    StoreKey,
    UnixTime,
    UserName,
)
from gtm.model.world import World
from gtm.store import codec
from gtm.store.bulk import staging
from gtm.store.bulk.stored_format import UndoEntry
from gtm.store.protocol import Entry
from gtm.store.ranges import read_entry, read_values

_CATCH_UP_S = 5.0
BULK_CATCH_UP_S = 120.0


class Rollback(DryRunRequest):
    """Body of `POST rollback`."""

    record: AuditSequenceNumber
    """The number of the audit record to undo, from `GET audit`."""


class _AuditRecord(msgspec.Struct):
    """The fields that every audit record has."""

    sequence: int = 0
    """The record's number in the audit log."""
    who: UserName = ""
    """The caller's name."""
    proof: AuthMethodName = ""
    """The authentication method."""
    why: str = ""
    """The reason that the caller gave."""
    action: str = ""
    forced: bool = False
    """Whether safety checks were overridden."""
    wall_time_s: UnixTime = 0.0
    documents: list[DocumentName] = []
    """The names of the written and deleted resources."""
    deleted: list[StoreKey] = []
    """The store keys of the deleted resources."""
    before: str = ""
    """The previous values of the resources, as `audit_log.pack_previous_values` encodes them."""
    bulk: str = ""
    """The ID of the bulk change, or empty for a single transaction."""


_COMMON_FIELDS = frozenset(_AuditRecord.__struct_fields__) | {"previous", "plan_time"}


@dataclass(slots=True)
class RollbackPlan:
    """The writes that undo a change."""

    documents_to_write: list[Document] = field(default_factory=list)
    keys_to_delete: list[DocumentKey] = field(default_factory=list)
    resources_changed_since: list[DocumentName] = field(default_factory=list)
    """The resources that were changed again after the audit record."""


class AuditLog:
    """The handler for `GET audit`."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager

    async def audit(self, request: web.Request) -> web.Response:
        """List the audit log, newest first."""
        store = self._manager.store
        after = request.query.get("after", "")
        limit = page_limit(request)
        first, last = await asyncio.gather(audit_store.first_sequence(store), audit_store.read_head(store))
        end = last.last_sequence + 1
        if after:
            end = int(after) if after.isascii() and after.isdigit() and len(after) <= 12 else 0
            if not end or not (await store.list(audit_log.key_of(end), keys_only=True)).entries:
                raise unknown_cursor_error(after)
        listed = await audit_store.keys_before(store, end, limit or end, first)
        records = [entry for entry in listed if audit_log.sequence_of(entry.key)]
        undoable_ids = await staging.undoable_ids(store)
        rows = [
            _audit_row(entry, undoable_ids)
            async for _, chunk in read_values(store, records)
            for entry in reversed(chunk)
        ]
        oldest = audit_log.sequence_of(records[0].key) if records else 0
        total = last.last_sequence - first + 1 if first else 0
        return json_response(rows, 200, page_headers(request, total, str(oldest) if oldest > first else ""))


def _audit_row(entry: Entry, undoable_bulk_ids: Collection[str]) -> dict[str, object]:
    record = _decode_audit_record(entry)
    return {
        "record": record.sequence,
        "at": record.wall_time_s,
        "who": record.who,
        "proof": record.proof,
        "why": record.why,
        "action": record.action,
        "forced": record.forced,
        "documents": record.documents,
        "details": _details(entry),
        "undoable": bool(record.before) or record.bulk in undoable_bulk_ids,
    }


class Rollbacks:
    """The handler for `POST rollback`."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager

    async def rollback(self, request: web.Request) -> web.Response:
        """Roll back a change of resources. With `dry_run`, only report the changes."""
        body = await read_body(request, Rollback)
        actor = None if body.dry_run else actor_of(request, body.reason, forced=body.force)
        manager = self._manager
        entry = await self._entry(body.record)
        world, rollback_plan = await self._plan_rollback(entry)
        prepared = await asyncio.to_thread(
            prepare, world, rollback_plan.documents_to_write, rollback_plan.keys_to_delete
        )
        file_errors = check_file_owned(
            manager, rollback_plan.documents_to_write, rollback_plan.keys_to_delete, dry_run=body.dry_run
        )
        failed_checks = [
            *file_errors,
            *_rollback_conflict_errors(body.record, rollback_plan.resources_changed_since),
            *prepared.failed_checks,
        ]
        result = {
            **prepared.to_response(),
            "refused": failed_checks,
            "changed_since": rollback_plan.resources_changed_since,
            "written": [],
        }
        result |= prepared.diff_response(dry_run=body.dry_run)
        if actor is not None:
            require_role(
                request,
                *role_for_documents(
                    [
                        *(document.key for document in rollback_plan.documents_to_write),
                        *rollback_plan.keys_to_delete,
                    ]
                ),
            )
            transactions.raise_unless_forced(failed_checks, actor)
            result["written"] = await transactions.change_documents(
                manager.store,
                world,
                rollback_plan.documents_to_write,
                rollback_plan.keys_to_delete,
                actor,
                "rollback",
                audit_details={"undoes": body.record},
            )
        return json_response(result)

    async def _plan_rollback(self, audit_entry: Entry) -> tuple[World, RollbackPlan]:
        manager = self._manager
        record = _decode_audit_record(audit_entry)
        if not record.bulk:
            await wait_until_caught_up(manager, audit_entry.mod_revision)
            world = manager.world
            return world, await asyncio.to_thread(plan_rollback, world, audit_entry)
        try:
            previous, end_revision = await staging.read_undo(manager.store, record.bulk)
            await wait_until_caught_up(manager, end_revision, BULK_CATCH_UP_S)
            world = manager.world
            return world, await asyncio.to_thread(
                _undo_bulk, world, previous, range(audit_entry.mod_revision, end_revision + 1)
            )
        except (ValueError, RecordError) as error:
            raise ConfigError(
                [f"record {record.sequence}: {error}; apply the earlier manifests instead"]
            ) from error

    async def _entry(self, audit_sequence: int) -> Entry:
        store = self._manager.store
        if audit_sequence > 0 and (entry := await read_entry(store, audit_log.key_of(audit_sequence))):
            return entry
        first = await audit_store.first_sequence(store)
        if 0 < audit_sequence < first:
            text = (
                f"record {audit_sequence}: was pruned from the audit log, "
                "so it can't be rolled back. The oldest "
                f"record is {first} (see `api.retention`). Apply the earlier manifests or restore a backup"
            )
            raise NotFound([text])
        raise NotFound([f"record {audit_sequence}: is not in the audit log; see `gtm rollback`"])


def _rollback_conflict_errors(audit_sequence: int, changed_resources: Sequence[str]) -> list[str]:
    if not changed_resources:
        return []
    return [
        (
            f"changed again since record {audit_sequence}: {', '.join(changed_resources)}: "
            "roll back the later changes "
            "first, or they will be lost"
        )
    ]


def plan_rollback(world: World, audit_entry: Entry) -> RollbackPlan:
    """Return the writes that undo an audit record. Raises ConfigError if it cannot be undone."""
    record = _decode_audit_record(audit_entry)
    if not record.before:
        problem = "changed no resources" if not record.documents else "has no previous values recorded"
        raise ConfigError([f"record {record.sequence}: {record.action} {problem}, so it can't be undone"])
    try:
        previous_values = audit_log.unpack_previous_values(record.before)
        rollback_plan = RollbackPlan()
        for key, value in previous_values.items():
            _undo_key(
                world,
                key,
                value,
                (audit_entry.mod_revision,),
                rollback_plan,
                was_deleted=key in record.deleted,
            )
    except (ValueError, RecordError) as error:
        raise ConfigError(
            [f"record {record.sequence}: {error}; apply the earlier manifests instead"]
        ) from error
    return rollback_plan


def _undo_bulk(world: World, previous_values: Sequence[UndoEntry], change_revisions: range) -> RollbackPlan:
    rollback_plan = RollbackPlan()
    for previous_value in previous_values:
        _undo_key(
            world,
            previous_value.key,
            previous_value.value,
            change_revisions,
            rollback_plan,
            was_deleted=previous_value.deleted,
        )
    return rollback_plan


def _undo_key(
    world: World,
    store_key: str,
    previous_value: bytes | None,
    change_revisions: Collection[int],
    rollback_plan: RollbackPlan,
    *,
    was_deleted: bool,
) -> None:
    """The change wrote `change_revisions`. A resource with another revision was changed since."""
    parsed_key = codec.parse_store_key(store_key)
    if parsed_key is None or parsed_key.kind is not codec.StoreKeyKind.DOCUMENT:
        raise ValueError(f"{store_key}: is not a resource key")
    document_key = DocumentKey(*parsed_key.variable_segments)
    current_revision = world.revisions.get(store_key, 0)
    expected_revisions = (0,) if was_deleted else change_revisions
    if current_revision not in expected_revisions:
        rollback_plan.resources_changed_since.append(str(document_key))
    if previous_value is not None:
        document = codec.decode(store_key, previous_value)
        assert isinstance(document, Document)  # every key below config/ is a resource
        if world.documents.get(document_key) != document or transactions.is_missing_from_store(
            world, document_key
        ):
            rollback_plan.documents_to_write.append(document)
    elif current_revision:
        rollback_plan.keys_to_delete.append(document_key)


async def wait_until_caught_up(manager: Manager, revision: int, timeout_s: float = _CATCH_UP_S) -> None:
    """Wait until the manager's state includes `revision`. Raises StaleWrite after `timeout_s`."""
    try:
        async with asyncio.timeout(timeout_s):
            await wait_for_revision(manager, revision)
    except TimeoutError:
        raise StaleWrite(f"this manager has not received revision {revision} yet") from None


def _details(audit_entry: Entry) -> dict[str, object]:
    """Return the action-specific fields of a record, such as its drill or its overrides."""
    try:
        fields = msgspec.json.decode(audit_entry.value, type=dict[str, object])
    except msgspec.DecodeError:
        return {}
    return {name: value for name, value in fields.items() if name not in _COMMON_FIELDS}


def _decode_audit_record(entry: Entry) -> _AuditRecord:
    try:
        return msgspec.json.decode(entry.value, type=_AuditRecord)
    except msgspec.DecodeError:
        return _AuditRecord(
            sequence=int(entry.key[-12:]) if entry.key[-12:].isdecimal() else 0, action="unreadable"
        )
