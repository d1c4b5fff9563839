# SPDX-License-Identifier: Apache-2.0
"""Immutable xDS resources (name, version and serialised body) and the snapshots that contain them.

A version is a hash of the deterministic serialisation, so it is the same across replicas and restarts.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import filterfalse
from operator import attrgetter
from typing import TYPE_CHECKING

from gtm.model.ids import Position
from gtm.xds.memo import SizeBoundedMemo

if TYPE_CHECKING:
    from google.protobuf.message import Message

_DIGEST_BYTES = 16
_DIGEST_RANGE = 1 << (8 * _DIGEST_BYTES)
_HASHES = SizeBoundedMemo(lambda part: hashlib.sha256(part).digest())

_PREFIX = "type.googleapis.com/"
CLUSTER = _PREFIX + "envoy.config.cluster.v3.Cluster"
ENDPOINT = _PREFIX + "envoy.config.endpoint.v3.ClusterLoadAssignment"
LISTENER = _PREFIX + "envoy.config.listener.v3.Listener"
ROUTE = _PREFIX + "envoy.config.route.v3.RouteConfiguration"
SECRET = _PREFIX + "envoy.extensions.transport_sockets.tls.v3.Secret"
RUNTIME = _PREFIX + "envoy.service.runtime.v3.Runtime"
EXTENSION_CONFIG = _PREFIX + "envoy.config.core.v3.TypedExtensionConfig"
"""The type of ECDS, which carries JWT providers and Wasm modules from an agent to its gateways."""

ASSIGNMENT = _PREFIX + "gtm.v1.Assignment"
"""gtm's marker type: a StringValue with the JSON `{position, digest}`. The marker is always sent last, so
that an agent can apply a whole assignment atomically."""

IMPORT = _PREFIX + "gtm.v1.Import"
"""gtm's type for service imports, which agents write to their clusters: a StringValue with JSON. Imports are
excluded from the marker's `digest`, so that agents that do not know this type still accept assignments."""

SIDECAR = _PREFIX + "gtm.v1.Sidecar"
"""gtm's type for the inbound resources of one service's sidecars, listed in a DeltaDiscoveryResponse. Like
imports, they are excluded from the marker's `digest`."""

_FOR_AGENTS = frozenset({ASSIGNMENT, IMPORT, SIDECAR})

PUSH_ORDER = (RUNTIME, SECRET, CLUSTER, ENDPOINT, LISTENER, ROUTE, IMPORT, SIDECAR, ASSIGNMENT)
"""The make-before-break order in which types are sent on an ADS stream."""

TypeUrl = str
"""The type URL of an xDS resource, such as `CLUSTER`."""
XdsResourceName = str
"""The name of an xDS resource, which is unique within its type."""


class Resource:
    """An immutable xDS resource. `body` is the serialised message for Any.value.

    The body may be given in parts. They are stored unjoined, so thousands of resources can share them.
    """

    __slots__ = ("_parts", "fingerprint", "name", "ttl_s", "type_url", "version")

    def __init__(
        self,
        type_url: str,
        name: str,
        version: str,
        body: bytes | Sequence[bytes],
        *,
        ttl_s: float | None = None,
    ) -> None:
        self.type_url = type_url
        self.name = name
        self.version = version
        self.ttl_s = ttl_s
        """Seconds after which a client with TTL support drops the resource unless it is renewed."""
        self._parts = (body,) if isinstance(body, bytes) else tuple(body)
        text = f"{type_url} {name} {version}"
        hashed = hashlib.blake2b(text.encode(), digest_size=_DIGEST_BYTES).digest()
        self.fingerprint = int.from_bytes(hashed, "big")
        """A hash of the type, name and version. `digest_of` sums these hashes."""

    @property
    def parts(self) -> tuple[bytes, ...]:
        """The parts of the serialised message. Their concatenation is the body."""
        return self._parts

    @property
    def body(self) -> bytes:
        return self._parts[0] if len(self._parts) == 1 else b"".join(self._parts)

    def with_version(self, version: str) -> Resource:
        """Return a copy with a different version."""
        return Resource(self.type_url, self.name, version, self._parts, ttl_s=self.ttl_s)

    def with_ttl(self, ttl_s: float) -> Resource:
        """Return a copy with a TTL. The version includes the TTL, so a new TTL is an update (xDS, "TTL")."""
        return Resource(self.type_url, self.name, f"{self.version}+{ttl_s:g}s", self._parts, ttl_s=ttl_s)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Resource):
            return NotImplemented
        return self.fingerprint == other.fingerprint and (
            self._parts == other._parts or self.body == other.body
        )

    def __hash__(self) -> int:
        return self.fingerprint

    def __repr__(self) -> str:
        return f"Resource({self.type_url!r}, {self.name!r}, {self.version!r})"


def make_resource(type_url: str, name: str, message: Message) -> Resource:
    """Serialise a protobuf message deterministically and version it by content."""
    return resource_from_bytes(type_url, name, message.SerializeToString(deterministic=True))


def resource_from_bytes(type_url: str, name: str, body: bytes | Sequence[bytes]) -> Resource:
    """Build a resource from a serialised message or from its parts.

    For parts, the version is a hash of their cached hashes, because many resources share a few parts.
    """
    hashed = hashlib.sha256(body if isinstance(body, bytes) else b"".join(map(_HASHES.__getitem__, body)))
    return Resource(type_url, name, hashed.hexdigest()[:16], body)


@dataclass(frozen=True, kw_only=True)
class XdsSnapshot:
    """All resources for one group of gateways, by type URL and name."""

    position: Position = Position(0, 0)
    resources: Mapping[TypeUrl, Mapping[XdsResourceName, Resource]] = field(default_factory=dict)

    def of(self, type_url: str) -> Mapping[str, Resource]:
        return self.resources.get(type_url, {})

    def version(self, type_url: str) -> str:
        """Return the version of a whole type, for state-of-the-world clients."""
        return _digest_text(_fingerprint_sum(self.of(type_url)))

    def digest(self) -> str:
        """Return a hash of all resources that gateways need. It does not depend on the position."""
        return self._digest

    @cached_property
    def _digest(self) -> str:
        needed = (by_name for url, by_name in self.resources.items() if url not in _FOR_AGENTS)
        return _digest_text(sum(map(_fingerprint_sum, needed)))


def make_snapshot(position: Position, resources: Iterable[Resource]) -> XdsSnapshot:
    """Build a snapshot. Raises ValueError if two resources have the same type and name."""
    by_type: dict[str, dict[str, Resource]] = {}
    for resource in resources:
        by_name = by_type.setdefault(resource.type_url, {})
        if resource.name in by_name:
            raise ValueError(f"two resources of {resource.type_url} are named {resource.name!r}")
        by_name[resource.name] = resource
    return XdsSnapshot(position=position, resources=by_type)


class UpdatedResources(dict[str, Resource]):
    """Resources by name that remember how they differ from their predecessor. Never modify one.

    Comparing the two or computing a digest then costs as much as the change.
    The predecessor is not kept alive.
    """

    __slots__ = ("_predecessor_token", "changed", "fingerprint_sum", "token")

    def __init__(self, before: Mapping[str, Resource], added_or_replaced: dict[str, Resource]) -> None:
        super().__init__(before)
        self.update(added_or_replaced)
        self.changed: dict[str, Resource] = {}
        self.fingerprint_sum: int = _fingerprint_sum(before)
        for name, resource in added_or_replaced.items():
            old = before.get(name)
            if old is None or old.version != resource.version:
                self.changed[name] = resource
            self.fingerprint_sum += resource.fingerprint - (old.fingerprint if old else 0)
        self.token = object()
        self._predecessor_token: object = before.token if isinstance(before, UpdatedResources) else None

    def is_successor_of(self, before: Mapping[str, Resource]) -> bool:
        return type(before) is UpdatedResources and self._predecessor_token is before.token


def changed_resources(before: Mapping[str, Resource], after: Mapping[str, Resource]) -> dict[str, Resource]:
    if after is before:
        return {}
    if type(after) is UpdatedResources and after.is_successor_of(before):
        return after.changed
    return {
        name: resource
        for name, resource in after.items()
        if (old := before.get(name)) is not resource and (old is None or old.version != resource.version)
    }


def removed_names(before: Mapping[str, Resource], after: Mapping[str, Resource]) -> set[str]:
    if after is before or (type(after) is UpdatedResources and after.is_successor_of(before)):
        return set()
    return set(filterfalse(after.__contains__, before))


def digest_of(resources: Iterable[Resource]) -> str:
    """Hash types, names and versions. The hash is a sum, so it is cheap and independent of order."""
    return _digest_text(sum(map(attrgetter("fingerprint"), resources)))


def updated_digest(
    old_digest: str, old_resources: Mapping[str, Resource], added_or_replaced: Mapping[str, Resource]
) -> str:
    """Return the `digest_of` a set of resources after the updated ones have replaced their namesakes."""
    total = int(old_digest, 16)
    for name, resource in added_or_replaced.items():
        total += resource.fingerprint - (old_resources[name].fingerprint if name in old_resources else 0)
    return _digest_text(total)


def _fingerprint_sum(by_name: Mapping[str, Resource]) -> int:
    if type(by_name) is UpdatedResources:
        return by_name.fingerprint_sum
    return sum(map(attrgetter("fingerprint"), by_name.values()))


def _digest_text(fingerprint_sum: int) -> str:
    return f"{fingerprint_sum % _DIGEST_RANGE:0{_DIGEST_BYTES * 2}x}"
