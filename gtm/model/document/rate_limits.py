# SPDX-License-Identifier: Apache-2.0
"""The `rateLimits` section of a `GlobalService`, with its validation."""

from typing import Annotated, Literal, Self

from pydantic import AfterValidator, Field, model_validator

from gtm.model.document.istio.http_route_fields import (
    HeaderName,
    ModifiableHeaderName,
    SentHeaderValue,
    StringMatchOrAny,
    StringMatchPart,
)
from gtm.model.document_base import Label, Part, raise_validation_errors
from gtm.model.syntax.quantity import Duration

PositiveCount = Annotated[int, Field(ge=1, le=1_000_000_000)]


_STATUSES = frozenset({*range(400, 418), *range(421, 425), 426, 428, 429, 431, *range(500, 509), 510, 511})


def _check_status_code(value: int) -> int:
    """Accept only registered error statuses, because Envoy rejects a configuration with any other."""
    if value not in _STATUSES:
        raise ValueError(f"{value} is not a registered error status (RFC 9110, 15.5 and 15.6)")
    return value


class LimitedRequestsPart(Part):
    """Selects the requests that count against the limit. All conditions must match."""

    path: StringMatchPart | None = None
    """The path, without the query."""
    methods: tuple[Annotated[str, Field(pattern=r"^[A-Z]{1,32}$")], ...] = ()
    """HTTP methods. The default is all methods."""
    headers: dict[HeaderName, StringMatchOrAny] = Field(default={})
    """Header matches. `{}` only requires the header to be present."""


class EachClientPart(Part):
    """How clients are identified. Set exactly one field."""

    header: HeaderName | None = None
    """Identify clients by this header's value. Requests without it count as one client."""
    address: bool = False
    """Identify clients by the IP address that the first gateway saw. IPv6 clients are grouped by /64."""

    @model_validator(mode="after")
    def _one_client_key(self) -> Self:
        if (self.header is not None) == self.address:
            raise ValueError("header: set either header or address: true")
        return self


class RateLimitPart(Part):
    """A limit on the number of requests per time window."""

    name: Label
    """Name, unique in the service."""
    requests: PositiveCount
    """Number of requests allowed per window."""
    per: Duration = Field(default=1.0, ge=0.05, le=86400)
    """Length of the window."""
    burst: PositiveCount | None = None
    """Number of requests allowed at once after an idle period. The default is `requests`."""
    match: LimitedRequestsPart = LimitedRequestsPart()
    """Requests that count against the limit. The default is all requests."""
    each_client: EachClientPart | None = None
    """Apply the limit to each client separately. By default all clients share it."""
    of: Literal["gateway", "fleet"] = "gateway"
    """Scope of the limit. `gateway` applies it to each gateway. `fleet` divides it equally among all gateways
    of all clusters."""


class RateLimitsPart(Part):
    """Rate limits that gateways enforce for the service."""

    rules: tuple[RateLimitPart, ...] = Field(min_length=1, max_length=100)
    """The limits. A request must be within every limit that matches it."""
    sides: tuple[Literal["egress", "public", "ingress"], ...] = Field(
        default=("egress", "public"), min_length=1
    )
    """Listeners that enforce the limits. `egress` (in-cluster callers) and `public` (external clients) count
    each request once, where it enters. `ingress` counts requests from other clusters."""
    status: Annotated[int, AfterValidator(_check_status_code)] = 429
    """HTTP status of the response to a rate-limited request."""
    headers: dict[ModifiableHeaderName, SentHeaderValue] = Field(default={}, max_length=10)
    """Headers of that response, such as `retry-after`."""

    @model_validator(mode="after")
    def _unique(self) -> Self:
        names = [rule.name for rule in self.rules]
        duplicates = sorted({name for name in names if names.count(name) > 1})
        raise_validation_errors([f"rules: two have the name {name}" for name in duplicates])
        return self
