# SPDX-License-Identifier: Apache-2.0
"""The `Cluster` and `Witness` resources: location, trust domain and voting site."""

from typing import Literal, Self

from pydantic import Field, ValidationInfo, model_validator

from gtm.model.document.export_to import MAX_NAMESPACES
from gtm.model.document_base import (
    APPLY_CONTEXT,
    ClusterWideBase,
    CoordinatesPart,
    HostPort,
    Label,
    LocalityPart,
    Part,
    ValidTrustDomainName,
)
from gtm.model.private_ranges import PRIVATE_RANGES_ANNOTATION, Network, parse_ranges


class ClusterLimitsPart(Part):
    """Capacity limits shared by all services with known demand. Agents may report unset gateway limits."""

    requests_per_second: float | None = Field(default=None, gt=0, le=1e9)
    """Total request rate that the cluster can serve, including its local callers."""
    ingress_requests_per_second: float | None = Field(default=None, gt=0, le=1e9)
    """Request rate that its gateways accept from other clusters and external clients."""
    ingress_megabits_per_second: float | None = Field(default=None, gt=0, le=1e9)
    """Bandwidth for that ingress traffic, including responses. Only services with `kilobytesPerRequest`
    count."""


class ClusterImportsPart(Part):
    """Limits the configuration of a cluster's gateways to the services that the cluster needs."""

    namespaces: tuple[Label, ...] | None = Field(default=None, max_length=MAX_NAMESPACES)
    """Namespaces whose services and ServiceEntries the cluster calls, besides its own exports. The default is
    all."""
    caller_namespaces: tuple[Label, ...] | None = Field(default=None, min_length=1, max_length=MAX_NAMESPACES)
    """Namespaces of the workloads that call through its gateways. The cluster gets what their Sidecars and
    `exportTo` allow. The default is all namespaces."""


class ClusterSpec(Part):
    """A cluster's location, trust domain and membership state."""

    locality: LocalityPart
    """Region and zone of the cluster."""
    coordinates: CoordinatesPart | None = None
    """Geographic position. Without it, distance is based on locality only, unless the ClientMap locates
    sites and the region is one of AWS, Google Cloud or Azure."""
    trust_domain: ValidTrustDomainName | None = None
    """SPIFFE trust domain of the cluster. Only this cluster's agent may publish its trust bundle. It is
    required unless the cluster has only targets."""
    state: Literal["joining", "active", "leaving"] = "joining"
    """Membership state. Only an active cluster receives traffic and votes."""
    site: Label | None = None
    """Site from which the cluster's agent votes as a witness. The default is the cluster name."""
    limits: ClusterLimitsPart | None = None
    """Capacity limits shared by all services. Without them, only its endpoints limit each service."""
    imports: ClusterImportsPart | None = None
    """The services that its gateways receive. The default is all."""
    ingress_check: Literal["HTTP", "TCP"] | None = None
    """How witnesses check the load balancers of exported Ingresses and HTTPRoutes. The default, `HTTP`,
    requests the hosts at each address in turn. `TCP` only connects."""


class Cluster(ClusterWideBase):
    """A member cluster of the fleet."""

    kind: Literal["Cluster"] = "Cluster"
    spec: ClusterSpec

    @property
    def site(self) -> str:
        """The site from which the cluster's agent votes as a witness."""
        return self.spec.site or self.metadata.name

    @property
    def private_ranges(self) -> tuple[Network, ...]:
        """The further ranges that may call its gateways' private ports. An invalid stored list has none."""
        try:
            return parse_ranges(self.metadata.annotations.get(PRIVATE_RANGES_ANNOTATION, ""))
        except ValueError:
            return ()

    @model_validator(mode="after")
    def _valid_private_ranges(self, info: ValidationInfo) -> Self:
        if info.context == APPLY_CONTEXT:
            try:
                parse_ranges(self.metadata.annotations.get(PRIVATE_RANGES_ANNOTATION, ""))
            except ValueError as error:
                raise ValueError(
                    f"metadata.annotations: {PRIVATE_RANGES_ANNOTATION} is invalid, because {error}; "
                    "list ranges such as 198.51.100.0/24, separated by commas"
                ) from None
        return self


class WitnessSpec(Part):
    """A manager or DNS node that health-checks gateways and votes on the result.

    Agents need no Witness resource, because their Cluster already makes them witnesses.
    """

    site: Label
    """Failure domain of the witness. Witnesses at the same site count as one."""
    region: str = Field(min_length=1)
    """Region of the site."""
    ready: HostPort | None = None
    """`host:port` at which the witness serves `GET /.gtm/ready` over mutual TLS."""


class Witness(ClusterWideBase):
    """A manager or DNS node that votes on gateway reachability."""

    kind: Literal["Witness"] = "Witness"
    spec: WitnessSpec
