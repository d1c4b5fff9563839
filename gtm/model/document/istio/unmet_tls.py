# SPDX-License-Identifier: Apache-2.0
"""Closes the connections for which a DestinationRule asks for TLS that gateways cannot originate.

Gateways cannot tell callers apart, and they have no workload identity toward an external host. Without this
module, such a rule would leave the connections in plaintext.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from gtm.model.document.external_service import ExternalHostService
from gtm.model.document.global_service import GlobalService
from gtm.model.document.index import Index, IndexKeys, Ranked
from gtm.model.document.istio.destination_rule import (
    ROOT_NAMESPACE,
    DestinationRule,
    MergedTrafficPolicy,
    has_endpoint_policy,
    host_match_rank,
    merge_traffic_policies,
    rule_index_keys,
    rules_for,
    service_index_keys,
)
from gtm.model.document.istio.traffic_policy import (
    ClientTlsPart,
    EndpointPolicyPart,
    TrafficPolicyPart,
    policy_for_port,
    policy_for_subset,
)

_ORIGINATING_MODES = frozenset({"SIMPLE", "MUTUAL"})
_EXTERNAL = ("external", "host")
"""The index key of every external host."""


class UnmetTls(ClientTlsPart):
    """TLS settings that no server satisfies, so that every connection fails before it carries data."""


def if_sets_tls(rule: DestinationRule) -> DestinationRule | None:
    """Return the rule if it has a `tls` section at any level."""
    return rule if any(policy.tls is not None for _, policy in rule.traffic_policies) else None


def index_tls_rules(rules: Ranked[DestinationRule]) -> Index[GlobalService, DestinationRule]:
    """Index the results of `if_sets_tls` by the services whose connections they can close.

    Any namespace may call an external host. A rule never closes a service of another namespace.
    """
    return Index(rules, alternative_key_sets=_rule_keys, subject_keys=_service_keys, is_match=_can_close)


def _rule_keys(rule: DestinationRule) -> list[IndexKeys]:
    return [[rule.spec.host, _EXTERNAL], *(rule_index_keys(rule) if rule.spec.callers else ())]


def _service_keys(service: GlobalService) -> IndexKeys:
    return *service_index_keys(service), *([_EXTERNAL] if isinstance(service, ExternalHostService) else ())


def _can_close(service: GlobalService, rule: DestinationRule) -> bool:
    if isinstance(service, ExternalHostService):
        # A mesh-wide rule for `*.local` does not name external hosts.
        name, host = service.metadata.name, rule.spec.host
        return host == name or (host.startswith("*") and name.endswith(host[1:]))
    is_near = rule.metadata.namespace in {service.metadata.namespace, ROOT_NAMESPACE}
    return is_near and bool(rule.spec.callers) and host_match_rank(service, rule) is not None


def traffic_policy_of(
    single_port_service: GlobalService, rules: Sequence[DestinationRule], tls_rules: Sequence[DestinationRule]
) -> MergedTrafficPolicy:
    """Return the merged policy, with `UnmetTls` wherever it would send plaintext against a rule."""
    merged = merge_traffic_policies(single_port_service, rules)
    unmet = unmet_tls_rules(single_port_service, rules, tls_rules)
    if not unmet:
        return merged

    def closed(subset: str, policy: EndpointPolicyPart) -> EndpointPolicyPart:
        return policy.model_copy(update={"tls": UnmetTls(mode="SIMPLE")}) if subset in unmet else policy

    return MergedTrafficPolicy(
        policy=closed("", merged.policy),
        subsets=tuple(
            replace(subset, policy=closed(subset.name, subset.policy)) for subset in merged.subsets
        ),
    )


def unmet_tls_rules(
    single_port_service: GlobalService, rules: Sequence[DestinationRule], tls_rules: Sequence[DestinationRule]
) -> dict[str, DestinationRule]:
    """Return the rule that closes each subset. The empty name is the service without a subset.

    `rules` are the service's rules, and `tls_rules` come from `index_tls_rules`.
    """
    if not tls_rules or single_port_service.spec.ports[0].protocol == "TLS":
        return {}
    is_external = isinstance(single_port_service, ExternalHostService)
    merged = merge_traffic_policies(single_port_service, rules)
    policies = {"": merged.policy} | {subset.name: subset.policy for subset in merged.subsets}
    requested_modes = _ORIGINATING_MODES | {"ISTIO_MUTUAL"} if is_external else _ORIGINATING_MODES
    working_modes = _ORIGINATING_MODES if is_external else _ORIGINATING_MODES | {"ISTIO_MUTUAL"}
    plaintext = {name for name, policy in policies.items() if _mode(policy) not in working_modes}
    unmet: dict[str, DestinationRule] = {}
    for rule in tls_rules:
        requested = dict(_requested_policies(single_port_service, rule, [*rules, *tls_rules]))
        if "" in plaintext and _mode(requested[""]) in requested_modes:
            unmet |= dict.fromkeys(plaintext - requested.keys(), rule)
        unmet |= {
            name: rule for name in plaintext & requested.keys() if _mode(requested[name]) in requested_modes
        }
    return unmet


def _mode(policy: EndpointPolicyPart) -> str:
    return policy.tls.mode if policy.tls is not None else "DISABLE"


def _requested_policies(
    service: GlobalService, rule: DestinationRule, rivals: Sequence[DestinationRule]
) -> Iterator[tuple[str, EndpointPolicyPart]]:
    """Yield a rule's own policy for each subset, unless a more specific rule for its callers replaces it."""
    stronger = [
        rival
        for rival in rivals
        if _callers(service, rival) == _callers(service, rule)
        and _precedence(service, rival) < _precedence(service, rule)
    ]
    is_replaced = any(map(has_endpoint_policy, stronger))
    general = TrafficPolicyPart() if is_replaced else rule.spec.traffic_policy
    replaced_subsets = {subset.name for rival in stronger for subset in rival.spec.subsets or ()}
    port = service.spec.ports[0].port
    yield "", policy_for_port(general, port)
    for subset in rule.spec.subsets or ():
        if subset.name not in replaced_subsets:
            yield subset.name, policy_for_subset(general, subset, port)


def _callers(service: GlobalService, rule: DestinationRule) -> tuple[str | None, dict[str, str]] | None:
    """Return the namespace and labels of the callers that a rule is for, or None if it is for all."""
    return None if rules_for(service, [rule]) else (rule.metadata.namespace, rule.spec.callers)


def _precedence(service: GlobalService, rule: DestinationRule) -> tuple[int, bool]:
    return host_match_rank(service, rule) or 0, rule.metadata.namespace != service.metadata.namespace
