# SPDX-License-Identifier: Apache-2.0
"""Finds the access that gateways close because they cannot enforce a restriction as written. Pure."""

from collections.abc import Iterator, Sequence

from gtm.model.document import DestinationRule, GlobalService
from gtm.model.document.istio.destination_rule import ROOT_NAMESPACE, index_rules_by_host
from gtm.model.document.istio.unmet_tls import if_sets_tls, index_tls_rules, unmet_tls_rules
from gtm.policy.analysis.virtual_service import build_analysis_host_index
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.index.hosts import HostIndex
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.restricted_hosts import HttpRouteResource
from gtm.policy.translate.service_entry import translate_service_entries
from gtm.policy.translate.virtual_service import matched_services
from gtm.policy.translate.virtual_service_delegate import merge_all_delegates


def find_unmet_tls(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Report each service whose connections fail because a DestinationRule's TLS cannot be originated."""
    tls_rules = list(filter(if_sets_tls, resources.destination_rules))
    if not tls_rules:
        return
    rule_index, tls_index = index_rules_by_host(resources.destination_rules), index_tls_rules(tls_rules)
    for service in served_services(resources):
        candidates = tls_index.of(service)
        closing = {
            rule.key: rule
            for port in (service.by_port() if candidates else ())
            for rule in unmet_tls_rules(port, rule_index.of(service), candidates).values()
        }
        for rule in closing.values():
            field_path, reason, fix = _why_unmet(rule, service)
            yield ClosedAccess(
                cause="unmet-tls",
                resource=rule,
                field_path=field_path,
                message=f"{reason}, so calls to {service.service} fail instead of using plaintext",
                fix=fix,
                services=(service.service,),
            )


def _why_unmet(rule: DestinationRule, service: GlobalService) -> tuple[str, str, str]:
    """Return the field, the reason and the fix."""
    namespace = service.metadata.namespace
    if rule.spec.callers:
        reason = "gateways can't originate TLS for only some callers"
        return "spec.workloadSelector", reason, "remove it to use TLS for all callers, or delete the rule"
    if rule.metadata.namespace not in {namespace, ROOT_NAMESPACE}:
        reason = f"gateways can't originate TLS for only the callers in {rule.metadata.namespace}"
        return "metadata.namespace", reason, f"move the rule to {namespace} or {ROOT_NAMESPACE}, or delete it"
    for path, policy in rule.traffic_policies:
        if policy.tls is not None and policy.tls.mode == "ISTIO_MUTUAL":
            fix = f"set tls.mode to SIMPLE, MUTUAL or DISABLE in a rule for {service.metadata.name}"
            return f"{path}.tls.mode", "ISTIO_MUTUAL isn't supported for an external host", fix
    return "spec.host", "another rule for this host overrides this rule's TLS", "merge the rules into one"


def find_source_denials(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Report the routes that deny some callers by label or namespace, and so deny all of them."""
    denials = [
        (merged.document, f"spec.http[{index}].match")
        for merged in merge_all_delegates(resources.virtual_services)
        for index, route in enumerate(merged.document.spec.http)
        if route.denies_requests
        and any(match.source_labels or match.source_namespace for match in route.match)
    ]
    if not denials:
        return
    _, host_index = routes_and_index(resources)
    for document, field_path in denials:
        if services := matched_services(document, host_index):
            yield ClosedAccess(
                cause="source-match",
                resource=document,
                field_path=field_path,
                message="gateways can't evaluate sourceLabels or sourceNamespace, so it denies all callers",
                fix="remove the route, and deny those callers with an AuthorizationPolicy",
                services=tuple(sorted(services)),
            )


def served_services(resources: DocumentSet) -> list[GlobalService]:
    """Return the services that gateways serve, including external hosts."""
    proxied = resources.proxied
    external = translate_service_entries(resources.service_entries, proxied, resources.destination_rules)
    return [*proxied, *external.values()]


def routes_and_index(resources: DocumentSet) -> tuple[Sequence[HttpRouteResource], HostIndex]:
    merged = merge_all_delegates(resources.virtual_services)
    routes: list[HttpRouteResource] = [*(each.document for each in merged), *resources.gateway_routes]
    return routes, build_analysis_host_index(
        served_services(resources), resources.destination_rules, resources.gateways, routes, resources.grants
    )
