# SPDX-License-Identifier: Apache-2.0
"""Finds the stored restrictions that gtm would reject, and that gateways skip or only approximate. Pure."""

from collections.abc import Iterator

from gtm.model.document.istio.destination_rule import index_rules_by_host, rules_for
from gtm.model.document.istio.unmet_tls import if_sets_tls, unmet_tls_rules
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.envoy_filter.validate import find_skipped_access_filters
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.service_entry import rules_below_wildcards, translate_service_entries
from gtm.settings.validation_errors import render_path


def find_skipped_filters(resources: DocumentSet) -> Iterator[ClosedAccess]:
    for document in resources.envoy_filters:
        for error in find_skipped_access_filters(document):
            yield ClosedAccess(
                cause="skipped-filter",
                resource=document,
                field_path=render_path(error.field_path),
                message=f"{error.reason}, and gtm rejects this resource when it is applied again",
                fix=error.fix_hint,
                services=(),
            )


def find_misplaced_tls(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Report the TLS rules for another namespace's service, and those below a wildcard ServiceEntry."""
    tls_rules = list(filter(if_sets_tls, resources.destination_rules))
    if not tls_rules:
        return
    services, rule_index = resources.proxied, index_rules_by_host(resources.destination_rules)
    for rule, named in index_rules_by_host(tls_rules, include_caller_scoped=True).subjects_by_item(services):
        # Closing the service instead would let any namespace take it down.
        skipped = (service for service in named if not (rule.spec.callers or rules_for(service, [rule])))
        for service in skipped:
            if any(unmet_tls_rules(port, rule_index.of(service), [rule]) for port in service.by_port()):
                yield ClosedAccess(
                    cause="skipped-tls",
                    resource=rule,
                    field_path="metadata.namespace",
                    message=f"gateways skip this rule for {service.service}, so they send plaintext",
                    fix=f"move it to {service.metadata.namespace}, or narrow its host",
                    services=(),
                )
                break
    below = {rule.key: rule for rule in rules_below_wildcards(resources.service_entries, services, tls_rules)}
    external = translate_service_entries(resources.service_entries, services, tls_rules) if below else {}
    for rule in below.values():
        yield ClosedAccess(
            cause="wildcard-tls",
            resource=rule,
            field_path="spec.host",
            message=f"only a wildcard ServiceEntry covers {rule.spec.host}, so gateways use this rule's "
            "TLS on the wildcard's target ports, and calls fail if those expect plaintext",
            fix=f"list {rule.spec.host} in a ServiceEntry whose targetPort has TLS",
            services=tuple(key for key in external if key.name == rule.spec.host),
        )
