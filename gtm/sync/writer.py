# SPDX-License-Identifier: Apache-2.0
"""Writes and deletes resources by compare-and-swap, so that clusters never undo each other's changes. IO."""

import json
from collections.abc import Awaitable, Callable, Sequence

import msgspec
import structlog

from gtm.api.client import ApiClient, ConditionalBody
from gtm.api.http.conditional import etag_of
from gtm.model.errors import ConfigError, GuardRefused, StaleWrite
from gtm.model.held_edit import HeldEdit
from gtm.model.ids import DocumentKey
from gtm.runtime.retry import Backoff
from gtm.sync.reconcile import JsonObject, key_of

_log = structlog.get_logger()
_MAX_ATTEMPTS = 6


class ResourceWriter:
    """Changes resources only while they are as in `stored_resources`. Otherwise it raises StaleWrite."""

    def __init__(
        self, managers: ApiClient, stored_resources: Sequence[JsonObject], audit_reason: str
    ) -> None:
        self._managers = managers
        self._audit_reason = audit_reason
        self.stored = {key_of(resource): resource for resource in stored_resources}
        self._listing = stored_resources
        self.warnings: dict[DocumentKey, Sequence[str]] = {}
        """What the managers expect the change of each resource to break."""

    async def apply(
        self, resources: Sequence[JsonObject], *, undo_if_broken: bool = False, confirmed_digest: str = ""
    ) -> list[str]:
        """Return the names of the resources that changed."""
        body: JsonObject = {"text": _manifests(resources)}
        if undo_if_broken:
            body["undo_if_broken"] = True
        if confirmed_digest:
            body["confirm"] = confirmed_digest
        response = await self._send(self._managers.post, body, list(map(key_of, resources)))
        self._record_warnings(list(map(key_of, resources)), response)
        return list(response["written"])

    async def delete(
        self,
        keys: Sequence[DocumentKey],
        *,
        confirmed_digest: str = "",
        replacements: Sequence[JsonObject] = (),
    ) -> None:
        body = _deletion(keys)
        if confirmed_digest:
            body["confirm"] = confirmed_digest
        if replacements:
            body["replacements"] = _manifests(replacements)
        changed = [*keys, *map(key_of, replacements)]
        self._record_warnings(keys, await self._send(self._managers.delete, body, changed))

    async def held_edit(self, resources: Sequence[JsonObject]) -> HeldEdit | None:
        """Return the removal of DNS names for which writing all these resources needs a confirmation."""
        try:
            response = await self._managers.post(
                "documents", {"text": _manifests(resources), "dry_run": True}
            )
        except ConfigError:  # The writes report the invalid resource.
            return None
        held: HeldEdit | None = msgspec.convert(response.get("held_edit"), HeldEdit | None)
        return held

    async def is_mass_deletion(self, keys: Sequence[DocumentKey]) -> bool | None:
        """Return None if the managers reject the dry run."""
        try:
            response = await self._managers.delete("documents", {**_deletion(keys), "dry_run": True})
        except ConfigError, GuardRefused:
            return None
        is_mass_deletion: bool | None = response.get("is_mass_deletion")
        return is_mass_deletion

    def _record_warnings(self, keys: Sequence[DocumentKey], response: JsonObject) -> None:
        if warnings := response.get("breaks"):
            _log.warning("change_breaks_traffic", documents=[str(key) for key in keys], warnings=warnings)
            self.warnings |= dict.fromkeys(keys, tuple(warnings))

    async def _send(
        self,
        send: Callable[[str, object], Awaitable[JsonObject]],
        body: JsonObject,
        keys: Sequence[DocumentKey],
    ) -> JsonObject:
        """The entity tag covers all resources, so try again if only unrelated resources changed."""
        backoff = Backoff(0.05, 1.0)
        for _ in range(_MAX_ATTEMPTS):
            current = {key_of(resource): resource for resource in self._listing}
            if any(current.get(key) != self.stored.get(key) for key in keys):
                break
            etag = etag_of(msgspec.json.encode(self._listing))
            try:
                return await send("documents", ConditionalBody({**body, "reason": self._audit_reason}, etag))
            except StaleWrite:
                await backoff.wait()
                self._listing = await self._managers.get("documents")
        raise StaleWrite("another client changed the resources first")


def _manifests(resources: Sequence[JsonObject]) -> str:
    return "\n---\n".join(map(json.dumps, resources))


def _deletion(keys: Sequence[DocumentKey]) -> JsonObject:
    return {"documents": [[key.kind, key.namespace, key.name] for key in keys]}
