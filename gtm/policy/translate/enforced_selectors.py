# SPDX-License-Identifier: Apache-2.0
"""Lists the policies' selectors and ports, and those that are in effect for each service. Pure."""

from collections.abc import Iterable, Mapping

from gtm.model.document import AuthorizationPolicy, GlobalService
from gtm.model.document.reported_service import endpoint_groups_of
from gtm.model.endpoint_labels import UNKNOWN_GROUP
from gtm.model.enforced_selectors import ALL_SELECTORS, EnforcedSelectors, Selector, SelectorIndex, port_label
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.policy.incremental.memo import Memo
from gtm.policy.translate.authorization import SecurityPolicy, endpoint_selector, selects_ingress_gateway
from gtm.policy.translate.sidecar_ingress import ports_in_rules


def enforced_selectors(
    services: Mapping[ServiceKey, GlobalService], policies: Iterable[SecurityPolicy], memo: Memo
) -> EnforcedSelectors | None:
    """Return None if no policy depends on the labels or ports of an endpoint."""
    by_policy = memo.map_items(_selectors_of, {policy.key: policy for policy in policies})
    selectors = memo.call("", _sorted_selectors, by_policy)
    if not selectors:
        return None
    by_service = memo.map_items(_enforced_for, services, memo.call("", SelectorIndex, selectors))
    return memo.call("", _by_name, selectors, by_service)


def _sorted_selectors(by_policy: Mapping[DocumentKey, list[Selector]]) -> tuple[Selector, ...]:
    return tuple(sorted({selector for selectors in by_policy.values() for selector in selectors}))


def _enforced_for(service: GlobalService, index: SelectorIndex) -> tuple[int, ...] | None:
    groups = endpoint_groups_of(service)
    if UNKNOWN_GROUP in groups:
        return ALL_SELECTORS
    own = {*service.labels.items(), *(port_label(port.port) for port in service.spec.ports)}
    reported = ({*group.labels, *(port_label(port) for _, port in group.target_ports)} for group in groups)
    namespace = service.service.namespace
    numbers = {number for labels in (own, *reported) for number in index.matching(namespace, labels)}
    return tuple(sorted(numbers)) or None


def _by_name(
    selectors: tuple[Selector, ...], by_service: Mapping[ServiceKey, tuple[int, ...]]
) -> EnforcedSelectors:
    return EnforcedSelectors(selectors, {str(key): by_service[key] for key in sorted(by_service)})


def _selectors_of(policy: SecurityPolicy) -> list[Selector]:
    rules = [policy] if isinstance(policy, AuthorizationPolicy) else []
    if selects_ingress_gateway(policy) or any(each.action == "AUDIT" for each in rules):
        return []
    label_sets = [
        tuple(sorted(endpoint_selector(policy))),
        *((port_label(port),) for port in ports_in_rules(rules)),
    ]
    return [Selector(policy.metadata.namespace or "", labels) for labels in label_sets if labels]
