# SPDX-License-Identifier: Apache-2.0
"""Computes a ServiceExport's conditions, and the labels and annotations for its imports (KEP-1645).

`Valid` means that a Service of that name can be exported. `Ready` means that its endpoints are reported to
other clusters. `ExportConflict` means that a manager found differences between the clusters' exports.
"""

import re
from collections.abc import Iterator, Mapping, Sequence

import msgspec

from gtm.kubernetes.objects import KubernetesObject
from gtm.model.document_base import OBJECT
from gtm.model.multicluster_service import ExportConflict

_MAX_MESSAGE = 32768
MAX_METADATA_BYTES = 100_000
"""Size limit for exported labels and annotations. Kubernetes allows 262,144 bytes of annotations."""
_WORD = re.compile("[A-Za-z0-9]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?")
_MAX_PREFIX_LENGTH, _MAX_NAMES_SHOWN = 253, 3


class KubeStatusCondition(msgspec.Struct, frozen=True, rename="camel"):
    """An entry of `status.conditions`."""

    type: str = ""
    status: str = ""
    reason: str = ""
    message: str = ""
    last_transition_time: str = ""


class ExportStatus(msgspec.Struct, frozen=True):
    conditions: tuple[KubeStatusCondition, ...] | None = None


class ExportSpec(msgspec.Struct, frozen=True, rename="camel"):
    exported_labels: dict[str, str] | None = None
    exported_annotations: dict[str, str] | None = None


class ServiceExport(KubernetesObject, frozen=True, rename="camel"):
    """multicluster.x-k8s.io ServiceExport."""

    spec: ExportSpec = ExportSpec()
    status: ExportStatus = ExportStatus()


class ValidatedExportMetadata(msgspec.Struct, frozen=True):
    """The valid labels and annotations for imports, and errors for the invalid ones."""

    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    validation_errors: tuple[str, ...] = ()


def exported_metadata(export: ServiceExport | None) -> ValidatedExportMetadata:
    """Return the exported labels and annotations that are valid on a ServiceImport.

    An invalid one would make every API server reject the import, and the service would be unreachable.
    """
    spec = export.spec if export else ExportSpec()
    labels, annotations = spec.exported_labels or {}, spec.exported_annotations or {}
    entries = (*labels.items(), *annotations.items())
    size = sum(len(f"{name}{text}".encode()) for name, text in entries)
    if size > MAX_METADATA_BYTES:
        error = f"exportedLabels and exportedAnnotations have {size} bytes, more than {MAX_METADATA_BYTES}"
        return ValidatedExportMetadata(validation_errors=(f"{error}; none of them are applied to imports",))
    valid_labels = {
        name: text
        for name, text in labels.items()
        if _is_label_or_annotation_key(name) and _is_valid_label_value(text)
    }
    valid_annotations = {
        name: text for name, text in annotations.items() if _is_label_or_annotation_key(name.lower())
    }
    errors = (
        *_describe_invalid("exportedLabels", labels, valid_labels),
        *_describe_invalid("exportedAnnotations", annotations, valid_annotations),
    )
    return ValidatedExportMetadata(valid_labels, valid_annotations, errors)


def _is_label_or_annotation_key(text: str) -> bool:
    prefix, slash, name = text.rpartition("/")
    is_valid_prefix = len(prefix) <= _MAX_PREFIX_LENGTH and re.fullmatch(OBJECT, prefix) is not None
    return _WORD.fullmatch(name) is not None and (is_valid_prefix or not slash)


def _is_valid_label_value(text: str) -> bool:
    return not text or _WORD.fullmatch(text) is not None


def _describe_invalid(
    field_name: str, requested_entries: Mapping[str, str], valid_entries: Mapping[str, str]
) -> Iterator[str]:
    if invalid := sorted(requested_entries.keys() - valid_entries.keys()):
        names = ", ".join(repr(name[:70]) for name in invalid[:_MAX_NAMES_SHOWN])
        more = f" and {len(invalid) - _MAX_NAMES_SHOWN} more" if len(invalid) > _MAX_NAMES_SHOWN else ""
        yield f"{field_name}: Kubernetes does not accept {names}{more}; omitted from imports"


def export_conditions(
    export: ServiceExport,
    *,
    service_exists: bool,
    is_exported: bool,
    errors_for_message: Sequence[str],
    conflicts: Sequence[ExportConflict] | None = None,
    now_timestamp: str,
) -> tuple[KubeStatusCondition, ...] | None:
    """Return the desired conditions, or None if they are current. `now_timestamp` dates a transition.

    `conflicts` is None until a manager has evaluated them.
    """
    message = "; ".join(errors_for_message)
    if not service_exists:
        message = f"there is no Service {export.metadata.key}; create it, or delete this ServiceExport"
    if is_exported:
        reason = "Valid"
    elif service_exists:
        reason = "InvalidServiceType"
    else:
        reason = "NoService"
    ready = KubeStatusCondition("Ready", str(is_exported), "Exported" if is_exported else "Pending", "")
    before = {condition.type: condition for condition in export.status.conditions or ()}
    computed = [KubeStatusCondition("Valid", str(is_exported), reason, message), ready]
    if is_exported and conflicts is not None:
        reasons = ",".join(conflict.reason for conflict in conflicts) or "NoConflicts"
        details = "; ".join(conflict.message for conflict in conflicts)[:_MAX_MESSAGE]
        computed.append(KubeStatusCondition("Conflict", str(bool(conflicts)), reasons, details))
    wanted = tuple(
        with_transition_time(condition, before.get(condition.type), now_timestamp) for condition in computed
    )
    # A service that is not exported has no conflicts.
    replaced_types = {condition.type for condition in computed} | (set() if is_exported else {"Conflict"})
    conditions = (*wanted, *(condition for kind, condition in before.items() if kind not in replaced_types))
    return None if {condition.type: condition for condition in conditions} == before else conditions


def with_transition_time(
    condition: KubeStatusCondition, previous: KubeStatusCondition | None, now_timestamp: str
) -> KubeStatusCondition:
    """Set a condition's transition time to `now_timestamp`, unless its status is the same as `previous`."""
    is_unchanged = previous is not None and previous.status == condition.status
    return msgspec.structs.replace(
        condition,
        last_transition_time=previous.last_transition_time if is_unchanged and previous else now_timestamp,
    )
