# SPDX-License-Identifier: Apache-2.0
"""Normalises what kubectl, Helm and controllers add to a resource: server fields, nulls, old names. Pure."""

import re
from collections.abc import Collection

from gtm.model.document.istio.mixer_quota import MIXER_VERSION
from gtm.settings.yaml_parser import Raw

_SERVER_FIELDS = frozenset(
    {
        *(
            "creationTimestamp",
            "deletionGracePeriodSeconds",
            "deletionTimestamp",
            "finalizers",
            "generateName",
        ),
        *("generation", "managedFields", "ownerReferences", "resourceVersion", "selfLink", "uid"),
    }
)
"""The fields of Kubernetes' ObjectMeta that say nothing about traffic."""
_KEY = re.compile(r"[\w./*-]+")
"""A field, label or header name. YAML reads typos such as `{app:web}` as another kind of key with a null."""
_OLD_MEMQUOTA = re.compile(r"(?<![^.])memQuota(?![^.])")


def without_server_fields(manifest: dict[str, Raw]) -> dict[str, Raw]:
    """Remove the status and the API server's bookkeeping, so that exported resources apply unchanged."""
    metadata = manifest.get("metadata")
    if not isinstance(metadata, dict):
        return manifest
    user_metadata = {key: item for key, item in metadata.items() if key not in _SERVER_FIELDS}
    return {**{key: item for key, item in manifest.items() if key != "status"}, "metadata": user_metadata}


def without_nulls(value: Raw, unknown_keys_to_keep: Collection[object]) -> Raw:
    """Remove the keys whose value is null, as the Kubernetes API server does.

    The `unknown_keys_to_keep` stay, so that they are still reported. So do the nulls in an EnvoyFilter's
    patches.
    """
    if isinstance(value, list):
        return [without_nulls(item, unknown_keys_to_keep) for item in value]
    if not isinstance(value, dict):
        return value
    return {
        key: item if key == "value" else without_nulls(item, unknown_keys_to_keep)
        for key, item in value.items()
        if item is not None or key in unknown_keys_to_keep or not _KEY.fullmatch(str(key))
    }


def with_lowercase_memquota(manifest: dict[str, Raw]) -> dict[str, Raw]:
    """Replace `memQuota` with `memquota` in a Mixer resource's kind, adapter and handler references."""
    if manifest.get("apiVersion") != MIXER_VERSION:
        return manifest
    return {key: _lowercase_memquota(key, item) for key, item in manifest.items()}


def _lowercase_memquota(manifest_field_name: str, value: Raw) -> Raw:
    if isinstance(value, list):
        return [_lowercase_memquota(manifest_field_name, item) for item in value]
    if isinstance(value, dict):
        return {name: _lowercase_memquota(name, item) for name, item in value.items()}
    if isinstance(value, str) and manifest_field_name in {"kind", "adapter", "compiledAdapter", "handler"}:
        return _OLD_MEMQUOTA.sub("memquota", value)
    return value
