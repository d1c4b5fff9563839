# SPDX-License-Identifier: Apache-2.0
"""Decides whether the managers can watch a change, and undo it if it breaks a service."""

import asyncio
from collections.abc import Sequence

from gtm.control.manager import Manager
from gtm.control.writes.affected_services import affected_services
from gtm.control.writes.encoding import encode_change
from gtm.incidents.wording import abbreviate_names
from gtm.model.document import Cluster, Document, Federation, GlobalService
from gtm.model.errors import GuardRefused
from gtm.model.ids import DocumentKey
from gtm.model.world import World

_UNWATCHED_KINDS = (Cluster.__name__, Federation.__name__)


async def check_undo_request(
    manager: Manager,
    world: World,
    documents: Sequence[Document],
    keys_to_delete: Sequence[DocumentKey],
    *,
    dry_run: bool,
) -> list[str]:
    """Return why a change cannot have `--undo-if-broken`. For a real change, raise GuardRefused instead.

    Forcing does not help, because the caller would then rely on an undo that never comes.
    """
    changed = [document for document in documents if world.documents.get(document.key) != document]
    reasons = await asyncio.to_thread(_reasons_against, world, changed, keys_to_delete)
    if file := manager.resource_file():
        owned = file.owned_resources.intersection([*(each.key for each in changed), *keys_to_delete])
        reasons += [f"{key} comes from {file.path}" for key in sorted(owned)]
    errors = [f"{reason}, so this change cannot be undone automatically" for reason in reasons]
    if errors and not dry_run:
        raise GuardRefused("\n".join([*errors, "Nothing was changed. Repeat it without --undo-if-broken"]))
    return errors


def _reasons_against(
    world: World, documents: Sequence[Document], keys_to_delete: Sequence[DocumentKey]
) -> list[str]:
    changed_keys = [*(document.key for document in documents), *keys_to_delete]
    reasons = [f"{key} is a {key.kind}" for key in changed_keys if key.kind in _UNWATCHED_KINDS]
    if not reasons and (services := _single_active_services(world, documents, keys_to_delete)):
        reasons.append(f"it affects the single-active service {abbreviate_names(services)}")
    if changed_keys and encode_change(world, documents, keys_to_delete)[2] == "":
        reasons.append("the previous values are too large for the audit log")
    return reasons


def _single_active_services(
    world: World, documents: Sequence[Document], keys_to_delete: Sequence[DocumentKey]
) -> list[str]:
    """Return the affected services that are single-active before or after the change."""
    single_active = {
        f"{each.key.namespace}/{each.key.name}"
        for each in (*world.global_services().values(), *documents)
        if isinstance(each, GlobalService) and each.spec.routing.single_active
    }
    if not single_active:
        return []
    return sorted(filter(affected_services(world, documents, keys_to_delete).includes, single_active))
