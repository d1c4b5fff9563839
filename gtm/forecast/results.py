# SPDX-License-Identifier: Apache-2.0
"""Demand forecasts and drain advice as the API returns them. Clients load these without numpy."""

from typing import Literal

import msgspec

from gtm.model.ids import RequestsPerSecond, ServiceName, UnixTime


class ForecastPoint(msgspec.Struct, frozen=True):
    """The mean demand of five minutes, in requests per second."""

    at: UnixTime
    """The start of the five minutes, as Unix time."""
    expected: RequestsPerSecond
    """The expected demand."""
    low: RequestsPerSecond | None
    """The lower end of the interval, or null if the history is too short for this horizon."""
    high: RequestsPerSecond | None
    """The upper end of the interval, or null if the history is too short for this horizon."""
    model: str
    """The model with the most weight at this horizon."""


class PredictedOverload(msgspec.Struct, frozen=True):
    """When demand exceeds a limit."""

    scope: Literal["cluster", "without-largest", "fleet"]
    """One cluster with today's traffic split, all clusters but the largest, or all clusters."""
    cluster: str
    """The cluster, or the largest cluster. Empty for the whole fleet."""
    limit: RequestsPerSecond
    """The capacity times the target utilisation, in requests per second."""
    expected_at: UnixTime | None
    """When the expected demand exceeds the limit, as Unix time, or null if it does not."""
    earliest_at: UnixTime | None
    """When the upper end of the interval exceeds the limit, or null if it does not."""


class DemandForecast(msgspec.Struct, frozen=True):
    """A service's expected demand."""

    service: ServiceName
    """The service, as `namespace/name`."""
    history_from: UnixTime
    """The start of the history, as Unix time."""
    history_until: UnixTime
    """The start of the last five minutes that have data."""
    interval_percent: int
    """How often the actual demand should lie between `low` and `high`."""
    points: list[ForecastPoint]
    """One point for every five minutes, from now on."""
    overloads: list[PredictedOverload]
    """One entry for each limit. Empty if the service's capacity is unknown."""


class DrainAdvice(msgspec.Struct, frozen=True):
    """Whether the other clusters can carry the demand that is expected during a drain."""

    until: UnixTime
    """The end of the forecast, as Unix time. It is at most 7 days ahead."""
    services: int
    """The number of the cluster's services that were forecast."""
    skipped: int
    """The number of its services without history or capacity, or for which time ran out."""
    warnings: list[str]
    """One sentence for each service that may exceed the limit of its other clusters."""
