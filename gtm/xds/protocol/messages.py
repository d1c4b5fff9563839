# SPDX-License-Identifier: Apache-2.0
"""Parses xDS discovery requests and serialises discovery responses. Pure."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial

from envoy.config.core.v3.base_pb2 import Node
from envoy.service.discovery.v3 import discovery_pb2
from google.protobuf import empty_pb2
from google.protobuf.message import DecodeError, Message
from google.protobuf.unknown_fields import UnknownFieldSet
from google.rpc import status_pb2

from gtm.model.envoy_release import EnvoyRelease, format_release
from gtm.model.errors import WireError
from gtm.model.ids import Position
from gtm.xds.protocol.subscription import ClientImplementation, ParsedXdsRequest, Variant, XdsResponse
from gtm.xds.resource import Resource
from gtm.xds.resources.names import CONNECTS_BEFORE_HANDSHAKE, WASM_CAN_CRASH

POSITION_KEY = "gtm.position"
SERVING_KEY = "gtm-serving"
"""Initial metadata key. The server sends it, with its position, when it starts to serve a stream."""

_LIMITATIONS_FIXED_IN = {CONNECTS_BEFORE_HANDSHAKE: (1, 37, 0), WASM_CAN_CRASH: (1, 38, 2)}
_RELEASE_MARKER = "gtm.envoy_release."
"""Added to the extensions of an Envoy, followed by its release."""

TTL_FEATURE = "xds.config.supports-resource-ttl"
"""The client feature that announces TTL support (xDS, "TTL")."""

JOINED_FEATURE = "gtm.joined-marker"
"""An agent's client feature: the delta response with the marker may also carry resources of another type."""

PUSH_FEATURE = "gtm.assignment-push"
"""An agent's client feature: it subscribes to the marker last, and ACKs only responses that have a nonce."""

MAX_NAMES = 100_000
"""Maximum number of resource names in one request. Only a broken or hostile client sends more."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerIdentity:
    """The peer's authenticated identity. It is empty on a plaintext listener."""

    spiffe_ids: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeInfo:
    """The Node in a client's first request.

    `snapshot_position` is the position of the client's snapshot. `extensions` names the extensions built into
    Envoy.
    """

    id: str
    cluster: str = ""
    metadata: Mapping[str, str] = field(default_factory=dict)
    snapshot_position: Position | None = None
    user_agent: str = ""
    client_features: frozenset[str] = frozenset()
    extensions: frozenset[str] = frozenset()
    envoy_version: tuple[int, int] | None = None

    @property
    def client_kind(self) -> ClientImplementation:
        """The client implementation, according to its user agent."""
        kinds = {"envoy": ClientImplementation.ENVOY, "gRPC": ClientImplementation.GRPC}
        return next(
            (kind for name, kind in kinds.items() if self.user_agent.startswith(name)),
            ClientImplementation.OTHER,
        )

    def understands_ttl(self, variant: Variant) -> bool:
        """Return whether the client supports TTLs. This is always false for state of the world, where Envoy
        1.40 reads a CDS heartbeat as an empty response and crashes with SIGSEGV on an RDS heartbeat."""
        return variant is Variant.DELTA and TTL_FEATURE in self.client_features


def read_node(node: Node) -> NodeInfo:
    """Parse an Envoy Node. Raises WireError if its position is malformed."""
    metadata = {key: value.string_value for key, value in node.metadata.fields.items() if value.string_value}
    position = None
    if text := metadata.get(POSITION_KEY):
        try:
            position = Position.parse(text)
        except ValueError as error:
            raise WireError(f"node.metadata[{POSITION_KEY!r}] is {text!r}, not epoch.revision") from error
    version = node.user_agent_build_version.version
    envoy_version = (version.major_number, version.minor_number) if version.major_number else None
    extensions = {extension.name for extension in node.extensions}
    if extensions and envoy_version is not None:
        release = (*envoy_version, version.patch)
        extensions.update(name for name, fixed_in in _LIMITATIONS_FIXED_IN.items() if release < fixed_in)
        extensions.add(_RELEASE_MARKER + format_release(release))
    return NodeInfo(
        id=node.id,
        cluster=node.cluster,
        metadata=metadata,
        snapshot_position=position,
        user_agent=node.user_agent_name,
        client_features=frozenset(node.client_features),
        extensions=frozenset(extensions),
        envoy_version=envoy_version,
    )


def reported_releases(envoy_extensions: Iterable[str]) -> tuple[EnvoyRelease, ...]:
    """Return the release that `read_node` has added to an Envoy's extensions, if any."""
    pattern = re.escape(_RELEASE_MARKER) + r"([0-9]{1,9})\.([0-9]{1,9})\.([0-9]{1,9})"
    matches = (re.fullmatch(pattern, name) for name in envoy_extensions if name.startswith(_RELEASE_MARKER))
    return tuple(sorted((int(match[1]), int(match[2]), int(match[3])) for match in matches if match))


def parse_request(message_type: type[Message], wire: bytes) -> Message:
    """Parse a request, even if its NACK message is invalid UTF-8. Envoy can truncate it mid-character."""
    try:
        return message_type.FromString(wire)
    except DecodeError:
        detail = _raw_field(wire, message_type.DESCRIPTOR.fields_by_name["error_detail"].number)
        error_text = _raw_field(detail, status_pb2.Status.MESSAGE_FIELD_NUMBER)
        # Keep the byte count, so that the enclosing length prefixes stay valid.
        sanitized = error_text.decode(errors="ignore").encode().ljust(len(error_text))
        return message_type.FromString(wire.replace(detail, detail.replace(error_text, sanitized)))


def _raw_field(wire: bytes, field_number: int) -> bytes:
    fields = UnknownFieldSet(empty_pb2.Empty.FromString(wire))
    values = (
        fields[index].data for index in range(len(fields)) if fields[index].field_number == field_number
    )
    return next((data for data in values if isinstance(data, bytes)), b"")


def read_request(
    message: discovery_pb2.DiscoveryRequest | discovery_pb2.DeltaDiscoveryRequest,
    variant: Variant,
    stream_type_url: str = "",
) -> ParsedXdsRequest:
    """Convert a DiscoveryRequest or DeltaDiscoveryRequest to a `ParsedXdsRequest`.

    A single-type stream has a `stream_type_url`, and its requests may omit the type URL. Raises WireError for
    a different type, for a missing type on an ADS stream, and for too many resource names.
    """
    type_url = message.type_url or stream_type_url
    if not type_url:
        raise WireError("a request on an aggregated stream must carry a type_url")
    if stream_type_url and type_url != stream_type_url:
        raise WireError(f"this stream is for {stream_type_url}, not for {type_url}")
    error = message.error_detail.message if message.HasField("error_detail") else None
    build = partial(ParsedXdsRequest, type_url=type_url, nonce=message.response_nonce, nack_message=error)
    if variant is Variant.SOTW:
        assert isinstance(message, discovery_pb2.DiscoveryRequest)
        request = build(resource_names=tuple(message.resource_names), version=message.version_info)
    else:
        assert isinstance(message, discovery_pb2.DeltaDiscoveryRequest)
        request = build(
            resource_names=tuple(message.resource_names_subscribe),
            names_to_unsubscribe=tuple(message.resource_names_unsubscribe),
            initial_versions=dict(message.initial_resource_versions),
        )
    if (
        len(request.resource_names) + len(request.names_to_unsubscribe) + len(request.initial_versions)
        > MAX_NAMES
    ):
        raise WireError(f"a request may list at most {MAX_NAMES} names")
    return request


def render_content(
    response: XdsResponse, variant: Variant, control_plane_id: str = "", *, with_ttl: bool = False
) -> bytes:
    """Serialise a DiscoveryResponse or DeltaDiscoveryResponse without its nonce.

    Resource bodies are copied unparsed. An empty `control_plane_id` is omitted.
    """
    message: discovery_pb2.DiscoveryResponse | discovery_pb2.DeltaDiscoveryResponse
    # Fields are filled in place, because protobuf copies a message that is passed to a constructor.
    if variant is Variant.SOTW:
        message = discovery_pb2.DiscoveryResponse(version_info=response.version)
        for resource in response.resources:
            message.resources.add(type_url=resource.type_url, value=resource.body)
    else:
        message = discovery_pb2.DeltaDiscoveryResponse(system_version_info=response.version)
        if response.removed:
            message.removed_resources.extend(response.removed)
        for resource in response.resources:
            _fill_resource(message.resources.add(), resource, with_ttl, response.heartbeat)
    message.type_url = response.type_url
    if control_plane_id:
        message.control_plane.identifier = control_plane_id
    return message.SerializeToString()


def render_nonce(nonce: str, variant: Variant) -> bytes:
    """Serialise only the nonce, for appending to `render_content`. Protobuf merges concatenated messages."""
    message_type = (
        discovery_pb2.DiscoveryResponse if variant is Variant.SOTW else discovery_pb2.DeltaDiscoveryResponse
    )
    return message_type(nonce=nonce).SerializeToString()


def _fill_resource(
    message: discovery_pb2.Resource, resource: Resource, with_ttl: bool, is_heartbeat: bool
) -> None:
    message.name = resource.name
    message.version = resource.version
    if not is_heartbeat:
        packed = message.resource
        packed.type_url = resource.type_url
        packed.value = resource.body
    if with_ttl and resource.ttl_s is not None:
        message.ttl.FromNanoseconds(round(resource.ttl_s * 1e9))
