# SPDX-License-Identifier: Apache-2.0
"""Caches the last assignment on disk, to serve gateways while managers and etcd are down.

The file is replaced atomically. An unreadable file is logged and ignored. Assignments hold no private keys.
"""

from pathlib import Path

import msgspec

from gtm.model.ids import Position, PositionText
from gtm.xds.resource import Resource, XdsSnapshot, make_snapshot
from gtm_agent.saved_file import SavedFile

FILE_NAME = "assignment.bin"


class _OnDiskXdsResource(msgspec.Struct, frozen=True, array_like=True):
    type_url: str
    name: str
    version: str
    body: bytes


class _CachedAssignment(msgspec.Struct, frozen=True, kw_only=True):
    position: PositionText
    """The assignment's `Position`, as text."""
    region: str
    resources: tuple[_OnDiskXdsResource, ...]


class AssignmentCache:
    """Stores the assignment and the cluster's region in one directory."""

    def __init__(self, directory: Path) -> None:
        self._file: SavedFile[tuple[XdsSnapshot, str]] = SavedFile(
            directory / FILE_NAME, _encode, _decode, checksum=True
        )

    def save(self, assignment: XdsSnapshot, region: str) -> None:
        """Write and sync the file. This blocks and can raise OSError."""
        self._file.write((assignment, region))

    def remove(self) -> None:
        """Delete the file. Raises OSError."""
        self._file.path.unlink(missing_ok=True)

    def load(self) -> tuple[XdsSnapshot, str] | None:
        """Return the assignment and the region, or None if the file is missing or unreadable."""
        return self._file.load()


def _encode(assignment_and_region: tuple[XdsSnapshot, str]) -> bytes:
    assignment, region = assignment_and_region
    content = _CachedAssignment(
        position=str(assignment.position),
        region=region,
        resources=tuple(
            _OnDiskXdsResource(resource.type_url, resource.name, resource.version, resource.body)
            for resources_by_name in assignment.resources.values()
            for resource in resources_by_name.values()
        ),
    )
    return msgspec.msgpack.encode(content)


def _decode(body: bytes) -> tuple[XdsSnapshot, str]:
    content = msgspec.msgpack.decode(body, type=_CachedAssignment)
    resources = (Resource(*msgspec.structs.astuple(item)) for item in content.resources)
    return make_snapshot(Position.parse(content.position), resources), content.region
