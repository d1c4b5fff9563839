# SPDX-License-Identifier: Apache-2.0
"""Applies one patch to a copy, and keeps the result only if it is valid and no protected field changed.

A bad patch is therefore skipped without affecting the others. Patched resources are marked in their metadata,
so that a gateway's NACK can be traced to an EnvoyFilter.

Gateways skip a mirror whose Envoy cluster is missing. If a domain is repeated, the first virtual host keeps
it, and the virtual hosts of services come first.
"""

from collections.abc import Callable, Iterable

from envoy.config.core.v3 import base_pb2
from google.protobuf.message import Message

from gtm.policy.envoy_filter.proto_constraints import violations
from gtm.settings.validation_errors import render_path
from gtm.xds.patches.patch import Patch, PatchResults
from gtm.xds.patches.proto_merge import merge
from gtm.xds.resources.names import PATCHES_METADATA


def try_patch[PatchedMessage: Message](
    message: PatchedMessage,
    patch: Patch,
    resource_description: str,
    results: PatchResults,
    *,
    apply_if_matching: Callable[[PatchedMessage], str | None],
    check_change: Callable[[PatchedMessage], str],
) -> PatchedMessage:
    """Return the patched message, or the original object if the patch does not apply.

    `apply_if_matching` returns '' on success, None if nothing matches, or an error. `check_change` returns an
    error if a protected field changed.
    """
    patched = type(message)()
    patched.CopyFrom(message)
    outcome = apply_if_matching(patched)
    if outcome is None:
        return message
    reason = outcome or check_change(patched)
    if reason:
        results.record_rejected(patch, resource_description, reason)
        return message
    results.record_applied(patch)
    return patched


def merge_patch_value(destination: Message, patch: Patch) -> str:
    """Merge the patch's value. Return the first validation error in the patched fields, or ''."""
    assert patch.value is not None
    merge(destination, patch.value, replace_lists=patch.operation == "MERGE_AND_REPLACE_LIST")
    patched_fields = frozenset(field.name for field, _ in patch.value.ListFields())
    for path, reason in violations(destination, only_fields=patched_fields):
        return f"{render_path(path)} {reason}"
    return ""


def record_applied_patches(metadata: base_pb2.Metadata, patches: Iterable[Patch]) -> None:
    """Record each applied patch's EnvoyFilter and hash. Editing its other patches changes nothing here."""
    patch_hashes = metadata.filter_metadata[PATCHES_METADATA]
    for patch in patches:
        field = patch_hashes.fields[str(patch.envoy_filter_key)]
        field.string_value = f"{field.string_value} {patch.content_hash}".strip()
