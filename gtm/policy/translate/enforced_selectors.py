# SPDX-License-Identifier: Apache-2.0
"""Lists the policies' selectors and ports, and those that are in effect for each service. Pure."""

from collections.abc import Iterable, Iterator

from gtm.model.document import AuthorizationPolicy, GlobalService
from gtm.model.document.reported_service import endpoint_groups_of
from gtm.model.endpoint_labels import UNKNOWN_GROUP
from gtm.model.enforced_selectors import EnforcedSelectors, Selector, SelectorIndex, port_label
from gtm.policy.translate.authorization import SecurityPolicy, endpoint_selector, selects_ingress_gateway
from gtm.policy.translate.sidecar_ingress import ports_in_rules


def enforced_selectors(
    services: Iterable[GlobalService], policies: Iterable[SecurityPolicy]
) -> EnforcedSelectors | None:
    """Return None if no policy depends on the labels or ports of an endpoint."""
    selectors = sorted({selector for policy in policies for selector in _selectors_of(policy)})
    if not selectors:
        return None
    index = SelectorIndex(selectors)
    by_service: dict[str, tuple[int, ...] | None] = {}
    for service in services:
        groups = endpoint_groups_of(service)
        if UNKNOWN_GROUP in groups:
            by_service[str(service.service)] = None
            continue
        own = {*service.labels.items(), *(port_label(port.port) for port in service.spec.ports)}
        reported = (
            {*group.labels, *(port_label(port) for _, port in group.target_ports)} for group in groups
        )
        namespace = service.service.namespace
        if numbers := {number for labels in (own, *reported) for number in index.matching(namespace, labels)}:
            by_service[str(service.service)] = tuple(sorted(numbers))
    return EnforcedSelectors(tuple(selectors), dict(sorted(by_service.items())))


def _selectors_of(policy: SecurityPolicy) -> Iterator[Selector]:
    if selects_ingress_gateway(policy) or (
        isinstance(policy, AuthorizationPolicy) and policy.action == "AUDIT"
    ):
        return
    namespace = policy.metadata.namespace or ""
    if labels := endpoint_selector(policy):
        yield Selector(namespace, tuple(sorted(labels)))
    if isinstance(policy, AuthorizationPolicy):
        yield from (Selector(namespace, (port_label(port),)) for port in ports_in_rules([policy]))
