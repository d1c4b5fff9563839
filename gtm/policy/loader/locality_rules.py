# SPDX-License-Identifier: Apache-2.0
"""Strips unsupported fields from DestinationRules, and finds rules that no service uses. Pure.

Known Istio fields that gtm doesn't support get a warning, while a misspelled field is still an error.
"""

from collections.abc import Iterator, Mapping, Sequence

from gtm.model.document import DestinationRule, GlobalService
from gtm.model.document.istio.destination_rule import (
    ROOT_NAMESPACE,
    index_rules_by_host,
    rule_for,
    uses_destination_rule_locality,
)
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.egress_gateway import is_egress_gateway
from gtm.settings.validation_errors import FieldError
from gtm.settings.yaml_parser import Path, Raw

UNSUPPORTED_RULE_FIELDS: Mapping[Path, tuple[str, ...]] = {
    (*policy_path, *subpath): fields
    for policy_path in (
        ("spec", "trafficPolicy"),
        ("spec", "trafficPolicy", "portLevelSettings"),
        ("spec", "subsets", "trafficPolicy"),
        ("spec", "subsets", "trafficPolicy", "portLevelSettings"),
    )
    for subpath, fields in (
        ((), ("proxyProtocol", "tunnel")),
        (("connectionPool", "http"), ("useClientProtocol",)),
        (("loadBalancer",), ("backendUtilization", "zoneAwareLbSetting")),
        (("retryBudget",), ("budgetInterval",)),
    )
}
"""The unsupported Istio fields, by parent path. The paths omit list indexes."""
_HINTS = {
    "backendUtilization": (
        "endpoints in a locality get requests round robin; the plan uses each cluster's load"
    ),
    "budgetInterval": "the budget is based on the requests in flight",
    "zoneAwareLbSetting": "use localityLbSetting, or strategy zone in the GlobalService",
}


def strip_unsupported_rule_fields(
    destination_rule_manifest: dict[str, Raw],
) -> tuple[dict[str, Raw], list[FieldError]]:
    """Return a DestinationRule without its unsupported fields, and a warning for each removed field."""
    warnings: list[FieldError] = []
    supported = _strip_fields(destination_rule_manifest, (), warnings)
    assert isinstance(supported, dict)
    return supported, warnings


def _strip_fields(value: Raw, value_field_path: Path, warnings: list[FieldError]) -> Raw:
    if isinstance(value, list):
        return [_strip_fields(item, (*value_field_path, index), warnings) for index, item in enumerate(value)]
    if not isinstance(value, dict):
        return value
    unsupported = UNSUPPORTED_RULE_FIELDS.get(_without_indexes(value_field_path), ())
    supported: dict[str, Raw] = {}
    for key, item in value.items():
        if key in unsupported and item is None:
            continue
        if key in unsupported:
            fix_hint = _HINTS.get(key, "the service works without it")
            warnings.append(
                FieldError(
                    field_path=(*value_field_path, key),
                    reason="isn't supported yet and is ignored",
                    fix_hint=fix_hint,
                )
            )
        else:
            child_path = (*value_field_path, key)
            supported[key] = (
                _strip_fields(item, child_path, warnings)
                if _without_indexes(child_path) in _PARENT_PATHS
                else item
            )
    return supported


def _without_indexes(field_path: Path) -> Path:
    return tuple(segment for segment in field_path if not isinstance(segment, int))


_PARENT_PATHS = {path[:depth] for path in UNSUPPORTED_RULE_FIELDS for depth in range(1, len(path) + 1)}


def _unmatched_rule_finding(rule: DestinationRule, services_with_host: Sequence[GlobalService]) -> Finding:
    if rule.spec.callers:
        labels = ", ".join(f"{key}={value}" for key, value in sorted(rule.spec.callers.items()))
        message = f"has no effect: it applies only to callers with {labels}, which gateways can't identify"
        return finding_on(
            Severity.WARNING,
            rule,
            "spec.workloadSelector",
            message,
            "remove it to apply the rule to all callers",
        )
    service_key = next((service.service for service in services_with_host), None)
    if service_key is None:
        return finding_on(
            Severity.WARNING,
            rule,
            "spec.host",
            f"{rule.spec.host} names no GlobalService",
            "create the GlobalService",
        )
    message = (
        f"has no effect: it applies only to callers in {rule.metadata.namespace}, which gateways "
        "can't identify"
    )
    hint = f"move it to {service_key.namespace}, the namespace of {service_key}, or to {ROOT_NAMESPACE}"
    return finding_on(Severity.WARNING, rule, "metadata.namespace", message, hint)


def find_unused_rules(
    rules: Sequence[DestinationRule], services: Sequence[GlobalService]
) -> Iterator[Finding]:
    """Report rules that match no service, or whose locality setting no service uses."""
    locality_rule_index = index_rules_by_host(rule for rule in rules if rule.locality_setting is not None)
    rule_by_service_id = {
        id(document): rule_for(document, locality_rule_index.of(document)) for document in services
    }
    for rule, services_with_host in index_rules_by_host(rules, include_caller_scoped=True).subjects_by_item(
        services
    ):
        matched = [service for service in services_with_host if rule_for(service, [rule]) is not None]
        governed = [service for service in matched if rule_by_service_id[id(service)] is rule]
        if not matched and is_egress_gateway(rule.spec.host):
            message = "has no effect, because the egress listener replaces Istio's egress gateway"
            yield finding_on(Severity.WARNING, rule, "spec.host", message, "remove the rule")
        elif not matched:
            yield _unmatched_rule_finding(rule, services_with_host)
        elif rule.locality_setting is None:
            continue
        elif not governed:
            winner = rule_by_service_id[id(matched[0])]
            winner_key = winner.key if winner is not None else rule.key
            yield finding_on(
                Severity.WARNING,
                rule,
                "spec.host",
                f"{winner_key} takes precedence for the same services",
                "keep only one",
            )
        else:
            for document in governed:
                if uses_destination_rule_locality(document.spec.routing):
                    continue
                strategy = document.spec.routing.strategy
                reason = (
                    "has its own locality settings"
                    if strategy == "istioLocality"
                    else f"has strategy {strategy}"
                )
                message = f"{document.service} {reason}, so it ignores this setting"
                field = "spec.trafficPolicy.loadBalancer.localityLbSetting"
                yield finding_on(
                    Severity.WARNING, rule, field, message, "use strategy istioLocality without settings"
                )
