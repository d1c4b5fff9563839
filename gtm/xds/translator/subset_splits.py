# SPDX-License-Identifier: Apache-2.0
"""Rebuilds the virtual hosts that route to a service whose rollout splits its traffic between subsets.

A rule's destination is split if it names the whole service or the old subset. Everything else in the rule
stays as it is. Clusters with the same weights share the result.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import compress
from operator import attrgetter

from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.plan import RoutingPlan, SubsetSplit
from gtm.model.traffic import Destination, DestinationPort, HostRules, HttpRoutingRule
from gtm.xds.ir.port import ServicePortConfig
from gtm.xds.ir.service import Service
from gtm.xds.patches.patch import PatchResults
from gtm.xds.patches.virtual_hosts import patch_virtual_hosts
from gtm.xds.resources.route.virtual_hosts import VirtualHosts, build_virtual_hosts
from gtm.xds.translator.service_parts import ServiceParts
from gtm.xds.translator.shared_resources import Catalog

_MAX_TOTAL_WEIGHT = (1 << 32) - 1
"""Envoy's limit for the sum of a route's weights."""

SplitPercentsByService = tuple[tuple[ServiceKey, str, str, int], ...]
"""For each split service: its key, the old subset, the new subset and the new subset's percentage."""


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class RolloutSubsetSplits:
    """The plan's splits.

    `split_destinations_by_service` maps each service whose rules they change to the split services.
    """

    catalog: Catalog
    splits: Mapping[ServiceKey, SubsetSplit]
    split_destinations_by_service: Mapping[ServiceKey, tuple[ServiceKey, ...]]
    _hosts_cache: dict[tuple[ServiceKey, SplitPercentsByService], VirtualHosts] = field(default_factory=dict)

    def virtual_hosts_in(self, cluster: ClusterName) -> dict[ServiceKey, VirtualHosts]:
        """Return the virtual hosts that replace the catalog's in one cluster."""
        hosts = {}
        for key, targets in self.split_destinations_by_service.items():
            weights = tuple(
                (target, split.old, split.new, split.weights[cluster])
                for target in targets
                if cluster in (split := self.splits[target]).weights
            )
            if weights:
                if (key, weights) not in self._hosts_cache:
                    self._hosts_cache[key, weights] = _build_split_hosts(
                        self.catalog, self.catalog.services[key], weights
                    )
                hosts[key] = self._hosts_cache[key, weights]
        return hosts


def read_subset_splits(
    catalog: Catalog, plan: RoutingPlan, previous_splits: RolloutSubsetSplits | None
) -> RolloutSubsetSplits:
    """Return the plan's splits, or `previous_splits` itself if nothing has changed."""
    splits = {}
    has_split = map(attrgetter("subset_split"), plan.services.values())
    for name, service in compress(plan.services.items(), has_split):
        if isinstance(split := service.subset_split, SubsetSplit):
            parts = catalog.services.get(key := ServiceKey.parse(name))
            # Agents report a deleted subset for a moment longer, but its Envoy cluster is gone.
            if parts is not None and (valid_split := _with_defined_subsets(split, parts.service)) is not None:
                splits[key] = valid_split
    if (
        previous_splits is not None
        and previous_splits.catalog is catalog
        and previous_splits.splits == splits
    ):
        return previous_splits
    affected = {}
    if splits:
        for key, parts in catalog.services.items():
            if targets := _destinations(parts.service) & splits.keys():
                affected[key] = tuple(sorted(targets))
    return RolloutSubsetSplits(catalog=catalog, splits=splits, split_destinations_by_service=affected)


def _with_defined_subsets(split: SubsetSplit, service: Service) -> SubsetSplit | None:
    subsets = service.ports[0].backend.subset_names
    has_old, has_new = split.old in subsets, split.new in subsets
    if has_old == has_new:
        return split if has_old else None
    weight = 100 if has_new else 0
    return SubsetSplit(old=split.old, new=split.new, weights=dict.fromkeys(split.weights, weight))


def _destinations(service: Service) -> set[ServiceKey]:
    destinations = [destination for rule in service.http_rules for destination in rule.destinations]
    return {service.key, *(destination.service for destination in destinations if destination.service)}


def _build_split_hosts(
    catalog: Catalog, parts: ServiceParts, subset_splits: SplitPercentsByService
) -> VirtualHosts:
    service = parts.service
    hosts = build_virtual_hosts(
        service.with_ports(_split_port(service, port, subset_splits) for port in service.ports)
    )
    own_shares = _split_destination(Destination(service=service.key, weight=1), subset_splits)
    hosts = replace(
        hosts, rollout_percents=tuple((share.subset, share.weight) for share in own_shares if share.subset)
    )
    if not parts.applied_patches:
        return hosts
    target = catalog.shared_patches.patches.targets_by_service[service.key]
    first_port = target.for_port(target.first_port)
    patches = [patch for patch in parts.applied_patches if patch.covers(first_port)]
    return patch_virtual_hosts(hosts, first_port, patches, PatchResults())


def _split_port(
    service: Service, port: ServicePortConfig, subset_splits: SplitPercentsByService
) -> ServicePortConfig:
    """Return the port with split rules. The last group stands for the default route."""
    groups = (
        *port.http_routes,
        HostRules(hosts=frozenset(service.hosts.domains), rules=(HttpRoutingRule(name=""),)),
    )
    http_routes = tuple(
        replace(group, rules=tuple(_split_rule(rule, service, port, subset_splits) for rule in group.rules))
        for group in groups
    )
    return replace(port, http_routes=http_routes)


def _split_rule(
    rule: HttpRoutingRule, service: Service, port: ServicePortConfig, subset_splits: SplitPercentsByService
) -> HttpRoutingRule:
    if rule.redirect is not None or rule.direct_response is not None:
        return rule
    original = rule.destinations or (Destination(service=service.key, port=DestinationPort(port.id)),)
    split = [share for destination in original for share in _split_destination(destination, subset_splits)]
    if [share.subset for share in split] == [share.subset for share in original]:
        return rule
    divisor = 1 + sum(share.weight for share in split) // (_MAX_TOTAL_WEIGHT - len(split))
    return replace(
        rule, destinations=tuple(replace(share, weight=max(1, share.weight // divisor)) for share in split)
    )


def _split_destination(
    destination: Destination, subset_splits: SplitPercentsByService
) -> Iterator[Destination]:
    """Yield the destination's parts, whose weights sum to 100 times its own."""
    percents = {destination.subset: 100}
    for service, old, new, percent in subset_splits:
        if destination.service == service and destination.subset in {"", old}:
            percents = {old: 100 - percent, new: percent}
    for subset, percent in percents.items():
        if percent:
            yield replace(destination, subset=subset, weight=destination.weight * percent)
