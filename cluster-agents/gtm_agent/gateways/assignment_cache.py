# SPDX-License-Identifier: Apache-2.0
"""Caches the last assignment on disk, to serve gateways while managers and etcd are down.

The file is replaced atomically. An unreadable file is logged and ignored. Assignments hold no private keys.
"""

import hashlib
from pathlib import Path

import msgspec
import structlog

from gtm.model.ids import Position, PositionText
from gtm.runtime.files.atomic import replace_file
from gtm.xds.resource import Resource, XdsSnapshot, make_snapshot

_log = structlog.get_logger()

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
        self._path = directory / FILE_NAME

    def save(self, assignment: XdsSnapshot, region: str) -> None:
        """Write and sync the file. This blocks and can raise OSError."""
        content = _CachedAssignment(
            position=str(assignment.position),
            region=region,
            resources=tuple(
                _OnDiskXdsResource(resource.type_url, resource.name, resource.version, resource.body)
                for resources_by_name in assignment.resources.values()
                for resource in resources_by_name.values()
            ),
        )
        body = msgspec.msgpack.encode(content)
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(self._path, hashlib.sha256(body).digest() + body, 0o600)

    def remove(self) -> None:
        """Delete the file. Raises OSError."""
        self._path.unlink(missing_ok=True)

    def load(self) -> tuple[XdsSnapshot, str] | None:
        """Return the assignment and the region, or None if the file is missing or unreadable."""
        try:
            data = self._path.read_bytes()
        except FileNotFoundError:
            return None
        except OSError as error:
            _log.error("cached_assignment_unreadable", path=str(self._path), reason=str(error))
            return None
        checksum, body = data[:32], data[32:]
        try:
            if hashlib.sha256(body).digest() != checksum:
                raise ValueError("checksum mismatch")
            content = msgspec.msgpack.decode(body, type=_CachedAssignment)
            resources = (Resource(*msgspec.structs.astuple(item)) for item in content.resources)
            return make_snapshot(Position.parse(content.position), resources), content.region
        except (ValueError, msgspec.MsgspecError) as error:
            _log.error("cached_assignment_broken", path=str(self._path), reason=str(error))
            return None
