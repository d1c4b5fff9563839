# SPDX-License-Identifier: Apache-2.0
"""Defines the record of one access path that a safe default closes."""

from dataclasses import dataclass

from gtm.model.document import Document
from gtm.model.ids import ClusterName, ServiceKey

INCIDENT_KIND = "access-closed"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClosedAccess:
    """One resource that loses callers to a safe default, and how its owner gives them access."""

    cause: str
    """The default, as a short name such as `private-port`. A user accepts the closure by this name."""
    resource: Document
    field_path: str
    message: str
    """Who is denied, and why."""
    fix: str
    """A change to the resources that the previous release accepts too."""
    services: tuple[ServiceKey, ...]
    """The services under whose names the gateways count the denied calls."""
    clusters: tuple[ClusterName, ...] = ()
    """The clusters whose gateways deny the calls, unless all may."""
    local_clusters: frozenset[ClusterName] = frozenset()
    """If set, callers lose access only if one of these clusters runs the service."""

    @property
    def incident_id(self) -> str:
        return f"{INCIDENT_KIND}/{self.cause}/{self.resource.key}"
