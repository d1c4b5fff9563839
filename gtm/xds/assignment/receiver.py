# SPDX-License-Identifier: Apache-2.0
"""Accumulates delta xDS responses into a cluster's complete assignment. Pure.

The sender ends each assignment with a marker. The receiver applies the assignment only when the marker's
digest matches the accumulated resources. Until then, the previous assignment stays in effect.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

import msgspec
from google.protobuf import wrappers_pb2
from google.protobuf.message import DecodeError

from gtm.model.errors import WireError
from gtm.model.ids import Position, PositionText, ServiceKey
from gtm.model.multicluster_service import ImportedService
from gtm.xds.resource import (
    ASSIGNMENT,
    IMPORT,
    SIDECAR,
    Resource,
    UpdatedResources,
    XdsSnapshot,
    digest_of,
    make_resource,
)
from gtm.xds.resources.names import MARKER


class _MarkerDigests(msgspec.Struct, frozen=True, omit_defaults=True):
    position: PositionText
    """The store position of the last content change, as `epoch.revision`."""
    digest: str
    """The digest of the resources that gateways need."""
    imports: str = ""
    """The digest of the service imports."""
    sidecars: str = ""
    """The digest of the sidecars' inbound resources."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AssignmentEndMarker:
    """Ends an assignment, and gives its position and the digest of its resources."""

    position: Position
    resources_digest: str
    imports_digest: str = ""
    """The digest of the service imports. A stored assignment may lack it."""
    sidecars_digest: str = ""
    """The digest of the sidecars' inbound resources, or empty if there are none."""


_EMPTY_DIGEST = digest_of(())


def compute_marker(assignment: XdsSnapshot) -> AssignmentEndMarker:
    sidecars_digest = assignment.version(SIDECAR) if assignment.of(SIDECAR) else ""
    imports_digest = assignment.version(IMPORT)
    return AssignmentEndMarker(
        position=assignment.position,
        resources_digest=assignment.digest(),
        imports_digest=imports_digest,
        sidecars_digest=sidecars_digest,
    )


def write_marker(marker: AssignmentEndMarker) -> Resource:
    """Serialise a marker. Its version depends only on content, so an unchanged assignment is not resent."""
    version = (
        marker.resources_digest
        if marker.imports_digest == _EMPTY_DIGEST
        else f"{marker.resources_digest}-{marker.imports_digest}"
    )
    if marker.sidecars_digest:
        version += f"+{marker.sidecars_digest}"
    text = msgspec.json.encode(
        _MarkerDigests(
            str(marker.position), marker.resources_digest, marker.imports_digest, marker.sidecars_digest
        )
    )
    return Resource(ASSIGNMENT, MARKER, version, wrappers_pb2.BytesValue(value=text).SerializeToString())


def read_marker(resource: Resource) -> AssignmentEndMarker:
    """Parse a marker. Raises WireError if the resource is not a marker."""
    try:
        body = msgspec.json.decode(
            wrappers_pb2.StringValue.FromString(resource.body).value, type=_MarkerDigests
        )
        position = Position.parse(body.position)
        return AssignmentEndMarker(
            position=position,
            resources_digest=body.digest,
            imports_digest=body.imports,
            sidecars_digest=body.sidecars,
        )
    except (DecodeError, msgspec.MsgspecError, ValueError) as error:
        raise WireError(f"resource {resource.name!r} is not an assignment marker: {error}") from error


def make_import(service: ServiceKey, service_import: ImportedService) -> Resource:
    """Build the resource that describes an exported service to agents."""
    text = msgspec.json.encode(service_import, order="deterministic").decode()
    return make_resource(IMPORT, str(service), wrappers_pb2.StringValue(value=text))


def read_import(resource: Resource) -> ImportedService:
    """Parse a resource from `make_import`. Raises WireError for any other resource."""
    try:
        return msgspec.json.decode(
            wrappers_pb2.StringValue.FromString(resource.body).value, type=ImportedService
        )
    except (DecodeError, msgspec.MsgspecError) as error:
        raise WireError(f"resource {resource.name!r} is not a service import: {error}") from error


def includes_imports(assignment: XdsSnapshot) -> bool:
    """Return whether the assignment has a list of imports, even an empty one. A stored one may not."""
    marker = assignment.of(ASSIGNMENT).get(MARKER)
    return marker is not None and bool(read_marker(marker).imports_digest)


@dataclass(frozen=True, slots=True, kw_only=True)
class PartialAssignment:
    """Resources accumulated so far, by type and name."""

    resources_by_type: Mapping[str, Mapping[str, Resource]] = field(default_factory=dict)

    @classmethod
    def of(cls, assignment: XdsSnapshot | None) -> PartialAssignment:
        """Start from a complete assignment, or empty if `assignment` is None."""
        return cls(resources_by_type=assignment.resources) if assignment else cls()

    def versions(self, type_url: str) -> dict[str, str]:
        return {name: resource.version for name, resource in self.resources_by_type.get(type_url, {}).items()}

    def apply(
        self, type_url: str, updates: Iterable[Resource], removed_names: Iterable[str]
    ) -> PartialAssignment:
        old = self.resources_by_type.get(type_url, {})
        if names_to_drop := set(removed_names):
            old = {name: resource for name, resource in old.items() if name not in names_to_drop}
        by_name = UpdatedResources(old, {resource.name: resource for resource in updates})
        return replace(self, resources_by_type={**self.resources_by_type, type_url: by_name})

    def complete(self) -> XdsSnapshot | None:
        """Return the complete assignment, or None if the resources do not match the marker's digests.

        Raises WireError if the marker is missing or malformed.
        """
        marker_resource = self.resources_by_type.get(ASSIGNMENT, {}).get(MARKER)
        if marker_resource is None:
            raise WireError(f"the assignment has no marker named {MARKER!r}")
        marker = read_marker(marker_resource)
        # Unchanged types keep the same mapping object, so consumers can skip them.
        non_empty = {type_url: by_name for type_url, by_name in self.resources_by_type.items() if by_name}
        snapshot = XdsSnapshot(position=marker.position, resources=non_empty)
        if snapshot.version(SIDECAR) != (marker.sidecars_digest or _EMPTY_DIGEST):
            return None
        imports_digest = snapshot.version(IMPORT)
        if snapshot.digest() != marker.resources_digest:
            return None
        if marker.imports_digest and marker.imports_digest != imports_digest:
            return None
        return snapshot
