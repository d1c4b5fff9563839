# SPDX-License-Identifier: Apache-2.0
"""The `routing` section of a GlobalService: strategy, failback and placement policy."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, Literal, Self

from pydantic import Field, model_validator
from pydantic_core import core_schema

from gtm.model.document.gray_failure import GrayFailurePart
from gtm.model.document.target import CnameHostName
from gtm.model.document_base import Label, Part, raise_validation_errors
from gtm.model.ids import WholePercent
from gtm.model.syntax.quantity import Duration, Fraction

ValidRegionName = Annotated[str, Field(min_length=1, max_length=253)]
LabelKeyOrPair = Annotated[
    str, Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9._/-]*(=[A-Za-z0-9._-]*)?$", max_length=400)
]
LocalityPattern = Annotated[str, Field(pattern=r"^(\*|[^*/]+(/[^*/]+)?(/\*|/[^*/]+)?)$", max_length=400)]

MAX_FALLBACKS = 6
"""The default of `routing.maxFallbacks`. Each costs about 20 KiB in Envoy, and the plan replaces those that
fail."""

RegionName = str
"""The name of a region."""


class RampPart(Part):
    """How fast traffic ramps up to or drains from a cluster: one `step` per `every`."""

    step: Fraction = Field(default=0.1, gt=0, le=1)
    """Fraction of the full share that each step adds or removes."""
    every: Duration = Field(default=5.0, gt=0, le=3600)
    """Time between two steps."""


class DelayedFailback(Part):
    """Delays failback until the cluster has been healthy for some time."""

    after: Duration = Field(gt=0)
    """How long the cluster must have been healthy."""


class AllDownFallback(Part):
    """The addresses or CNAME that DNS returns when no cluster is in rotation."""

    addresses: tuple[str, ...] = ()
    """IPv4 and IPv6 addresses."""
    cname: CnameHostName | None = None
    """A host name, such as that of a status page."""

    @model_validator(mode="after")
    def _one_answer(self) -> Self:
        if bool(self.addresses) == (self.cname is not None):
            raise ValueError("addresses: set either addresses or cname")
        return self


class PolicyPart(Part):
    """Restricts where requests may be served, and sets the penalty for crossing regions."""

    allowed_regions: tuple[ValidRegionName, ...] = ()
    """Only clusters in these regions serve the service. The default is all regions."""
    forbidden_regions: tuple[ValidRegionName, ...] = ()
    """Clusters in these regions never serve the service."""
    allowed_clusters: tuple[Label, ...] = ()
    """Only these clusters serve the service. The default is all clusters."""
    forbidden_clusters: tuple[Label, ...] = ()
    """These clusters never serve the service."""
    residency: dict[ValidRegionName, tuple[ValidRegionName, ...]] = Field(default={})
    """Data residency: maps a caller's region to the regions that may serve it. Other callers are
    unrestricted."""
    region_crossing: Duration = Field(default=0.0, ge=0, le=60)
    """Extra round-trip time accepted to stay in the caller's region. Values above 250ms act like 250ms."""

    @model_validator(mode="after")
    def _consistent(self) -> Self:
        errors = []
        for kind in ("regions", "clusters"):
            allowed = getattr(self, f"allowed_{kind}")
            forbidden = getattr(self, f"forbidden_{kind}")
            both = [name for name in allowed if name in forbidden]
            errors += [f"forbidden{kind.title()}: {name} is also in allowed{kind.title()}" for name in both]
        for source, regions in self.residency.items():
            if not regions:
                errors.append(f"residency[{source}]: is empty, so no cluster could serve these callers")
            elif all(self.forbids_region(region) for region in regions):
                errors.append(f"residency[{source}]: none of its regions is allowed to serve")
        raise_validation_errors(errors)
        return self

    def forbids_region(self, region: str) -> bool:
        """Return whether the policy forbids all clusters of a region."""
        return region in self.forbidden_regions or bool(
            self.allowed_regions and region not in self.allowed_regions
        )

    def forbids_cluster(self, cluster: str) -> bool:
        """Return whether the policy forbids a cluster by its name."""
        return cluster in self.forbidden_clusters or bool(
            self.allowed_clusters and cluster not in self.allowed_clusters
        )

    def forbids(self, cluster: str, region: str) -> bool:
        """Return whether the policy forbids a cluster for all callers."""
        return self.forbids_cluster(cluster) or self.forbids_region(region)

    def residency_allows(self, caller_region: str, serving_region: str) -> bool:
        """Return whether residency allows `serving_region` to serve callers from `caller_region`."""
        return serving_region in self.residency.get(caller_region, (serving_region,))


class ChangeBudgetPart(Part):
    """Limits how much of a service's traffic a new plan may move at once.

    Failures, drains and overrides are exempt and take effect immediately.
    """

    most: Fraction = Field(default=0.1, ge=0.01, le=1)
    """Largest fraction of all traffic that moves in one step."""
    every: Duration = Field(default=30.0, gt=0, le=3600)
    """Time between two steps."""


class DistributePart(Part):
    """Traffic split for callers in one locality. A locality is `region`, `region/zone` or
    `region/zone/sub-zone`, and its last part may be `*`."""

    source: LocalityPattern = Field(alias="from")
    """Locality of the callers. The first matching entry applies."""
    to: dict[LocalityPattern, Annotated[WholePercent, Field(ge=1, le=100)]] = Field(min_length=1)
    """Percentage of requests per locality, split among its clusters by endpoint count. The sum must be 100.
    """

    @model_validator(mode="after")
    def _check_sum(self) -> Self:
        if sum(self.to.values()) != 100:
            raise ValueError(f"to: sums to {sum(self.to.values())}, not to 100")
        return self


class Strategy(StrEnum):
    """The values of `routing.strategy`. `gtm.routing.shares.strategies` defines how each one routes."""

    NEAREST = "nearest"
    ZONE = "zone"
    SPRAY = "spray"
    WEIGHTED = "weighted"
    FAILOVER = "failover"
    ISTIO_LOCALITY = "istioLocality"

    @classmethod
    def __get_pydantic_core_schema__(cls, *_: object) -> core_schema.CoreSchema:
        """Validate and dump like a `Literal`: an inline JSON schema, `literal_error`, and plain strings."""
        values = core_schema.literal_schema([strategy.value for strategy in cls])
        as_text = core_schema.plain_serializer_function_ser_schema(str, return_schema=values)
        return core_schema.no_info_after_validator_function(cls, values, serialization=as_text)


class Routing(Part):
    """Load balancing, failover and failback across clusters."""

    strategy: Strategy = Strategy.NEAREST
    """How traffic is split among the clusters in rotation. `nearest`: the nearest cluster. `zone`: evenly
    within the caller's zone, then its region, then everywhere. `spray`: evenly across all clusters.
    `weighted`: by `weights`. `failover`: the first available cluster in `order`. `istioLocality`: Istio's
    locality failover by sub-zone, zone, region, then everywhere; the service's DestinationRule supplies the
    locality settings unless they are set here."""
    locality_failover: dict[RegionName, RegionName] = Field(default={})
    """For `istioLocality`: maps each region to its preferred failover region (DestinationRule `failover`)."""
    failover_priority: tuple[LabelKeyOrPair, ...] = ()
    """For `istioLocality`: labels that caller and cluster should share, most important first, as `key` or
    `key=value` (DestinationRule `failoverPriority`). A cluster has the labels of its Cluster resource plus
    `topology.istio.io/cluster`, `topology.istio.io/network` (by default the cluster name),
    `topology.kubernetes.io/region`, `topology.kubernetes.io/zone` and `topology.istio.io/subzone`."""
    distribute: tuple[DistributePart, ...] = ()
    """For `istioLocality`: percentages by locality (DestinationRule `distribute`). Unlisted clusters get no
    traffic, even as fallbacks, unless `localityFailover` or `failoverPriority` ranks them."""
    weights: dict[Label, Annotated[int, Field(ge=0, le=1000000)]] = Field(default={})
    """For `weighted` only: the weight of each cluster. A cluster with no weight or 0 is only a fallback."""
    order: tuple[Label, ...] = ()
    """For `failover`: the clusters in priority order. For other strategies: the order of fallbacks."""
    order_by_locality: dict[ValidRegionName, tuple[Label, ...]] | None = None
    """Maps a client locality or a region to its sites in priority order. The first one in rotation gets that
    traffic, and an unlisted site never does. Other localities follow `strategy`, but never get a site that
    is listed here and that `failover` omits from `order`, or `weighted` from `weights`."""
    max_fallbacks: int | None = Field(default=None, ge=1, le=100)
    """How many other clusters a gateway keeps as fallbacks. Each costs about 20 KiB in Envoy. The default is
    6."""
    failback: Literal["auto", "manual"] | DelayedFailback = "auto"
    """When a recovered cluster receives traffic again: immediately, manually, or after a delay."""
    ramp: RampPart = RampPart()
    """How fast traffic returns to a recovered cluster."""
    dwell: Duration | None = Field(default=None, gt=0, le=86400)
    """Minimum time that a cluster stays out of rotation, unless no other is in rotation. The default is none.
    """
    change_budget: ChangeBudgetPart | None = None
    """Limits how much traffic a new plan may move at once. By default there is no limit."""
    minimum_clusters: int | None = Field(default=None, ge=2, le=1000)
    """Reject unforced overrides that would leave fewer clusters in rotation. The default is 1."""
    wait_period: Duration | None = Field(default=None, gt=0, le=86400)
    """After an override on one cluster is set or ends, reject unforced overrides on other clusters for this
    long. By default there is no wait."""
    policy: PolicyPart | None = None
    """Restrictions on where requests may be served, and the penalty for crossing regions."""
    all_down: Literal["failOpen", "noData"] | AllDownFallback = "failOpen"
    """What to do when no cluster is in rotation: use all clusters anyway (`failOpen`), return an empty answer
    (`noData`), or return fixed addresses or a CNAME."""
    healthy_threshold: Fraction | None = Field(default=None, ge=0, le=1)
    """Fraction of a cluster's endpoints or targets that must be healthy for it to keep its whole share. Below
    that, its share shrinks in proportion. With 0, one is enough. The default is 0 for targets and 71 % for
    the endpoints that agents report."""
    without_quorum: Literal["localChecks", "hold"] | None = None
    """What a DNS node does when witnesses cannot vote: drop the targets that fail its own checks, as long as
    another one passes (`localChecks`), or keep its answers (`hold`). The default is `localChecks`, except for
    `failover` services without `targets`, which may have a single writer."""
    gray_failure: GrayFailurePart | None = None
    """What to do about a cluster whose requests fail or are slow although its health checks pass. The default
    is to raise an alert."""
    single_active: Literal["manual", "healthCheck", "leader"] | None = None
    """Send all traffic to one cluster: the one that `gtm switchover` names (`manual`), or whose health check
    passes (`healthCheck`). With `leader`, gateways run that check, and the database must fence itself."""

    def __hash__(self) -> int:
        """Leave out the dictionaries, because a zone with `defaultRouting` is a cache key."""
        return hash((self.strategy, self.order))

    @property
    def site_orders(self) -> Mapping[str, tuple[str, ...]]:
        """The entries of `orderByLocality` that are in effect. `singleActive` outranks them all."""
        return self.order_by_locality if self.order_by_locality and not self.single_active else {}

    @property
    def listed_sites(self) -> set[str]:
        """The sites in any of `site_orders`."""
        return {site for sites in self.site_orders.values() for site in sites}

    @property
    def reserved_sites(self) -> set[str]:
        """The sites that the strategy's own list omits, and that serve only the localities that list them."""
        if self.strategy == "failover":
            return self.listed_sites.difference(self.order)
        return self.listed_sites.difference(self.weights) if self.strategy == "weighted" else set()

    def order_omits(self, region: str, cluster: str) -> bool:
        """Return whether the callers in a region have an order that does not list a cluster."""
        return cluster not in self.site_orders.get(region, (cluster,))

    @model_validator(mode="after")
    def _consistent(self) -> Self:
        errors = []
        if self.strategy == "weighted" and not any(self.weights.values()):
            errors.append("weights: strategy weighted needs at least one positive weight")
        if self.strategy == "failover" and not self.order:
            errors.append("order: strategy failover needs the clusters in order")
        if self.strategy != "istioLocality" and self.locality_failover:
            errors.append("localityFailover: only applies to strategy istioLocality")
        if self.strategy != "istioLocality" and self.failover_priority:
            errors.append("failoverPriority: only applies to strategy istioLocality")
        if self.strategy != "istioLocality" and self.distribute:
            errors.append("distribute: only applies to strategy istioLocality")
        if len(set(self.order)) != len(self.order):
            errors.append("order: a cluster is listed twice")
        for locality, sites in (self.order_by_locality or {}).items():
            if not sites:
                errors.append(f"orderByLocality[{locality}]: is empty; list a site, or remove the locality")
            repeated = dict.fromkeys(site for site in sites if sites.count(site) > 1)
            errors += [f"orderByLocality[{locality}]: {site} is listed twice" for site in repeated]
        raise_validation_errors(errors)
        return self
