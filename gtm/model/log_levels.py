# SPDX-License-Identifier: Apache-2.0
"""The records by which a manager asks an agent to read or set a gateway's log levels, and the reply."""

from typing import Annotated, Literal

import msgspec

from gtm.model.ids import StoreRevision, UnixTime

ALL_LOGGERS = "*"
DEFAULT_DURATION_S = 300.0
MAX_DURATION_S = 3600.0

LogLevel = Literal["trace", "debug", "info", "warning", "error", "critical", "off"]
LoggerName = Annotated[str, msgspec.Meta(pattern=r"^(\*|[a-z0-9_]+)$", max_length=64)]
LogLevelByLogger = Annotated[dict[LoggerName, LogLevel], msgspec.Meta(max_length=200)]
LogOverrideSeconds = Annotated[float, msgspec.Meta(ge=1, le=MAX_DURATION_S)]

NodeId = str
"""The node ID of an Envoy."""
ReportedLoggerName = str
"""The name of a logger as an Envoy reported it. Unlike `LoggerName`, it is not validated."""


class LogOverride(msgspec.Struct, frozen=True, kw_only=True):
    """`logs/<c>/<gateway>/override`: levels that last `for_s`, until `until_s` on the manager's clock."""

    levels: LogLevelByLogger
    for_s: LogOverrideSeconds
    until_s: UnixTime


class EnvoyLogLevels(msgspec.Struct, frozen=True, kw_only=True):
    """The log levels of one Envoy."""

    levels: dict[ReportedLoggerName, str] = {}
    """The level of each logger, as the Envoy reported it."""
    error: str = ""
    """Why the levels are unknown. Otherwise empty."""


class GatewayLogLevels(msgspec.Struct, frozen=True, kw_only=True):
    """The log levels of a gateway's replicas."""

    revision: StoreRevision
    """The store revision of the request that this responds to."""
    replicas: dict[NodeId, EnvoyLogLevels]
    """The connected Envoys, by node ID."""
    until_s: UnixTime | None = None
    """The Unix time at which the override expires. Null if there is none."""
