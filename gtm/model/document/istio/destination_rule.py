# SPDX-License-Identifier: Apache-2.0
"""The Istio `DestinationRule` resource, and the lookup of the rules that apply to a service."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Annotated, Literal, Self, get_args

from pydantic import BeforeValidator, Field, model_validator

from gtm.model.document.export_to import ExportTo
from gtm.model.document.global_service import GlobalService, Routing
from gtm.model.document.index import Index, IndexKeys, Rank, Ranked
from gtm.model.document.istio.locality_lb import LocalityLbSettingPart
from gtm.model.document.istio.traffic_policy import (
    EndpointPolicyPart,
    SubsetPart,
    TrafficPolicyPart,
    check_subsets,
    policy_for_port,
    policy_for_subset,
)
from gtm.model.document_base import NamespacedBase, Part
from gtm.model.ids import ServiceKey

IstioNetworkingVersion = Literal[
    "networking.istio.io/v1", "networking.istio.io/v1beta1", "networking.istio.io/v1alpha3"
]
API_VERSIONS: tuple[str, ...] = get_args(IstioNetworkingVersion)
"""All accepted API versions. A stored resource keeps the version that it was written with."""


def lowercase_host(text: object) -> object:
    """Convert a host to lower case, the form that gateways compare."""
    return text.lower() if isinstance(text, str) else text


def uppercase_protocol(text: object) -> object:
    """Convert a protocol name to upper case, because Istio accepts any case."""
    return text.upper() if isinstance(text, str) else text


RuleHostPattern = Annotated[
    str, BeforeValidator(lowercase_host), Field(pattern=r"^(\*|(\*\.)?[a-z0-9][a-z0-9.-]*)$", max_length=253)
]
_ANY_HOST = "*"
ROOT_NAMESPACE = "istio-system"
"""Resources in this namespace apply to services in all namespaces."""


class CallersPart(Part):
    """Selects workloads by label."""

    match_labels: dict[str, str] = Field(default={})
    """Labels that must all match."""


class DestinationRuleSpec(Part):
    """Traffic policy for a service's endpoints. Locality settings need the strategy `istioLocality`."""

    host: RuleHostPattern
    """The service: `web` (of the rule's namespace), `web.shop`, `web.shop.svc.cluster.local`,
    `web.shop.global`, one of its public hosts, or a pattern such as `*.shop.global`."""
    traffic_policy: TrafficPolicyPart = TrafficPolicyPart()
    """Load balancing, connection pool, outlier detection and TLS settings."""
    subsets: tuple[SubsetPart, ...] | None = None
    """Named groups of endpoints, selected by label."""
    workload_selector: CallersPart | None = None
    """Callers that the rule applies to. Gateways cannot identify callers, so they skip such a rule. If it
    originates TLS, they do not connect in plaintext either."""
    export_to: ExportTo | None = None
    """Namespaces whose callers use the traffic policy: names, `.` (its own), `*` (all) or `~` (none).
    The default is all."""

    @property
    def callers(self) -> dict[str, str]:
        """Labels of the callers that the rule applies to. Empty means all callers."""
        return self.workload_selector.match_labels if self.workload_selector is not None else {}

    @model_validator(mode="after")
    def _unique(self) -> Self:
        check_subsets(self.subsets or ())
        return self


class NetworkingDocument(NamespacedBase):
    """Base class of Istio's networking kinds."""

    api_version: IstioNetworkingVersion = "networking.istio.io/v1"


class DestinationRule(NetworkingDocument):
    """`DestinationRule` of Istio."""

    kind: Literal["DestinationRule"] = "DestinationRule"
    spec: DestinationRuleSpec

    @property
    def locality_setting(self) -> LocalityLbSettingPart | None:
        """Its locality setting, if it has any."""
        return self.spec.traffic_policy.load_balancer.locality_lb_setting

    @property
    def traffic_policies(self) -> Iterator[tuple[str, EndpointPolicyPart]]:
        """Every traffic policy, including those of subsets and ports, with its field path."""
        policies = [("spec.trafficPolicy", self.spec.traffic_policy)]
        for index, subset in enumerate(self.spec.subsets or ()):
            if subset.traffic_policy is not None:
                policies.append((f"spec.subsets[{index}].trafficPolicy", subset.traffic_policy))
        for path, policy in policies:
            yield path, policy
            for index, port_policy in enumerate(policy.port_level_settings or ()):
                yield f"{path}.portLevelSettings[{index}]", port_policy


def apply_locality_rules(
    services: Mapping[ServiceKey, GlobalService], rules: Iterable[DestinationRule]
) -> dict[ServiceKey, GlobalService]:
    """Return the services, with DestinationRule locality settings merged into `istioLocality` services."""
    index = index_rules_by_host(rule for rule in rules if rule.locality_setting is not None)
    return {key: _with_locality_settings(document, index) for key, document in services.items()}


def rule_for(service: GlobalService, rules: Iterable[DestinationRule]) -> DestinationRule | None:
    """Return the highest-priority rule for a service."""
    return next(iter(rules_for(service, rules)), None)


def rules_for(service: GlobalService, rules: Iterable[DestinationRule]) -> list[DestinationRule]:
    """Return a service's rules: most specific host first, then its own namespace first, then by name.

    As in Istio, rules in other namespaces apply only to callers there. Gateways cannot identify callers, so
    those rules are skipped.
    """
    own_namespace = service.metadata.namespace
    in_scope = (rule for rule in rules if _is_in_scope(service, rule))
    ranked = [(rank, rule) for rule in in_scope if (rank := host_match_rank(service, rule)) is not None]
    if len(ranked) > 1:
        ranked.sort(key=lambda entry: (entry[0], entry[1].metadata.namespace != own_namespace, entry[1].key))
    return [rule for _, rule in ranked]


@dataclass(frozen=True, slots=True, kw_only=True)
class MergedSubsetPolicy:
    """A subset with its name, labels (sorted by key) and effective policy."""

    name: str
    labels: tuple[tuple[str, str], ...]
    policy: EndpointPolicyPart


@dataclass(frozen=True, slots=True, kw_only=True)
class MergedTrafficPolicy:
    """The merged DestinationRule policy of a service, and its subsets sorted by name."""

    policy: EndpointPolicyPart = EndpointPolicyPart()
    subsets: tuple[MergedSubsetPolicy, ...] = ()


def merge_traffic_policies(service: GlobalService, rules: Iterable[DestinationRule]) -> MergedTrafficPolicy:
    """Merge rules as Istio does: the first traffic policy and the first subset of each name win."""
    matching = rules_for(service, rules)
    if not matching or not service.spec.ports:
        return MergedTrafficPolicy()
    port = service.spec.ports[0].port
    policies = (rule.spec.traffic_policy for rule in matching if has_endpoint_policy(rule))
    service_policy = next(policies, None) or TrafficPolicyPart()
    subsets: dict[str, SubsetPart] = {}
    for rule in matching:
        for subset in rule.spec.subsets or ():
            subsets.setdefault(subset.name, subset)
    return MergedTrafficPolicy(
        policy=policy_for_port(service_policy, port),
        subsets=tuple(
            MergedSubsetPolicy(
                name=name,
                labels=tuple(sorted((subset.labels or {}).items())),
                policy=policy_for_subset(service_policy, subset, port),
            )
            for name, subset in sorted(subsets.items())
        ),
    )


def has_endpoint_policy(rule: DestinationRule) -> bool:
    """Return whether a rule has a service-wide traffic policy other than locality settings."""
    policy = rule.spec.traffic_policy
    return policy.has_endpoint_settings or bool(policy.port_level_settings)


def uses_destination_rule_locality(routing: Routing) -> bool:
    """Return whether a service uses `istioLocality` and has no locality settings of its own."""
    own_settings = routing.locality_failover or routing.failover_priority or routing.distribute
    return routing.strategy == "istioLocality" and not own_settings


def _with_locality_settings(
    service: GlobalService, rules: Index[GlobalService, DestinationRule]
) -> GlobalService:
    if not uses_destination_rule_locality(service.spec.routing):
        return service
    rule = rule_for(service, rules.of(service))
    setting = rule.locality_setting if rule is not None else None
    if setting is None:
        return service
    routing = service.spec.routing.model_copy(update=_routing_updates(setting))
    return service.model_copy(update={"spec": service.spec.model_copy(update={"routing": routing})})


def _routing_updates(setting: LocalityLbSettingPart) -> dict[str, object]:
    if setting.enabled is False:
        return {"strategy": "spray"}
    return {
        "locality_failover": {failover.source: failover.to for failover in setting.failover},
        "failover_priority": setting.failover_priority,
        "distribute": setting.distribute,
    }


def host_match_rank(service: GlobalService, rule: DestinationRule) -> int | None:
    """Return 0 for an exact host match, more for wider wildcards, and None if the rule does not match."""
    host = rule.spec.host
    metadata = service.metadata
    names = _service_host_names(service)
    if rule.metadata.namespace == metadata.namespace:
        names += (metadata.name,)
    if host in names:
        return 0
    if host == _ANY_HOST:
        return 1000
    matches_wildcard = host.startswith("*.") and any(name.endswith(host[1:]) for name in names)
    return 999 - len(host) if matches_wildcard else None


def index_rules_by_host(
    rules: Ranked[DestinationRule],
    index_keys_by_rank: Mapping[Rank, list[IndexKeys]] | None = None,
    *,
    include_caller_scoped: bool = False,
) -> Index[GlobalService, DestinationRule]:
    """Index rules by the services that they name. `index_keys_by_rank` holds `rule_index_keys` results.

    `include_caller_scoped` adds the rules that apply only to some callers.
    """
    if include_caller_scoped:
        return Index(
            rules,
            alternative_key_sets=lambda rule: [[rule.spec.host]],
            subject_keys=service_index_keys,
            is_match=_host_matches,
        )
    return Index(
        rules,
        alternative_key_sets=index_keys_by_rank or rule_index_keys,
        subject_keys=service_index_keys,
        is_match=_rule_applies,
    )


def rule_index_keys(rule: DestinationRule) -> list[IndexKeys]:
    """Return the index keys that a service needs for the rule to apply."""
    # Include the namespace: many may have a `web`, or a rule for `*`.
    host, namespace = rule.spec.host, rule.metadata.namespace
    return [[host] if namespace == ROOT_NAMESPACE else [host, (namespace,)]]


def _host_matches(service: GlobalService, rule: DestinationRule) -> bool:
    return host_match_rank(service, rule) is not None


def _rule_applies(service: GlobalService, rule: DestinationRule) -> bool:
    return _is_in_scope(service, rule) and _host_matches(service, rule)


def _is_in_scope(service: GlobalService, rule: DestinationRule) -> bool:
    return rule.metadata.namespace in {service.metadata.namespace, ROOT_NAMESPACE} and not rule.spec.callers


def _service_host_names(service: GlobalService) -> tuple[str, ...]:
    short = f"{service.metadata.name}.{service.metadata.namespace}"
    return short, f"{short}.svc", f"{short}.svc.cluster.local", *service.inner_hosts, *service.spec.hosts


def service_index_keys(service: GlobalService) -> IndexKeys:
    names = (service.metadata.name, *_service_host_names(service))
    patterns = [pattern for name in names for pattern in _matching_wildcards(name.partition(".")[2])]
    return (service.metadata.namespace,), _ANY_HOST, *names, *patterns


@lru_cache(maxsize=1 << 12)
def _matching_wildcards(parent_domain: str) -> tuple[str, ...]:
    """Return all wildcards that match the names below a domain."""
    return (
        (f"*.{parent_domain}", *_matching_wildcards(parent_domain.partition(".")[2])) if parent_domain else ()
    )
