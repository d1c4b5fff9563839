# SPDX-License-Identifier: Apache-2.0
"""The Prometheus queries that supply a service's signals."""

import re
from typing import Annotated, Literal

from pydantic import Field

from gtm.model.syntax.quantity import Duration
from gtm.settings.base import SettingsPart

_PromqlQuery = Annotated[str, Field(min_length=1, max_length=2000)]
_RANGE = re.compile(r"\[\s*((?:\d+(?:ms|[smhd]))+)\s*[\]:]")
_UNITS_S = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400}
_DEFAULT_WINDOW_S = 60.0


class SignalQueries(SettingsPart):
    """Prometheus queries for the traffic that a service's endpoints receive in this cluster."""

    requests: _PromqlQuery
    """Requests per second, such as `sum(rate(http_requests_total{job="web"}[4m]))`."""
    errors: _PromqlQuery
    """Failed requests per second. End it with `or vector(0)`, because an empty result means no data."""
    latency: _PromqlQuery | None = None
    """Rates of a classic histogram's buckets, with the label `le`. Without it, latency is unknown."""
    latency_unit: Literal["s", "ms"] = "s"
    """Unit of the `le` label."""
    subset_label: str = "subset"
    """The label whose value names a subset. Series without it count only towards the whole service."""
    interval: Duration = Field(default=10.0, ge=0.1, le=300)
    """Time between two rounds of queries."""

    @property
    def window_s(self) -> float:
        """Return the shortest range in `requests`, which turns its rate into a sample size."""
        ranges = (
            sum(int(number) * _UNITS_S[unit] for number, unit in re.findall(r"(\d+)(ms|\w)", text))
            for text in _RANGE.findall(self.requests)
        )
        return float(min(filter(None, ranges), default=_DEFAULT_WINDOW_S))
