# SPDX-License-Identifier: Apache-2.0
"""Helpers for common protobuf and Envoy messages. Equal values serialise to equal bytes."""

from collections.abc import Iterable

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import config_source_pb2
from google.protobuf import any_pb2, duration_pb2, wrappers_pb2
from google.protobuf.message import Message

_TYPES = "type.googleapis.com/"
_DELIMITED = 2
"""https://protobuf.dev/programming-guides/encoding/#length-types"""


def pack(message: Message) -> any_pb2.Any:
    """Pack a message into an Any, with deterministic serialisation."""
    packed = any_pb2.Any()
    pack_into(packed, message)
    return packed


def pack_into(target: any_pb2.Any, message: Message) -> None:
    target.type_url = _TYPES + message.DESCRIPTOR.full_name
    target.value = message.SerializeToString(deterministic=True)


def as_field(field_number: int, message: Message) -> bytes:
    """Serialise `message` as field `field_number` (below 16) of a parent message, without a deep copy."""
    body = message.SerializeToString(deterministic=True)
    head, size = [field_number << 3 | _DELIMITED], len(body)
    while size >> 7:
        head.append(size & 0x7F | 0x80)
        size >>= 7
    return bytes([*head, size]) + body


def proto_duration(value: float) -> duration_pb2.Duration:
    """Return a Duration, rounded to the millisecond."""
    duration = duration_pb2.Duration()
    set_seconds(duration, value)
    return duration


def set_seconds(duration: duration_pb2.Duration, duration_s: float) -> None:
    """Set an existing Duration, rounded to the millisecond."""
    whole_seconds, milliseconds = divmod(round(duration_s * 1000), 1000)
    duration.seconds, duration.nanos = whole_seconds, milliseconds * 1_000_000


def uint32(value: int) -> wrappers_pb2.UInt32Value:
    """Return a UInt32Value, which distinguishes zero from unset."""
    return wrappers_pb2.UInt32Value(value=value)


def boolean(value: bool) -> wrappers_pb2.BoolValue:
    """Return a BoolValue, which distinguishes false from unset."""
    return wrappers_pb2.BoolValue(value=value)


def ads_config_source() -> config_source_pb2.ConfigSource:
    return config_source_pb2.ConfigSource(
        ads=config_source_pb2.AggregatedConfigSource(), resource_api_version=config_source_pb2.ApiVersion.V3
    )


def set_endpoints(cluster: cluster_pb2.Cluster, hosts_and_ports: Iterable[tuple[str, int]]) -> None:
    """List the hosts and ports of a cluster that does not use EDS, all in one locality."""
    cluster.load_assignment.cluster_name = cluster.name
    group = cluster.load_assignment.endpoints.add()
    for host, port in hosts_and_ports:
        socket = group.lb_endpoints.add().endpoint.address.socket_address
        socket.address, socket.port_value = host, port
