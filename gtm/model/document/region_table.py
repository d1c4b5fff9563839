# SPDX-License-Identifier: Apache-2.0
"""The `RegionTable` resource: latency and egress prices between regions."""

from typing import Literal, Self

from pydantic import Field, model_validator

from gtm.model.document_base import ClusterWideBase, Part, raise_validation_errors
from gtm.model.syntax.quantity import Duration

RegionZoneOrWildcard = str
"""A region, `region/zone`, or `*`."""
PricePerGigabyte = float
"""The price of one gigabyte of traffic, in the table's currency."""


class RegionPairPart(Part):
    """Latency and price between two locations. They apply both ways unless the reverse pair sets its own."""

    source: RegionZoneOrWildcard = Field(min_length=1, max_length=253)
    """Where requests come from: a region, `region/zone`, or `*` for any."""
    destination: RegionZoneOrWildcard = Field(min_length=1, max_length=253)
    """Where requests go: a region, `region/zone`, or `*` for any other region."""
    round_trip: Duration | None = Field(default=None, ge=0, le=60)
    """Round-trip time, used when the source's agent has no measurement."""
    egress_price: PricePerGigabyte | None = Field(default=None, ge=0, le=1000)
    """Price per gigabyte. Use the same currency throughout."""


class RegionTableSpec(Part):
    """Round-trip times and prices between locations. The most specific matching pair applies."""

    pairs: tuple[RegionPairPart, ...] = Field(min_length=1)
    """Pairs of locations with a known round-trip time or price."""
    egress_worth: Duration = Field(default=1.0, ge=0, le=60)
    """Extra round-trip time accepted to save 1 unit of price. `0s` ignores prices."""

    @model_validator(mode="after")
    def _consistent(self) -> Self:
        errors = []
        seen: set[tuple[str, str]] = set()
        for index, pair in enumerate(self.pairs):
            subject = f"pairs[{index}]: {pair.source} to {pair.destination}"
            if (pair.source, pair.destination) in seen:
                errors.append(f"{subject} is listed twice")
            if pair.round_trip is None and pair.egress_price is None:
                errors.append(f"{subject} has no values; set roundTrip, egressPrice or both")
            seen.add((pair.source, pair.destination))
        raise_validation_errors(errors)
        return self


class RegionTable(ClusterWideBase):
    """Latency and egress prices between regions."""

    kind: Literal["RegionTable"] = "RegionTable"
    spec: RegionTableSpec
