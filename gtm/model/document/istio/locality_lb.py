# SPDX-License-Identifier: Apache-2.0
"""Istio's locality load balancing settings (`localityLbSetting`).

Istio allows only one of distribute, failover and failoverPriority. gtm accepts them together: `distribute`
applies first, and the others rank the fallbacks.
"""

from typing import Self

from pydantic import Field, model_validator

from gtm.model.document.global_service import DistributePart, LabelKeyOrPair
from gtm.model.document_base import Part, reject_duplicates

_WILDCARD = "*"


class FailoverPart(Part):
    """The failover region for callers whose own region cannot serve them."""

    source: str = Field(alias="from", min_length=1)
    """Region of the callers."""
    to: str = Field(min_length=1)
    """The preferred failover region."""

    @model_validator(mode="after")
    def _check_regions(self) -> Self:
        if self.source == self.to:
            raise ValueError("to: must differ from the source region")
        if _WILDCARD in self.source + self.to:
            raise ValueError("from: a region can't be a pattern here")
        return self


class LocalityLbSettingPart(Part):
    """Istio's `localityLbSetting`."""

    enabled: bool | None = None
    """If false, traffic is spread evenly across all clusters regardless of locality."""
    distribute: tuple[DistributePart, ...] = ()
    """Traffic split by locality, for each caller locality."""
    failover: tuple[FailoverPart, ...] = ()
    """The preferred failover region of each region."""
    failover_priority: tuple[LabelKeyOrPair, ...] = ()
    """Labels that caller and cluster must share, the most important first."""

    @model_validator(mode="after")
    def _consistent(self) -> Self:
        reject_duplicates("failover", (failover.source for failover in self.failover))
        return self
