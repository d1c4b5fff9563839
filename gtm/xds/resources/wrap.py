# SPDX-License-Identifier: Apache-2.0
"""Well-known protobuf wrappers, so that equal values have equal bytes. Never builds an Envoy resource."""

from typing import Any

from envoy.config.core.v3 import config_source_pb2
from google.protobuf import any_pb2, duration_pb2, wrappers_pb2


def pack(message: Any) -> any_pb2.Any:
    """The message in its carrier, with equal bytes for equal messages."""
    packed = any_pb2.Any()
    packed.Pack(message, deterministic=True)
    return packed


def seconds(value: float) -> duration_pb2.Duration:
    """A Duration, exact to the millisecond."""
    duration = duration_pb2.Duration()
    set_seconds(duration, value)
    return duration


def set_seconds(duration: duration_pb2.Duration, value: float) -> None:
    """The same in place."""
    whole, milliseconds = divmod(round(value * 1000), 1000)
    duration.seconds, duration.nanos = whole, milliseconds * 1_000_000


def uint32(value: int) -> wrappers_pb2.UInt32Value:
    """A UInt32Value; zero is a value, not an absence."""
    return wrappers_pb2.UInt32Value(value=value)


def boolean(value: bool) -> wrappers_pb2.BoolValue:
    """A BoolValue; false is a value, not an absence."""
    return wrappers_pb2.BoolValue(value=value)


def from_stream() -> config_source_pb2.ConfigSource:
    """Delivered on the same aggregated stream."""
    return config_source_pb2.ConfigSource(
        ads=config_source_pb2.AggregatedConfigSource(),
        resource_api_version=config_source_pb2.ApiVersion.V3,
    )
